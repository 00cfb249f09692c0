//go:build linux || darwin

package child

import (
	"syscall"
	"unsafe"
)

// terminal is a descriptor. Its methods do nothing unless it is the controlling terminal.
type terminal int

const noTerminal terminal = -1

func openTerminal() terminal {
	fd, err := syscall.Open("/dev/tty", syscall.O_RDWR|syscall.O_CLOEXEC, 0)
	if err != nil {
		return noTerminal
	}
	return terminal(fd)
}

func (t terminal) close() { _ = syscall.Close(int(t)) }

func (t terminal) ioctl(request uintptr, g group) group {
	id := int32(g)
	_, _, _ = syscall.Syscall(syscall.SYS_IOCTL, uintptr(t), request, uintptr(unsafe.Pointer(&id)))
	return group(id)
}

func (t terminal) foreground() group { return t.ioctl(syscall.TIOCGPGRP, -1) }

func (t terminal) setForeground(g group) { t.ioctl(syscall.TIOCSPGRP, g) }

func (t terminal) isOurs() bool { return t.foreground() == ownGroup() }

func (t terminal) takeFrom(g group) {
	if t.foreground() == g {
		t.setForeground(ownGroup())
	}
}
