package child

import (
	"os"
	"syscall"
)

// macOS has no subreapers, so a job's processes are known only by their process group and the
// [livenessPipe] that they inherit.

func groupAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

func executable() (string, error) { return os.Executable() }

func setName(string) {}

func adoptOrphans() {}

func canListProcesses() bool { return false }

func listProcesses() []process { return nil }

func flushSignals() {}
