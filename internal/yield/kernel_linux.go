package yield

import (
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// kernelSlice is how long the kernel should let a computing thread run while others wait for its
// core. The default is 0.7 to 2.8 ms, depending on the number of cores. 0.1 ms was no better.
const kernelSlice = 300 * time.Microsecond

// offerCore lets the kernel run another thread if the calling one has used up its time on the core.
// The kernel usually notices that only at its next tick, up to 4 ms later at 250 Hz. A client on
// the same machine would wait that long before it reads its answer. Since Linux 6.6, the kernel
// also notices it when a thread asks for its processor time.
//
// sched_yield would give the core away even if the server has had less than its share, which makes
// it much slower beside busy programs.
func offerCore() {
	var used unix.Timespec
	_, _, _ = unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_THREAD_CPUTIME_ID, uintptr(unsafe.Pointer(&used)), 0)
}

// shortenKernelSlice asks the kernel to give the calling thread slices of kernelSlice from now on.
// The thread keeps its share of the core, but gets it in smaller parts. Child processes get the
// usual slices. It does nothing before Linux 6.12, or if the operator has chosen another scheduling
// policy or a higher priority.
func shortenKernelSlice() {
	if filtered {
		return
	}
	thread := unix.Gettid() // the goroutine may move to another thread between the two calls
	attr, err := unix.SchedGetAttr(thread, 0)
	// Runtime is 0 in older kernels. The flag below would take a higher priority from new threads.
	if err != nil || attr.Runtime <= uint64(kernelSlice) || attr.Policy != unix.SCHED_NORMAL || attr.Nice < 0 {
		return
	}
	attr.Runtime, attr.Flags = uint64(kernelSlice), unix.SCHED_FLAG_RESET_ON_FORK
	_ = unix.SchedSetAttr(thread, attr, 0) // if that fails, the thread keeps its slices
}

// filtered is true if a seccomp filter restricts the system calls of this process. A filter may
// kill the process for calling sched_setattr, as systemd's SystemCallFilter=~@resources does.
var filtered = func() bool {
	mode, err := unix.PrctlRetInt(unix.PR_GET_SECCOMP, 0, 0, 0, 0)
	return err != nil || mode != unix.SECCOMP_MODE_DISABLED
}()
