package api

import "cmp"

// Limits of shared states.
const (
	MaxStateBytes    = 64 << 20
	MaxStateKeyBytes = 4096
	MaxStateTTL      = 10 * 365 * 24 * 60 * 60 // seconds
)

// MaxContentTypeBytes is the maximum length of a state's content type.
const MaxContentTypeBytes = 255

// DefaultContentType is the type of a state that was written without one.
const DefaultContentType = "application/octet-stream"

// CheckStateKey returns an error unless key is valid for a shared state: 1 to MaxStateKeyBytes
// bytes of UTF-8 without control characters. The error begins with field.
func CheckStateKey(field, key string) error {
	if key == "" {
		return Errorf(KindUnprocessable, "%s: is empty", field)
	}
	return CheckText(field, key, MaxStateKeyBytes)
}

// State is a value that agents share.
type State struct {
	Key         string    `json:"key"`
	Value       []byte    `json:"-"` // shared by all readers, so nobody may change it
	ContentType string    `json:"content_type,omitempty"`
	Version     uint64    `json:"version"` // version of the value, also used as its ETag; ascending over all states
	UpdatedAt   Timestamp `json:"updated_at"`
	ExpiresAt   Timestamp `json:"expires_at,omitempty"` // 0: never
	Refs        int       `json:"refs"`                 // number of unfinished tasks that refer to it; it does not expire while there are durable ones
	StateOwner
}

// StateOwner says whose a state is. The zero value stands for a state that everybody shares.
type StateOwner struct {
	Tenant string `json:"tenant,omitempty"` // with which it is exported and erased
	TaskID TaskID `json:"task_id,omitzero"` // with which it expires or is deleted
}

// StateList selects states by their keys.
type StateList struct {
	Prefix     string // of the keys; empty: any
	Tenant     string // of the states; empty: any
	After      string // the last key of the page before; empty: the first page
	Limit      int    // up to MaxTaskBatch; 0: DefaultStateLimit
	Descending bool   // begin with the last key
}

// StateWrite has the options for writing a state. The zero value writes unconditionally.
type StateWrite struct {
	ContentType string
	TTLSeconds  int
	IfVersion   *uint64 // write only if the state has this version; 0: only if it does not exist

	// StateOwner is the owner of a new state. With a TaskID, the state takes the tenant of that task.
	// It takes the task's lifetime too, unless it has TTLSeconds or anybody else writes it later. An
	// existing state gets a new owner only from a Tenant without a TaskID. If it has another tenant,
	// the error has CodeOtherTenant.
	StateOwner
	// AsTenant writes on behalf of a tenant, in place of an owner. A new state gets this tenant, and a
	// shared one stays shared. If the state has another tenant, the error has CodeOtherTenant.
	//
	// In the function of a worker, a write without an owner has the task's tenant here, unless
	// Shared is true.
	AsTenant string
	Shared   bool
}

// StateChange is one of several changes that take effect together.
type StateChange struct {
	Key    string
	Value  []byte
	Delete bool // delete the state instead of writing the value
	StateWrite
}

// CheckStateChanges returns an error unless the changes can be made together.
func CheckStateChanges(changes []StateChange) error {
	if len(changes) < 1 || len(changes) > MaxTaskBatch {
		return Errorf(KindUnprocessable, "states: %d of them, must be from 1 to %d", len(changes), MaxTaskBatch)
	}
	seen := make(map[string]struct{}, len(changes))
	for i := range changes {
		c := &changes[i]
		err := CheckStateKey("key", c.Key)
		if err == nil {
			err = c.Check()
		}
		if err != nil {
			return Errorf(KindOf(err), "states[%d].%v", i, err)
		}
		if _, ok := seen[c.Key]; ok {
			return Errorf(KindUnprocessable, "states[%d].key: %q appears twice", i, c.Key)
		}
		seen[c.Key] = struct{}{}
	}
	return nil
}

// Check returns an error unless the options are valid. The error names the field and the value.
func (w *StateWrite) Check() error {
	if err := CheckText("content_type", w.ContentType, MaxContentTypeBytes); err != nil {
		return err
	}
	if w.Shared && w.StateOwner != (StateOwner{}) {
		return Errorf(KindUnprocessable, "shared: cannot be given together with tenant or task_id")
	}
	if w.AsTenant != "" && (w.Shared || w.StateOwner != (StateOwner{})) {
		return Errorf(KindUnprocessable, "as_tenant: cannot be given together with tenant, task_id or shared")
	}
	if tenant := cmp.Or(w.Tenant, w.AsTenant); tenant != "" {
		if err := CheckTenant(tenant); err != nil {
			return err
		}
	}
	return checkRanges("", rangeCheck{"ttl_seconds", w.TTLSeconds, 0, MaxStateTTL})
}
