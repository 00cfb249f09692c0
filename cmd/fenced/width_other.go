//go:build !linux && !darwin

package main

import "os"

// terminalWidth returns 0, because the width is not known on this system.
func terminalWidth(*os.File) int { return 0 }
