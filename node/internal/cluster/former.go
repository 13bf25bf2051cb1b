package cluster

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
)

// While a cluster has version 13 of the log, some nodes may not know the method write. This file
// encodes a part of a write as one of the three calls that they know, and decodes those.

type (
	writeCall struct {
		Collection string
		Operations []api.Operation
		Options    api.WriteOptions
	}
	preparedWrite struct {
		Operations  []api.Operation
		Switches    int
		Key         string
		Fingerprint uint64
		Result      []byte
	}
)

var (
	writeOperations = declare(4, mutating, func(ctx context.Context, s engine.ShardClient, c writeCall) ([]api.UpdateResult, error) {
		part, err := engine.FormerPart(c.Operations, c.Options.IdempotencyKey)
		if err != nil {
			return nil, err
		}
		written, err := s.Write(ctx, c.Collection, part)

		results := make([]api.UpdateResult, len(c.Operations))
		for i := range results {
			results[i] = api.UpdateResult{OperationID: written.Index, Pending: len(written.Pending) > 0}
		}
		return results, err
	})
	writePrepared = declare(22, mutating, func(ctx context.Context, s engine.ShardClient, c askCall[preparedWrite]) (int, error) {
		part, _ := engine.FormerPart(c.Ask.Operations, "") // only a key can fail
		part.ByFilter, part.Prepared, part.Switches, part.Result = false, true, c.Ask.Switches, c.Ask.Result
		part.Former.Key, part.Former.Fingerprint, part.Former.Derived = c.Ask.Key, c.Ask.Fingerprint, true

		written, err := s.Write(ctx, c.Collection, part)
		return written.Deleted, err
	})
	deleteMatching = declare(23, mutating, func(ctx context.Context, s engine.ShardClient, c askCall[*api.Filter]) (int, error) {
		part, _ := engine.FormerPart([]api.Operation{{Kind: api.OpDelete, Filter: c.Ask}}, "")
		part.Counted = true

		written, err := s.Write(ctx, c.Collection, part)
		return written.Deleted, err
	})
)

// writeFormer is Write for a part without a receipt.
func (sc shardClient) writeFormer(ctx context.Context, collection string, part engine.Part) (written engine.Written, err error) {
	key, access := part.Former.Key, mutating
	if key != "" {
		access = idempotent
	}

	switch {
	case part.Counted:
		written.Deleted, err = ask(ctx, sc, deleteMatching, askCall[*api.Filter]{collection, part.Operations[0].Filter})
		return written, err
	case part.Prepared:
		m := writePrepared
		m.access = access
		w := preparedWrite{part.Operations, part.Switches, key, part.Former.Fingerprint, part.Result}
		written.Deleted, err = ask(ctx, sc, m, askCall[preparedWrite]{collection, w})
		return written, err
	}

	m := writeOperations
	m.access = access
	results, err := ask(ctx, sc, m, writeCall{collection, part.Operations, api.WriteOptions{IdempotencyKey: key, NoWait: true}})
	for _, r := range results {
		written.Index = max(written.Index, r.OperationID)
		if r.Pending {
			written.Pending = append(written.Pending, r.OperationID)
		}
	}
	return written, err
}
