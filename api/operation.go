package api

// OperationKind says what an Operation does. The numbers are part of the log's format.
type OperationKind uint8

// The kinds of operation.
const (
	OpUpsert           OperationKind = 1 // write Points whole, replacing existing ones
	OpDelete           OperationKind = 2 // remove the selected points
	OpSetPayload       OperationKind = 3 // merge Payload into the selected points, at the top level or under Key
	OpOverwritePayload OperationKind = 4 // replace the payload of the selected points
	OpDeletePayload    OperationKind = 5 // remove the payload paths in Keys from the selected points
	OpClearPayload     OperationKind = 6 // remove the payload of the selected points
	OpUpdateVectors    OperationKind = 7 // replace the vectors that are in Points; other vectors and the payload of these points stay
	OpDeleteVectors    OperationKind = 8 // remove the vectors with the names in Keys from the selected points
	OpSetExpiry        OperationKind = 9 // make the selected points expire at Expires; only the server itself uses it
)

// String returns the name that operations of the kind have in a batch of the HTTP API.
func (k OperationKind) String() string {
	names := [...]string{"unknown", "upsert", "delete", "set_payload", "overwrite_payload", "delete_payload",
		"clear_payload", "update_vectors", "delete_vectors", "set_expiry"}
	if int(k) < len(names) {
		return names[k]
	}
	return names[0]
}

// WritesPayload reports whether operations of the kind write their Payload into the selected
// points, whose payloads may grow by it.
func (k OperationKind) WritesPayload() bool { return k == OpSetPayload || k == OpOverwritePayload }

// Operation is one change of a collection's points. OpUpsert and OpUpdateVectors carry Points. The
// other kinds select points by either IDs or Filter.
type Operation struct {
	Kind    OperationKind
	Points  []Point
	IDs     []PointID
	Filter  *Filter
	Payload []byte   // a JSON object
	Key     string   // with OpSetPayload: the path under which to merge; "" is the top level
	Keys    []string // with OpDeletePayload: paths; with OpDeleteVectors: names
	Expires int64    // with OpSetExpiry: as in Point
	// Existing points are changed only if they match UpdateFilter. New points need not match. Only
	// for operations with Points.
	UpdateFilter *Filter
	UpdateMode   UpdateMode // only with OpUpsert
	// ShardKeys selects the keys in each of which the operation is applied.
	ShardKeys *ShardSelector
}

// Upsert returns the operation that writes whole points, and replaces existing ones.
func Upsert(points ...Point) []Operation { return []Operation{{Kind: OpUpsert, Points: points}} }

// Delete returns the operation that deletes the points with some ids, if they exist.
func Delete(ids ...PointID) []Operation {
	return []Operation{{Kind: OpDelete, IDs: append([]PointID{}, ids...)}}
}

// DeleteMatching returns the operation that deletes the points that match a filter. A write refuses
// it if the filter is empty, which would delete all points.
func DeleteMatching(f *Filter) []Operation {
	if f.Empty() {
		f = nil
	}
	return []Operation{{Kind: OpDelete, Filter: f}}
}

// UpdateMode says which points an upsert writes. The numbers are part of the log's format.
type UpdateMode uint8

// The modes of an upsert.
const (
	WriteAll    UpdateMode = 0
	WriteNew    UpdateMode = 1 // skip points that exist
	WriteExists UpdateMode = 2 // skip points that do not exist
)

// UpdateResult is the result of an operation. The operation is durable, and every later read sees
// it. OperationID is the operation's index in the log, or the last of several. It may be 0 if
// there was nothing to change. Pending says that work goes on in the background: a payload index is
// still being built, or a write with WriteOptions.NoWait has not changed all its points yet.
type UpdateResult struct {
	OperationID uint64
	Pending     bool
	Truncated   int // number of texts that were longer than their model reads
}

// WriteOptions are options of a write.
type WriteOptions struct {
	// IdempotencyKey, if not empty, makes retries safe for 24 hours: a write with the same key returns
	// the first result and has no further effect. The same key with other operations is refused.
	IdempotencyKey string
	// NoWait makes a write by filter return as soon as it is accepted. Nodes set it when they write
	// to the shards of a distributed collection.
	NoWait bool
}

// PendingWrite is a write by filter that was accepted and has not changed all its points yet.
type PendingWrite struct {
	OperationID uint64    `json:"operation_id"`
	Operation   string    `json:"operation"`       // its name in a batch, such as "delete"
	Shard       *int      `json:"shard,omitempty"` // only in a distributed collection, where each shard has its own
	AcceptedAt  Timestamp `json:"accepted_at"`
	Done        int       `json:"points_done"`
	Left        *int      `json:"points_left"` // nil until the filter has been evaluated
}

// AliasAction is one step of an atomic change of aliases. Exactly one field is set. Its JSON form
// is part of the log's format.
type AliasAction struct {
	Create *Alias       `json:"create,omitempty"`
	Delete string       `json:"delete,omitempty"` // alias name
	Rename *AliasRename `json:"rename,omitempty"`
}

// Alias is an additional name of a collection.
type Alias struct {
	Name       string `json:"name"`
	Collection string `json:"collection"`
}

// AliasRename renames an alias.
type AliasRename struct {
	Old string `json:"old"`
	New string `json:"new"`
}
