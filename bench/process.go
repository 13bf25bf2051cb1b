package bench

import (
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"syscall"
	"time"
)

// Resident returns the resident memory of this process in bytes, after a garbage collection.
func Resident() (int64, error) {
	debug.FreeOSMemory()
	return StatusBytes("VmRSS")
}

// CPUTime returns the processor time that this process has used.
func CPUTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		return 0
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// StatusBytes returns a size from the status of this process in /proc.
func StatusBytes(name string) (int64, error) { return processBytes("self", name) }

// processBytes returns a size from the status of a process in /proc.
func processBytes(process, name string) (int64, error) {
	status, err := os.ReadFile("/proc/" + process + "/status")
	if err != nil {
		return 0, fmt.Errorf("measure memory: %w", err)
	}
	for line := range strings.Lines(string(status)) {
		var kib int64
		if _, err := fmt.Sscanf(line, name+": %d kB", &kib); err == nil {
			return kib << 10, nil
		}
	}
	return 0, fmt.Errorf("measure memory: no %s in /proc/%s/status", name, process)
}
