//go:build unix

package upload

import (
	"os"
	"strconv"
	"syscall"
)

// niceness leaves a process about a third of a core that the server wants too. With a tenth, the
// first PDF took minutes on a busy machine, because it compiles PDFium.
const niceness = 3

// yieldToServer makes this process wait for processors, and die first if the machine lacks memory.
// It ignores errors, because the limits hold without that.
func yieldToServer() {
	_ = syscall.Setpriority(syscall.PRIO_PROCESS, 0, niceness)
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0)

	// On Linux, each thread has its own priority, which new threads inherit.
	threads, _ := os.ReadDir("/proc/self/task")
	for _, thread := range threads {
		if id, err := strconv.Atoi(thread.Name()); err == nil {
			_ = syscall.Setpriority(syscall.PRIO_PROCESS, id, niceness)
		}
	}
}
