package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/node/internal/cluster"
	"github.com/vectord/vectord/replication/logstore"
	"github.com/vectord/vectord/replication/pbft/ledger"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/scheduler"
	"github.com/vectord/vectord/storage"
)

// Report is the result of Check.
type Report = storage.Report

// Salvaged says what Salvage has copied, and what it could not copy.
type Salvaged = storage.Salvaged

// stores returns the folders of all stores in the data directory dir, as paths relative to dir.
// The main store comes first, followed by one for each team and each shard of a distributed
// collection.
func stores(dir string) ([]string, error) {
	found, err := filepath.Glob(filepath.Join(dir, shardsDir, "*", "data"))
	all := []string{"."}
	for _, path := range found {
		relative, relErr := filepath.Rel(dir, path)
		err = errors.Join(err, relErr)
		all = append(all, relative)
	}
	return all, err
}

// Check reads everything in a data directory, without changing it, and reports damage. No node may
// have the directory open. If the function progress is not nil, Check regularly passes it the
// number of keys read so far.
func Check(ctx context.Context, dir string, logger *slog.Logger, progress func(keys uint64)) (Report, error) {
	if err := CheckAge(dir); err != nil {
		return Report{}, err
	}

	folders, err := stores(dir)
	if err != nil {
		return Report{}, err
	}
	var all Report
	var lastIndex uint64 // of the main store
	for _, folder := range folders {
		store, err := openDamaged(filepath.Join(dir, folder), "", logger)
		if err != nil {
			return Report{}, err
		}
		report, err := store.Verify(ctx, func(keys uint64) {
			if progress != nil {
				progress(all.Keys + keys)
			}
		})
		if last, err := store.LastApplied(); err == nil && folder == "." { // Verify has reported an error
			lastIndex = last.Index
		}
		indexes, indexesErr := engine.DamagedIndexes(ctx, store)
		if err = errors.Join(err, indexesErr, store.Close()); err != nil {
			return Report{}, err
		}
		all.Add(report)
		all.Add(Report{ProblemCount: uint64(len(indexes)), Problems: indexes})
	}
	problems, err := checkBesideStores(ctx, dir, logger)
	if damage := checkLedger(ctx, dir, lastIndex, logger); damage != nil {
		problems = append(problems, fmt.Sprintf("ledger: %v", damage))
		err = errors.Join(err, context.Cause(ctx))
	}
	all.Add(Report{ProblemCount: uint64(len(problems)), Problems: problems})
	return all, err
}

// checkLedger returns the damage in the ledger, if the directory belongs to a member of one. It
// skips the flags, which a start replaces by their defaults.
func checkLedger(ctx context.Context, dir string, lastIndex uint64, logger *slog.Logger) error {
	identity, err := readMembers(dir)
	if identity == nil || err != nil {
		return err
	}
	return ledger.Check(ctx, filepath.Join(dir, ledgerDir, logDir), identity, lastIndex, logger)
}

// checkBesideStores describes the damage in the replicated log, in Raft snapshots and in snapshots
// of collections, and the shards of which only the log is left.
func checkBesideStores(ctx context.Context, dir string, logger *slog.Logger) (problems []string, err error) {
	logs := filepath.Join(dir, raftDir, logDir)
	if _, err := os.Stat(logs); errors.Is(err, os.ErrNotExist) && cluster.IsMember(dir) {
		problems = append(problems, fmt.Sprintf("replicated log: %s is missing", logs))
	}
	groups, err := logstore.Check(logs, logger)
	if errors.Is(err, logstore.ErrDamaged) {
		problems = append(problems, fmt.Sprintf("replicated log: %v", err))
	} else if err != nil {
		return nil, err
	}
	for _, folder := range cluster.Missing(filepath.Join(dir, shardsDir), groups) {
		problems = append(problems, fmt.Sprintf("a shard has a log, but %s is missing", folder))
	}
	damaged, err := checkRaftSnapshots(ctx, dir)
	if err != nil {
		return nil, err
	}
	problems = append(problems, damaged...)
	damaged, err = engine.DamagedSnapshots(ctx, filepath.Join(dir, snapshotDir))
	return append(problems, damaged...), err
}

// checkRaftSnapshots describes the damage in the Raft snapshots of the node and of its shards.
func checkRaftSnapshots(ctx context.Context, dir string) (problems []string, err error) {
	roots, err := filepath.Glob(filepath.Join(dir, shardsDir, "*", snapshotDir))
	if err != nil {
		return nil, err
	}
	verify := func(state string) error { return storage.VerifyCheckpoint(ctx, state) }
	for _, root := range append(roots, filepath.Join(dir, raftDir, snapshotDir)) {
		damages, err := raftgroup.CheckSnapshots(root, verify)
		if err = errors.Join(err, context.Cause(ctx)); err != nil {
			return nil, err
		}
		for _, damage := range damages {
			problems = append(problems, fmt.Sprintf("Raft snapshots in %s: %v", root, damage))
		}
	}
	return problems, nil
}

func openDamaged(dir, scratch string, logger *slog.Logger) (*storage.Store, error) {
	return storage.Open(storage.Options{Dir: dir, ReadOnly: true, Damaged: true, Scratch: scratch, Logger: logger})
}

// Salvage copies everything that it can read from the data directory dir to a new data directory.
// No node may have dir open. If dir belongs to a node of a cluster, use the copy like a restored
// backup: as the data directory of the first node of a new cluster.
func Salvage(ctx context.Context, dir, to string, logger *slog.Logger, progress func(points uint64)) (Salvaged, error) {
	if names, err := os.ReadDir(to); err == nil && len(names) > 0 {
		return Salvaged{}, api.Errorf(api.KindExists, "%s is not empty", to)
	}
	if err := CheckAge(dir); err != nil {
		return Salvaged{}, err
	}

	folders, err := stores(dir)
	if err != nil {
		return Salvaged{}, err
	}
	var all Salvaged
	for _, folder := range folders {
		s, err := salvageStore(ctx, filepath.Join(dir, folder), filepath.Join(to, folder), logger, func(points uint64) {
			if progress != nil {
				progress(all.Points + points)
			}
		})
		if err != nil {
			return Salvaged{}, fmt.Errorf("salvage %s: %w", filepath.Join(dir, folder), err)
		}
		all.Add(s)
	}
	return all, nil
}

func salvageStore(ctx context.Context, dir, to string, logger *slog.Logger,
	progress func(points uint64)) (s Salvaged, err error) {
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return s, err
	}
	scratch, err := os.MkdirTemp(filepath.Dir(to), "salvage") // on the disk that has room for the copy
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(scratch)) }()
	from, err := openDamaged(dir, scratch, logger)
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, from.Close()) }()
	target, err := storage.Open(storage.Options{Dir: to, Logger: logger})
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, target.Close()) }()
	if s, err = from.Salvage(ctx, target, progress); err != nil {
		return s, err
	}
	incomplete, err := scheduler.DropIncomplete(target)
	for _, lost := range incomplete {
		s.Add(Salvaged{LostCount: 1, Lost: []string{lost}})
	}
	return s, errors.Join(err, engine.RebuildFields(target))
}
