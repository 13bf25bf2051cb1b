package node

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"os"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/flags"
	"github.com/vectord/vectord/internal/durable"
)

// flagFile keeps the flags of a ledger's member in a file. Each party switches the optimizations of
// its own server, so the other members do not get these flags. It implements flags.Store.
type flagFile struct {
	path string
	set  *flags.Set

	mu        sync.Mutex // guards documents
	documents map[string]flagDocument
}

type flagDocument struct {
	Version uint64 `json:"version"` // ascending over all documents
	Value   []byte `json:"value"`
}

// openFlagFile reads the flags from a file and passes them to the set. If the file cannot be read,
// there are no flags, and the next change replaces the file.
func openFlagFile(path string, set *flags.Set, log *slog.Logger) *flagFile {
	f := &flagFile{path: path, set: set, documents: map[string]flagDocument{}}
	content, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return f
	}
	if err == nil {
		err = json.Unmarshal(content, &f.documents)
	}
	if err != nil {
		log.Error("the flags cannot be read: all optimizations are on", "file", path, "err", err)
		f.documents = map[string]flagDocument{}
	}
	for key, d := range f.documents {
		set.Follow(key, d.Version, d.Value)
	}
	return f
}

// PutReserved implements flags.Store. Documents have no time to live, because there are only a few.
func (f *flagFile) PutReserved(_ context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if has := f.documents[key].Version; w.IfVersion != nil && *w.IfVersion != has {
		return api.State{}, api.Refuse(api.KindConflict, api.CodeVersionConflict,
			"the flag has version %d, not %d", has, *w.IfVersion)
	}
	changed, last := maps.Clone(f.documents), uint64(0)
	for _, d := range f.documents {
		last = max(last, d.Version)
	}
	changed[key] = flagDocument{last + 1, value}
	content, err := json.Marshal(changed)
	if err == nil {
		err = durable.WriteFile(durable.OS, f.path, content)
	}
	if err != nil {
		return api.State{}, err
	}
	f.documents = changed
	f.set.Follow(key, last+1, value)
	return api.State{Key: key, Value: value, Version: last + 1}, nil
}

// Reserved implements flags.Store.
func (f *flagFile) Reserved(key string) (api.State, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	d, ok := f.documents[key]
	if !ok {
		return api.State{}, api.Refuse(api.KindNotFound, api.CodeStateNotFound, "there is no state %q", key)
	}
	return api.State{Key: key, Value: d.Value, Version: d.Version}, nil
}

// Now implements flags.Store.
func (f *flagFile) Now() api.Timestamp { return api.Timestamp(time.Now().UnixMilli()) }
