// Writer is built against each release. It fills one server with data of every kind, and
// prints the fences that it used, by name, as JSON. A file with the build tag vN adds what
// release N introduced.
package main

import (
	"context"
	"encoding/json"
	"os"

	"github.com/fenced-go/fenced/fencedstore"
)

var (
	ctx    = context.Background()
	fences = map[string]fencedstore.Fence{}
)

// resource needs escaping in every format.
const resource = `tenant/{ü}: 100% \`

// later has the writers that files with a build tag add, by name.
var later = map[string]func(args []string){}

func main() {
	switch args := os.Args[2:]; os.Args[1] {
	case "redis":
		writeRedis(args[0])
	case "hold":
		hold(args[0], args[1])
		return
	case "postgres":
		writePostgres(args[0])
	case "s3":
		writeS3(args[0], args[1], args[2], args[3])
	case "use-s3":
		useS3(args[0], args[1], args[2], args[3], args[4])
		return
	default:
		later[os.Args[1]](args)
	}
	check(json.NewEncoder(os.Stdout).Encode(fences))
}

// claim claims two fences in turn, "stale NAME" and "NAME", and returns the second.
func claim(store fencedstore.Claimer, name, resource string) fencedstore.Fence {
	for i, name := range []string{"stale " + name, name} {
		fences[name] = fencedstore.Fence{Resource: resource, ID: int64(100 + i), Holder: fencedstore.NewHolder()}
		check(store.Claim(ctx, fences[name]))
	}
	return fences[name]
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
