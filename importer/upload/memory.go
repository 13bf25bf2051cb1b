package upload

import "sync"

const (
	// The server and its processes together may exceed the server's memory limit by a quarter. By
	// default, that limit leaves a third of its size unused.
	memoryLimitDivisor = 4

	// With processBytesMin, a process reads small office files. It needs about three quarters of
	// processBytesWanted to compile PDFium, and processBytesMax for the largest files of an import.
	processBytesMin    = 64 << 20
	processBytesWanted = 512 << 20
	processBytesMax    = 2 << 30

	// With two processes, one client with slow files delays nobody else.
	processesMin    = 2
	coresPerProcess = 4
)

// Memory describes the memory of a server.
type Memory struct {
	LimitBytes int64        // 0: none
	UsedBytes  func() int64 // at present; may be nil without a limit
}

// budget decides how much memory each process may use. A process always gets its share of the
// quarter. On a small server that is too little for a PDF, so the process also borrows what the
// server leaves of its own limit.
type budget struct {
	server    Memory
	processes int
	share     int64

	mu      sync.Mutex // guards granted
	granted int64      // to the running processes
}

func newBudget(server Memory, cores int) *budget {
	b := &budget{server: server, processes: max(processesMin, cores/coresPerProcess), share: processBytesMax}
	if server.LimitBytes > 0 {
		quarter := server.LimitBytes / memoryLimitDivisor
		b.processes = min(b.processes, max(processesMin, int(quarter/processBytesMax))) // large files come before many
		b.share = min(max(quarter/int64(b.processes), processBytesMin), processBytesMax)
	}
	return b
}

// take returns the bytes for a new process. The caller passes them to release when that has ended.
func (b *budget) take() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()

	bytes := b.share
	if bytes < processBytesWanted {
		all := b.server.LimitBytes + b.server.LimitBytes/memoryLimitDivisor
		reserved := max(b.granted, b.share) // for the other process, which may be running already
		bytes = max(bytes, min(all-b.server.UsedBytes()-reserved, processBytesWanted))
	}
	b.granted += bytes
	return bytes
}

func (b *budget) release(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.granted -= bytes
}
