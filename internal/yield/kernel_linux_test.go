package yield

import (
	"os/exec"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// schedulingOf returns how the kernel schedules a thread. 0 is the calling one.
func schedulingOf(t *testing.T, thread int) unix.SchedAttr {
	t.Helper()
	attr, err := unix.SchedGetAttr(thread, 0)
	if err != nil {
		t.Fatal(err)
	}
	return *attr
}

// TestKernelSlice checks which threads get shorter slices when they yield.
func TestKernelSlice(t *testing.T) {
	if filtered || schedulingOf(t, 0).Runtime == 0 {
		t.Skip("needs Linux 6.12 or later without a seccomp filter")
	}
	const long = 2 * time.Millisecond
	f := func(name string, policy uint32, nice int32, prepare func(), want time.Duration) {
		t.Run(name, func(t *testing.T) {
			runtime.LockOSThread() // never unlocked, so that the changed thread ends with the test
			longHurries(t)
			defer func() { filtered = false }()
			err := unix.SchedSetAttr(0, &unix.SchedAttr{Policy: policy, Nice: nice, Runtime: uint64(long),
				Flags: unix.SCHED_FLAG_RESET_ON_FORK & schedulingOf(t, 0).Flags}, 0)
			if err != nil {
				t.Skip("this user may not schedule a thread like that:", err)
			}
			prepare()
			ToRequests()
			if got := schedulingOf(t, 0); got.Runtime != uint64(want) || got.Policy != policy || got.Nice != nice {
				t.Errorf("the thread has %+v, want slices of %v", got, want)
			}
			child := exec.Command("true")
			if err := child.Start(); err != nil {
				t.Fatal(err)
			}
			defer child.Wait()
			if got := schedulingOf(t, child.Process.Pid); got.Runtime == uint64(kernelSlice) {
				t.Errorf("a child process has %+v", got)
			}
		})
	}
	f("hurry", unix.SCHED_NORMAL, 19, Hurry, kernelSlice)
	f("no hurry", unix.SCHED_NORMAL, 19, func() {}, long)
	f("seccomp filter", unix.SCHED_NORMAL, 19, func() { Hurry(); filtered = true }, long)
	f("other policy", unix.SCHED_BATCH, 19, Hurry, long)
	f("higher priority", unix.SCHED_NORMAL, -1, Hurry, long)
}

func BenchmarkOfferCore(b *testing.B) {
	for b.Loop() {
		offerCore()
	}
}

func BenchmarkShortenKernelSlice(b *testing.B) {
	for b.Loop() {
		shortenKernelSlice()
	}
}
