//go:build unix && !linux

package testenv

import "os/exec"

func startChild(cmd *exec.Cmd) error { return cmd.Start() }

func children(pid int) []int { return childrenByPgrep(pid) }

func alive(pid int) bool { return aliveByPS(pid) }
