// Package logentry defines the entries of replicated logs, and the messages that one log sends to
// another: the writes of completed tasks, and the points of shards that are replaced.
package logentry

// Entry is a command at its position in the log of a replication group. Every replica applies the
// same entries in the same order.
type Entry struct {
	Group   uint32  // the replication group whose state the command changes
	Index   uint64  // position in the log, ascending from 1
	Time    int64   // milliseconds since the Unix epoch by the proposer's clock; never less than in the entry before
	Command []byte  // the log does not interpret it; valid only during Apply
	LogHash LogHash // only in a log that several nodes follow
}

// LogHash summarizes the history of a log up to an entry. Equal replicas have equal log hashes.
type LogHash struct {
	Term  uint64 // term of the leader that proposed the entry; 0: only one node follows the log
	Since uint64 // index of the first Raft entry that Hash covers; 0: none yet
	Hash  uint64
}

// Result is the outcome of applying an entry. If Err is set, it is an *api.Error: the entry is in
// the log but has had no effect.
type Result struct {
	Index uint64
	Value any
	Err   error
}
