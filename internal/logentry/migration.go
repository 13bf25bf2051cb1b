package logentry

import "github.com/vectord/vectord/api"

// BatchID identifies a migration batch. It is random.
type BatchID [16]byte

// MigrationBatch is a part of a shard on its way to one of the shards that replace it.
type MigrationBatch struct {
	From  uint32  `json:"from"`  // number of the shard that is replaced
	After BatchID `json:"after"` // the previous batch from the same shard; zero: none
	// Copied is what the receiver has got from the shard once it has accepted the batch.
	Copied  Copied              `json:"copied"`
	Records []IdempotencyRecord `json:"receipts,omitempty"`
	Sources []MigrationSource   `json:"sources,omitempty"`
	// Operations write points as they are now, or delete them.
	Operations []api.Operation `json:"-"`
}

// Copied says what a new shard has got from one of the shards that it replaces.
type Copied struct {
	Last BatchID `json:"last"` // the last accepted batch
	Step uint32  `json:"step"` // reshard.Change.Step when that batch was made
	// Complete says that no batch can follow in this step, because the sealed shard has nothing
	// more to send.
	Complete bool `json:"complete,omitempty"`
	// Rows and Changes are positions in the replaced shard. All rows before the first position were
	// copied, and all changes up to the second one. Package engine/internal/reshard defines them.
	Rows    []byte `json:"rows,omitempty"`
	Changes []byte `json:"changes,omitempty"`
}

// IdempotencyRecord is the stored result of a write with an idempotency key.
type IdempotencyRecord struct {
	Key         [16]byte `json:"key"`
	Time        int64    `json:"time"`
	Fingerprint uint64   `json:"fingerprint"` // of the request
	Result      []byte   `json:"result,omitempty"`
}

// MigrationSource is the last outbox message that a shard got from another log.
type MigrationSource struct {
	Log  uint64    `json:"log"`
	Last MessageID `json:"last"`
}
