package filestore

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

const (
	// tracedRoot names the store's root directory for the test's traced process.
	tracedRoot   = "FILESTORE_TRACED_ROOT"
	tracedWrites = 10 // under each fence
)

// runtimeCalls are the system calls that Go's scheduler and allocator can make at any moment.
var runtimeCalls = []uint64{
	unix.SYS_FUTEX, unix.SYS_SCHED_YIELD, unix.SYS_NANOSLEEP, unix.SYS_RT_SIGRETURN, unix.SYS_GETPID, unix.SYS_TGKILL,
}

func TestSmallWriteMakesFewSystemCalls(t *testing.T) {
	t.Parallel()
	runtime.LockOSThread() // ptrace ties one thread to another
	defer runtime.UnlockOSThread()
	if root := os.Getenv(tracedRoot); root != "" {
		writeWhileTraced(t, root)
		return
	}
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), tracedRoot+"="+t.TempDir())
	stdin, err := cmd.StdinPipe()
	must(t, err)
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	var thread int
	_, err = fmt.Fscanln(stdout, &thread)
	must(t, err)
	if err := unix.PtraceSeize(thread); err != nil {
		testenv.Missing(t, "ptrace", err.Error())
	}
	must(t, unix.PtraceInterrupt(thread))
	waitForStop(t, thread)
	must(t, unix.PtraceSetOptions(thread, unix.PTRACE_O_TRACESYSGOOD))
	must(t, stdin.Close())

	countCalls(t, thread) // up to the first write
	for _, name := range []string{"the last claim", "an earlier claim"} {
		// The fewest calls count, because the runtime sometimes maps memory or starts a thread.
		var counts []int
		for range tracedWrites {
			counts = append(counts, countCalls(t, thread))
		}
		t.Logf("under %s: %d", name, counts)
		if got := slices.Min(counts); got > 54 {
			t.Errorf("under %s: got %d system calls, want at most 54", name, got)
		}
	}
	must(t, unix.PtraceDetach(thread))
	output, _ := io.ReadAll(stdout)
	if err := cmd.Wait(); err != nil {
		t.Errorf("the traced process: %v: %s", err, output)
	}
}

// writeWhileTraced prints its thread's ID, and waits for the end of its input. It then replaces files
// under two fences, and calls getppid as a separator around each write.
func writeWhileTraced(t *testing.T, root string) {
	t.Helper()
	s := seeded(t, root)
	last := fencedstore.Fence{Resource: "last", ID: 2, Holder: "h"}
	must(t, s.Claim(t.Context(), last))
	must(t, s.WriteFile(t.Context(), last, "last", nil))
	_, err := fmt.Fprintln(os.Stdout, unix.Gettid())
	must(t, err)
	_, err = io.ReadAll(os.Stdin)
	must(t, err)

	data := make([]byte, 4<<10)
	write := func(f fencedstore.Fence, name string) {
		for range tracedWrites {
			if err := s.WriteFile(t.Context(), f, name, data); err != nil {
				t.Error(err)
			}
			os.Getppid()
		}
	}
	os.Getppid()
	write(last, "last")
	write(fence(1), "file")
}

// countCalls runs the stopped thread up to its next getppid, and counts its system calls on the way.
func countCalls(t *testing.T, thread int) (count int) {
	t.Helper()
	var pending syscall.Signal
	for {
		must(t, unix.PtraceSyscall(thread, int(pending)))
		pending = waitForStop(t, thread)
		if pending != syscall.SIGTRAP|0x80 { // a real signal, which the thread must get
			continue
		}
		pending = 0
		// This is the beginning of the kernel's struct ptrace_syscall_info.
		var call struct {
			op     uint8
			_      [23]byte
			number uint64
		}
		_, _, errno := unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_GET_SYSCALL_INFO, uintptr(thread), unsafe.Sizeof(call), uintptr(unsafe.Pointer(&call)), 0, 0)
		if errno != 0 {
			t.Fatal(errno)
		}
		if call.op != unix.PTRACE_SYSCALL_INFO_ENTRY || slices.Contains(runtimeCalls, call.number) {
			continue
		}
		if call.number == unix.SYS_GETPPID {
			return count
		}
		count++
	}
}

func waitForStop(t *testing.T, thread int) syscall.Signal {
	t.Helper()
	var status unix.WaitStatus
	must(t, retryEINTR(func() error {
		_, err := unix.Wait4(thread, &status, unix.WALL, nil)
		return err
	}))
	if !status.Stopped() {
		t.Fatalf("the traced thread has ended with the status %#x", status)
	}
	return status.StopSignal()
}
