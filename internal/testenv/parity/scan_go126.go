//go:build !go1.27

package parity

var newerDestinations []any
