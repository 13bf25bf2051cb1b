package api

// Peer is a node of a cluster.
type Peer struct {
	ID      uint64 `json:"id"`      // never changes and is never reused
	Address string `json:"address"` // where other nodes reach it
	Version string `json:"version"` // empty if it did not respond
	Voter   bool   `json:"voter"`   // false: it is catching up and does not count for a majority yet
	Leader  bool   `json:"leader"`
	Alive   bool   `json:"alive"`   // it responded
	Applied uint64 `json:"applied"` // index of the last Raft log entry that it has applied
	Term    uint64 `json:"term"`    // its Raft term
	// From gossip: the node's state (alive, suspect or dead), since when, and the memory that it
	// uses.
	State       string    `json:"state,omitempty"`
	StateSince  Timestamp `json:"state_since,omitempty"`
	MemoryBytes uint64    `json:"memory_bytes,omitempty"`
}
