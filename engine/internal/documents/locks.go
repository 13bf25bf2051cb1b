package documents

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/internal/admission"
)

// Locks lets one request at a time write a document. A request holds its locks while the model
// works, so different documents never share a lock. The zero value is ready to use.
type Locks struct{ locks admission.Locks[lockKey] }

type lockKey struct {
	collection   uint32
	tenant, name string
}

// Lock waits for the earlier writes of some documents, and locks their names together.
func (l *Locks) Lock(ctx context.Context, col *catalog.Collection, names []string) (release func(), err error) {
	keys := make([]lockKey, len(names))
	for i, name := range names {
		keys[i] = lockKey{col.ID, col.Tenant, name}
	}

	release, err = l.locks.Lock(ctx, keys...)
	if err != nil {
		return nil, api.Errorf(api.KindTimeout, "another request is still writing one of the documents: %v", err)
	}
	return release, nil
}
