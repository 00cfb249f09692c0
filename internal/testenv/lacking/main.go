// Lacking prints "postgres" and "redis", each if only a container can serve the tests.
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
