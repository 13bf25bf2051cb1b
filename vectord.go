// Package vectord runs a vectord database inside a Go program. The program gets points, memories
// and tasks without a server:
//
//	db, err := vectord.Open("data", nil)
//	if err != nil {
//		return err
//	}
//	defer db.Close()
//	hits, err := db.Points().Search(ctx, "notes", api.Query{Nearest: api.Near(vector), Limit: 3})
//
// A DB is an api.Database, and so is a client.Client. Package api has the types and the interfaces,
// and docs/guides/go-library.md explains them step by step.
//
// A DB is made of the same parts as a server, and has the same data directory. But it opens no
// port, never ends the process, and changes no setting of the process. Several DBs may be open at
// the same time, each with its own directory.
//
// The functions api.KindOf and api.CodeOf classify errors. Once a DB is closed or its disk has
// failed, all calls return ErrClosed or ErrFailed.
package vectord

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/guard"
	"github.com/vectord/vectord/internal/replaying"
	"github.com/vectord/vectord/memory"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/storage"
)

// Errors that callers can test for with errors.Is.
var (
	// ErrLocked is returned by Open if a server or another DB has the directory open.
	ErrLocked = errors.New("the directory is in use by a server or by another DB")
	// ErrClosed is returned by calls after Close, and by calls that Close interrupts. An interrupted
	// write may still have taken effect.
	ErrClosed = guard.ErrClosed
	// ErrFailed is returned by all calls after an error that puts durability in doubt, such as a
	// failed fsync. Acknowledged writes are safe. Close the DB, remove the cause, and open it again.
	ErrFailed = guard.ErrFailed
)

// memoryLimitMin is the smallest Options.MemoryLimit with which a DB works.
const memoryLimitMin = 128 << 20

// Options configure a DB. The zero value is ready to use.
type Options struct {
	// MemoryLimit is about how many bytes the DB may use. As it gets near the limit, the DB shrinks
	// its caches, and at last refuses to add data. The memory of the rest of the program does not
	// count. At least 128 MiB; 0: no limit.
	MemoryLimit int64
	// Embedder is a model that turns texts into vectors, in addition to the built-in models. New
	// collections whose vectors have its size use it, and so do new queues. nil: none.
	Embedder Embedder
	// Logger gets messages for operators. nil: nothing is logged.
	Logger *slog.Logger
	// Metrics gets the metrics of the DB until it closes. Two DBs can share a registry if each has a
	// label of its own; see prometheus.WrapRegistererWith. nil: no metrics.
	Metrics prometheus.Registerer
	// ManualClock lets the time stand still until DB.ManualClock advances it. It is for tests, see
	// package vectordtest. A directory keeps the kind of clock with which it was created.
	ManualClock bool

	fs storage.FS // for tests; nil: the operating system's
}

// DB is an open database. Any number of goroutines may use it and its interfaces at the same time.
type DB struct {
	node  *node.Node
	guard *guard.Guard
	close func() error // runs once
}

var _ api.Database = (*DB)(nil)

// Open opens the database in a directory. It creates a missing directory, which only its owner can
// read. If o is nil, all options have their defaults. The caller must close the DB.
func Open(dir string, o *Options) (*DB, error) {
	if o == nil {
		o = &Options{}
	}
	db, err := open(dir, *o)
	if errors.Is(err, storage.ErrLocked) {
		err = ErrLocked
	}
	if err != nil {
		return nil, fmt.Errorf("vectord: open %q: %w", dir, err)
	}
	return db, nil
}

func open(dir string, o Options) (*DB, error) {
	if replaying.Active() {
		return nil, errors.New("vectord replay has started this program, and cannot keep an embedded database from having effects")
	}
	c, err := o.config(dir)
	if err != nil {
		return nil, err
	}
	db := &DB{guard: guard.New()}
	c.Fatal = func(err error) {
		c.Logger.Error("the database has failed and refuses all calls", "error", err)
		db.guard.Fail(err)
	}
	if db.node, err = node.Open(c); err != nil {
		return nil, err
	}
	metrics := &collector{db.guard, c.Metrics}
	if o.Metrics != nil {
		if err := o.Metrics.Register(metrics); err != nil {
			return nil, errors.Join(fmt.Errorf("register metrics: %w", err), db.node.Close())
		}
	}
	db.close = sync.OnceValue(func() error {
		if o.Metrics != nil {
			o.Metrics.Unregister(metrics)
		}
		failure := db.guard.Close()
		return errors.Join(failure, db.node.Close())
	})
	return db, nil
}

// config checks the options and returns the configuration of the node.
func (o *Options) config(dir string) (c node.Config, err error) {
	c = node.Config{FS: o.fs, MemoryLimit: o.MemoryLimit, Logger: o.Logger, ManualClock: o.ManualClock}
	switch {
	case dir == "":
		return c, api.Errorf(api.KindInvalid, "the name of the directory is empty")
	case o.MemoryLimit != 0 && o.MemoryLimit < memoryLimitMin:
		return c, api.Errorf(api.KindInvalid, "MemoryLimit: %d bytes are too few, at least %d are needed",
			o.MemoryLimit, memoryLimitMin)
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Metrics != nil {
		c.Metrics = prometheus.NewRegistry()
	}
	if o.Embedder != nil {
		if c.Embedder.Embedder, err = checkEmbedder(o.Embedder); err != nil {
			return c, err
		}
	}
	c.DataDir, err = realPath(dir)
	return c, err
}

// realPath returns the absolute path of a directory that may not exist yet, without symbolic links.
// The program may change its working directory later. And within a process, the lock of a directory
// goes by its path, so all names of a directory must lead to the same one.
func realPath(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	path, err := filepath.EvalSymlinks(dir)
	if parent := filepath.Dir(dir); errors.Is(err, fs.ErrNotExist) && parent != dir {
		path, err = realPath(parent)
		path = filepath.Join(path, filepath.Base(dir))
	}
	return path, err
}

// Collections manages collections, their aliases and their payload indexes.
func (db *DB) Collections() api.Collections { return db.guard.Collections(db.node.Engine()) }

// Points writes, reads and searches the points of collections.
func (db *DB) Points() api.Points { return db.guard.Points(db.node.Engine()) }

// Memories stores conversations and memories, and finds them again.
func (db *DB) Memories() api.Memories { return db.guard.Memories(conversations{db.node.Memories()}) }

// Documents stores long texts and searches their passages. Storing creates a missing collection.
func (db *DB) Documents() api.Documents { return db.guard.Documents(db.node.Memories()) }

// Snapshots manages snapshots of collections. Their files are in the folder "snapshots" of the data
// directory.
func (db *DB) Snapshots() api.Snapshots { return db.guard.Snapshots(db.node.Engine()) }

// Queues manages the queues of tasks. A task or an agent that names a new queue creates it.
func (db *DB) Queues() api.Queues { return db.guard.Queues(db.node.Scheduler().Queues()) }

// Tasks submits, leases, completes and reads tasks.
func (db *DB) Tasks() api.Tasks { return db.guard.Tasks(db.node.Scheduler().Tasks()) }

// Agents manages the agents that lease tasks.
func (db *DB) Agents() api.Agents { return db.guard.Agents(db.node.Scheduler().Agents()) }

// Router shows and corrects which agents get which tasks.
func (db *DB) Router() api.Router { return db.guard.Router(db.node.Scheduler().Router()) }

// States keeps the values that agents share.
func (db *DB) States() api.States { return db.guard.States(db.node.Scheduler().States()) }

// ManualClock returns the clock of a DB with Options.ManualClock, and otherwise nil.
func (db *DB) ManualClock() api.ManualClock {
	clock := db.node.ManualClock()
	if clock == nil {
		return nil
	}
	return db.guard.ManualClock(clock)
}

// Backup implements api.Database.
func (db *DB) Backup(ctx context.Context, w io.Writer) error {
	return db.guard.Copy(ctx, w, func(ctx context.Context) (io.ReadCloser, error) { return db.node.Backup(ctx) })
}

// Err returns nil while the DB works. Otherwise it returns ErrClosed, or an error that wraps
// ErrFailed and its cause.
func (db *DB) Err() error { return db.guard.Err() }

// Close interrupts running calls and waits until they have returned. So a callback of such a call
// must not call Close. Then Close stops all goroutines of the DB and releases the directory. If the
// DB has failed, the error says so. Further calls of Close return the same result.
func (db *DB) Close() error { return db.close() }

// Embedder is a model that turns texts into vectors. Its methods must allow concurrent calls.
type Embedder interface {
	// Name identifies the model. A collection remembers it, and refuses texts if the DB is later
	// opened without this model.
	Name() string
	// Dim returns the number of components of every vector.
	Dim() int
	// Embed returns one vector for each text, in the same order. It must return when ctx ends.
	Embed(ctx context.Context, texts []string) ([][]float32, error)
}

// collector exports the metrics of a node. The guard keeps a scrape from reading a closed store.
type collector struct {
	guard *guard.Guard
	*prometheus.Registry
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(metrics chan<- prometheus.Metric) {
	_ = c.guard.Do(context.Background(), func(context.Context) error { // a DB that refuses has no metrics
		c.Registry.Collect(metrics)
		return nil
	})
}

// conversations serves a caller who may use all memories. A DB has no language model to wait for.
type conversations struct{ *memory.Manager }

func (c conversations) Remember(ctx context.Context, collection string, conversation api.Conversation) (api.Remembered, error) {
	return c.Manager.Remember(ctx, collection, conversation, memory.Caller{})
}

func (c conversations) Recall(ctx context.Context, collection string, q api.RecallQuery) (api.Recalled, error) {
	return c.Manager.Recall(ctx, c.Manager, collection, q)
}
