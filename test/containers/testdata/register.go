package fenced_test

import _ "github.com/fenced-go/fenced/test/containers" // registers the provider "docker"
