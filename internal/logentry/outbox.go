package logentry

import "github.com/vectord/vectord/api"

// ClusterLog is the number of the log that all nodes follow, or of the only log. The logs of
// distributed shards and of teams have the number of their api.ShardPlacement, which is never 0.
const ClusterLog = 0

// MessageID identifies an outbox message. It is random, so that it stays unique even if a log is
// restored from a backup.
type MessageID [16]byte

// OutboxMessage is a write that the completion of a task makes to another log than the task's. The
// outbox of the task's log keeps it until it is delivered.
type OutboxMessage struct {
	ID     MessageID
	To     uint32 // number of the target log; a completion has at most one message for each log
	Writes []byte // encoded by the engine
}

// Delivery carries the outbox messages of one log to another log, in order.
type Delivery struct {
	From     uint64          // number of the log that the messages come from, or reshard.Forwarded of it
	After    MessageID       // the last message of that log that was delivered before; zero: none
	Messages []OutboxMessage `json:"Intents"` // the key is part of the protocol between nodes
	// Later reports whether a message waits behind Messages. Only the sending node has it.
	Later func(MessageID) bool `json:"-"`
}

// Delivered is the result of a Delivery. If Last is not the last message of the Delivery, none of
// its messages was accepted, because After was wrong.
type Delivered struct {
	Last MessageID // the last message that was delivered; zero: none
	Lost int       // number of messages whose collections were deleted
}

// EffectWrites are the points and memories of a completion in the form in which they are applied.
type EffectWrites struct {
	Own      []byte          // writes for the commit of the completion itself
	Outbox   []OutboxMessage // writes for other logs
	Memories []api.MemoryResult
	// Release, if not nil, must be called once the outcome is known. Until then, no other request can
	// store memories of the same scopes.
	Release func()
	// OnCommit, if not nil, counts the writes for monitoring.
	OnCommit func()
}

// Committed calls OnCommit. The proposer calls it unless the command was refused or a repetition.
func (w *EffectWrites) Committed() {
	if w.OnCommit != nil {
		w.OnCommit()
	}
}
