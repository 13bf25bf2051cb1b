package node

import (
	"runtime"

	"golang.org/x/sys/unix"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/monitor"
)

// Usage returns how much of the machine the node uses.
func (n *Node) Usage() monitor.Usage {
	u := monitor.Usage{MemoryBytes: n.process.Memory(), MemoryLimitBytes: n.process.MemoryLimit(), Refusal: n.process.Refusal()}
	u.DiskFreeBytes, u.DiskCapacityBytes = n.replica.Store.Disk()
	u.CheckpointUntil = api.Timestamp(n.checkpointer.untilMillis.Load())
	return u
}

// Measures returns what a server should keep the history of.
func (n *Node) Measures() []monitor.SeriesGroup {
	groups := append(n.replica.Coordinator.Measures(), monitor.SeriesGroup{
		Series: []monitor.Series{
			{Name: "points", Unit: monitor.Count, About: "Points that this node keeps."},
			{Name: "memory_bytes", Unit: monitor.Bytes, About: "Memory of this node."},
			{Name: "disk_free_bytes", Unit: monitor.Bytes, About: "Free space on the disk."},
			{Name: "cpu", Unit: monitor.Share, Total: true, About: "Share of all processors that this node uses."}},
		Read: func(values []float64) {
			u := n.Usage()
			values[0], values[1], values[2] = float64(n.process.Points()), float64(u.MemoryBytes), float64(u.DiskFreeBytes)
			values[3] = processorSeconds() / float64(runtime.NumCPU())
		}})
	if tasks := n.replica.Scheduler; tasks != nil {
		groups = append(groups, monitor.SeriesGroup{
			Series: []monitor.Series{
				{Name: "tasks_submitted", Unit: monitor.PerSecond, Total: true, About: "Tasks that were submitted."},
				{Name: "tasks_completed", Unit: monitor.PerSecond, Total: true, About: "Tasks that were completed."},
				{Name: "tasks_failed", Unit: monitor.PerSecond, Total: true, About: "Tasks that failed for good."},
				{Name: "tasks_waiting", Unit: monitor.Count, About: "Tasks that wait."},
				{Name: "tasks_running", Unit: monitor.Count, About: "Tasks that agents work on."}},
			Read: func(values []float64) {
				a := tasks.Activity()
				values[0], values[1], values[2] = float64(a.Submitted), float64(a.Completed), float64(a.Failed)
				values[3], values[4] = float64(a.Waiting), float64(a.Running)
			}})
	}
	return groups
}

// processorSeconds returns how long this process has run on processors.
func processorSeconds() float64 {
	var used unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &used); err != nil {
		return 0
	}
	return float64(used.Utime.Nano()+used.Stime.Nano()) / 1e9
}
