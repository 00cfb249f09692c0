package child

import "syscall"

// groupAttr also ends the child if this process is killed. Grandchildren survive that.
func groupAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
