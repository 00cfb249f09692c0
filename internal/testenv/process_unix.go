//go:build unix

package testenv

import (
	"bytes"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"syscall"
)

// tree returns the process and its descendants, parents first. Process groups
// would not do: each backend of Postgres makes one of its own.
func tree(root int) []int {
	pids := []int{root}
	for i := 0; i < len(pids); i++ {
		pids = append(pids, children(pids[i])...)
	}
	return pids
}

// stopTree stops the process and its descendants, and looks again until nothing
// new has appeared: a fork may have been on its way.
func stopTree(root int) ([]int, error) {
	if err := syscall.Kill(root, syscall.SIGSTOP); err != nil {
		return []int{root}, gone(err)
	}
	stopped := []int{root}
	for range 10 {
		pids := tree(root)
		found := false
		for _, pid := range pids {
			if !slices.Contains(stopped, pid) {
				found = true
				stopped = append(stopped, pid)
				_ = syscall.Kill(pid, syscall.SIGSTOP)
			}
		}
		if !found {
			break
		}
	}
	return stopped, nil
}

// resumeTree wakes children before parents, which then find them running.
func resumeTree(root int) error {
	pids := tree(root)
	slices.Reverse(pids)
	var err error
	for _, pid := range pids {
		err = syscall.Kill(pid, syscall.SIGCONT)
	}
	return gone(err)
}

func killAll(pids []int) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
}

func gone(err error) error {
	if err == syscall.ESRCH { //nolint:errorlint // an Errno from the system call itself
		return os.ErrProcessDone
	}
	return err
}

// asUser makes cmd run as a user.
func asUser(cmd *exec.Cmd, uid, gid int) {
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)},
	}
}

// childrenByPgrep finds the children of a process on a system without /proc.
func childrenByPgrep(pid int) []int {
	out, _ := command("", nil, "pgrep", "-P", strconv.Itoa(pid)).Output() // it fails if there are none
	return parsePIDs(out)
}

// aliveByPS reports whether a process exists and is no zombie, on a system without /proc.
func aliveByPS(pid int) bool {
	state, err := command("", nil, "ps", "-o", "state=", "-p", strconv.Itoa(pid)).Output()
	return err == nil && !bytes.ContainsRune(state, 'Z')
}

func parsePIDs(list []byte) (pids []int) {
	for field := range bytes.FieldsSeq(list) {
		if pid, err := strconv.Atoi(string(field)); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}
