// Lacking prints the services, out of "postgres" and "redis", for which the tests need a container
// on this machine.
package main

import (
	"fmt"
	"os"
	"strings"

	"github.com/fenced-go/fenced/internal/testenv"
)

func main() {
	_, _ = fmt.Fprintln(os.Stdout, strings.Join(testenv.Lacking(), " "))
}
