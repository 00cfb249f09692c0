package fenced_test

import _ "github.com/fenced-go/fenced/test/containers" // registers the provider "docker"

// runOnContainers has nothing to do: this binary can start containers itself.
func runOnContainers() {}
