package demo

import (
	"os/exec"
	"syscall"
)

func init() {
	killWithParent = func(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
}
