// Package storage keeps points, tasks and the applied index of a node in Pebble.
//
// This package is not stable: its API may change in any release.
//
// One Store serves all shards and replication groups of a node. It does not interpret indexes,
// filters or commands. It maps keys to checksummed values, commits batches of them atomically, and
// keeps derived files beside them. docs/internals/format.md describes the bytes on disk.
//
// Reading. Store, Snapshot and Batch embed a Reader. A Store reads the latest state, a Snapshot a
// frozen one, and a Batch the latest state plus its own writes. Any number of goroutines may read a
// Store or a Snapshot, even during a commit.
//
// Writing. Only one goroutine may use a Batch. A batch takes effect completely or not at all.
// Commit makes it visible and returns a function, which waits until the batch is durable. So the
// caller can build the next batch meanwhile. Batches become durable in the order of their commits.
//
// Failing. After a failed fsync, the state of the disk is unknown: the kernel may drop the dirty
// pages and report success the next time. So the first such error, for any file, calls
// Options.Fatal, which ends a server. From then on, the store acknowledges no writes. Every
// value has a checksum. If it does not match, the read returns an ErrDamaged that names the key.
package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/durable"
)

// FS is the file system that a Store uses. Tests use one in memory that can simulate power cuts;
// see package storagetest.
type FS = vfs.FS

// Errors that callers can distinguish.
var (
	// ErrLocked is returned by Open if another process, or another Store in this process, has the
	// directory open.
	ErrLocked = errors.New("in use by another process")
	// ErrDamaged is returned if stored bytes differ from what was written.
	ErrDamaged = errors.New("damaged")
)

// Defaults of Options.
const (
	DefaultCacheBytes    = 64 << 20
	DefaultMemTableBytes = 64 << 20
)

// Options configures Open. Only Dir is required.
type Options struct {
	Dir           string
	FS            FS           // nil: the operating system's
	CacheBytes    int64        // size of the cache for uncompressed blocks; 0: DefaultCacheBytes
	MemTableBytes int64        // size at which writes in memory become a table; 0: DefaultMemTableBytes
	ReadOnly      bool         // write nothing except the lock file; the directory must exist
	Damaged       bool         // with ReadOnly: if the logs are damaged, open what can be read of them
	Scratch       string       // with Damaged: an empty folder to which rows are copied if the manifest or tables are damaged
	Logger        *slog.Logger // nil: slog.Default()
	// Fatal is called once, with the first error after which the store can no longer guarantee that
	// data is durable: a failed fsync, or a failed write to the write-ahead log. The store may call
	// Fatal on any goroutine. If Fatal returns, all later writes fail, and the store can be closed.
	// nil means: log the error and exit with status 1.
	Fatal func(error)
	// TableDamaged is called when the store finds a damaged table. After that, the directory cannot
	// be opened any more: Open fails with ErrDamaged. Set it only if the data can be restored from
	// elsewhere. nil means: continue to serve the undamaged data.
	TableDamaged func(error)
}

// Names in the data directory, and settings of Pebble.
const (
	lockFile    = "LOCK"
	pebbleDir   = "pebble"
	indexDir    = "index"
	bloomBits   = 10 // bits per key; about 1 % of lookups of absent keys still read a block
	memTables   = 4  // number of full memtables at which writes stall
	l0Sublevels = 20 // number of sublevels at which writes stall
	// A search reads scattered rows, and each costs a whole block. A block ends before the row that
	// would take it beyond blockBytes, if it has blockPercentMin of them. So a long vector has a
	// block of its own.
	blockBytes      = 3 << 10
	blockPercentMin = 50
	indexBlockBytes = 4 << 10
	// dropDelay is the maximum time until a flush frees the space of a dropped shard.
	dropDelay = 10 * time.Second

	// Most tables of vectors keep the size with which they were flushed (see load.go).
	flushedTableBytes = 16 << 20
	// Pebble rewrites neighboring flushed tables together, instead of moving each, if they have
	// less than 25 times the size of a table of the first sorted level. So these tables are small.
	baseTableBytes = 1 << 20
	// Below that, tables grow from level to level. But a full disk must still have room to compact
	// one of them.
	tableBytesMax = api.DiskReserve / 2
	// openTablesMax tables have about 60 GB. A read of any other table must open it first.
	openTablesMax = 4000
)

// Store is an open data directory. Any goroutine may call its methods, also during and after Close.
type Store struct {
	Reader // the latest state

	db       *durable.DB
	damages  []*durable.Damage // found in the logs, if Options.Damaged is set
	options  *pebble.Options   // of db
	fs       FS
	dir      string
	readOnly bool
	lock     io.Closer
	logger   *slog.Logger
	fatal    func(error)
	damaged  func(error) // Options.TableDamaged

	failed           atomic.Pointer[error] // the error that was passed to fatal
	tempFiles        atomic.Uint64         // number of temporary files created so far, for unique names
	stalls           stallClock
	garbage          garbage
	load             load
	backgroundErrors atomic.Uint64
	backgroundError  atomic.Int64 // time of the latest background error, in seconds since the Unix epoch
}

// Open opens the data directory. Unless o.ReadOnly is set, it creates a missing directory, which
// only its owner can read. The error wraps ErrLocked if the directory is open elsewhere, and
// ErrDamaged if data is missing or damaged. There is also an error if a newer vectord has written
// the directory. Call Inspect first if the data may be too old.
func Open(o Options) (*Store, error) {
	if o.Dir == "" {
		return nil, errors.New("storage: no data directory given")
	}
	if o.CacheBytes <= 0 {
		o.CacheBytes = DefaultCacheBytes
	}
	if o.MemTableBytes <= 0 {
		o.MemTableBytes = DefaultMemTableBytes
	}
	s := &Store{fs: orDefault(o.FS), dir: o.Dir, readOnly: o.ReadOnly, logger: o.Logger, fatal: o.Fatal, damaged: o.TableDamaged}
	if s.logger == nil {
		s.logger = slog.Default()
	}
	if s.fatal == nil {
		s.fatal = func(err error) {
			s.logger.Error("stopping: storage cannot guarantee durable writes after this error", "err", err)
			os.Exit(1)
		}
	}
	s.fs = durable.WatchSyncs(s.fs, s.fail)
	if err := s.open(o); err != nil {
		if s.lock != nil {
			err = errors.Join(err, s.lock.Close())
		}
		return nil, err
	}
	return s, nil
}

func (s *Store) open(o Options) (err error) {
	if s.readOnly {
		if _, err := s.fs.Stat(s.dir); err != nil {
			return fmt.Errorf("open data directory %q: %w", s.dir, err)
		}
	} else if err := durable.MakeDir(s.fs, s.dir); err != nil {
		return fmt.Errorf("create data directory %q: %w", s.dir, err)
	}
	if s.lock, err = Lock(s.fs, s.dir); err != nil {
		return err
	}
	if !s.readOnly {
		if err := finishReplacement(s.fs, s.dir); err != nil {
			return fmt.Errorf("replace the state of data directory %q: %w", s.dir, err)
		}
	}
	format, err := s.readFormat()
	if err != nil {
		return err
	}
	po := s.pebbleOptions(o)
	failStop := &failStopFS{FS: s.fs, store: s}
	if !s.readOnly {
		po.FS = failStop
	}
	po.ErrorIfNotExists = format != 0
	po.EnsureDefaults() // Pebble would set the defaults only in its own copy
	s.options = po
	var direct *directReader
	if !s.readOnly {
		direct = newDirectReader(po, s.fs, s.path(pebbleDir), o.CacheBytes)
		po.Cache = pebble.NewCache(po.CacheSize - 8*markCount(po))
		defer po.Cache.Unref() // the database has its own reference
	}
	if s.readOnly && o.Damaged {
		s.db, s.damages, err = durable.OpenDamaged(s.path(pebbleDir), o.Scratch, po)
	} else {
		s.db, err = durable.Open(s.path(pebbleDir), po)
	}
	if full := (*durable.NoRoom)(nil); errors.As(err, &full) {
		return api.Errorf(api.KindNoSpace, "data directory %q: %v", s.dir, full)
	}
	if IsDamage(err) {
		return fmt.Errorf("open database in data directory %q: %w: %w. Restore a backup, or copy what can be read with `vectord check --data-dir %s --salvage DIR`", s.dir, ErrDamaged, err, s.dir)
	}
	if err != nil {
		return fmt.Errorf("open database in data directory %q: %w", s.dir, err)
	}
	s.Reader = Reader{r: s.db, users: newUsers(), direct: direct, rowsRead: new(atomic.Uint64)}
	if s.readOnly {
		return nil
	}
	direct.db = s.db.DB // Pebble has flushed what it found in its log
	s.garbage.open(s.DiskAvailable())
	err = s.writeFormat(format)
	if err == nil {
		err = s.prepareFiles()
	}
	if err != nil {
		return errors.Join(err, s.db.Close())
	}
	failStop.opened.Store(true)
	return nil
}

// Lock keeps other processes and stores from opening a data directory, until the result is closed.
// The error wraps ErrLocked if the directory is open.
func Lock(fsys FS, dir string) (io.Closer, error) {
	fsys = orDefault(fsys)
	lock, err := fsys.Lock(fsys.PathJoin(dir, lockFile))
	if pathErr := (*os.PathError)(nil); errors.As(err, &pathErr) {
		return nil, fmt.Errorf("lock data directory %q: %w", dir, err)
	}
	if err != nil { // The lock is held. The errno of such an error differs between systems.
		return nil, fmt.Errorf("data directory %q is %w", dir, ErrLocked)
	}
	return lock, nil
}

// orDefault replaces nil by the operating system's file system.
func orDefault(fsys FS) FS {
	if fsys == nil {
		return vfs.Default
	}
	return fsys
}

// IsDamage reports whether an error means that a file is missing or differs from what was written.
func IsDamage(err error) bool {
	damage := (*durable.Damage)(nil)
	return errors.Is(err, ErrDamaged) || errors.As(err, &damage) || pebble.IsCorruptionError(err) ||
		errors.Is(err, pebble.ErrDBDoesNotExist) || errors.Is(err, fs.ErrNotExist)
}

func (s *Store) pebbleOptions(o Options) *pebble.Options {
	po := &pebble.Options{
		FS:                 s.fs,
		ReadOnly:           s.readOnly,
		FormatMajorVersion: pebble.FormatValueSeparation,
		CacheSize:          o.CacheBytes + 2*o.MemTableBytes, // Pebble subtracts its memtables
		MaxOpenFiles:       openTablesMax,
		MemTableSize:       uint64(o.MemTableBytes),

		MemTableStopWritesThreshold: memTables,
		L0CompactionThreshold:       2,
		L0StopWritesThreshold:       l0Sublevels,
		LBaseMaxBytes:               max(o.MemTableBytes, 1<<20),
		FlushDelayDeleteRange:       dropDelay,
		CompactionConcurrencyRange:  func() (int, int) { return 1, max(1, runtime.GOMAXPROCS(0)/2) },

		Logger:        durable.Logger{Log: s.logger, Name: "pebble", Fatal: s.fail},
		EventListener: s.events(),
	}
	s.load.memTableBytes = int(o.MemTableBytes)
	po.Experimental.SpanPolicyFunc = s.load.tableEnd
	po.Experimental.MultiLevelCompactionHeuristic = pebble.NoMultiLevel{} // it rewrites tables that could move

	// Blocks of an index are read far more often than they are written, and are a small part of a
	// table.
	compression := *sstable.FastestCompression
	compression.OtherBlocks = sstable.NoCompression.OtherBlocks
	for i := range po.Levels {
		po.TargetFileSizes[i] = min(int64(2*baseTableBytes)<<i, tableBytesMax)
		po.Levels[i] = pebble.LevelOptions{
			BlockSize:          blockBytes,
			BlockSizeThreshold: blockPercentMin,
			IndexBlockSize:     indexBlockBytes,
			FilterPolicy:       bloom.FilterPolicy(bloomBits),
			Compression:        func() *sstable.CompressionProfile { return &compression },
		}
	}
	po.TargetFileSizes[0], po.TargetFileSizes[1] = flushedTableBytes, baseTableBytes
	return po
}

// Close makes all commits durable and closes the directory. It waits until running calls have
// returned and open snapshots are closed. Meanwhile, new calls fail with ErrClosed.
func (s *Store) Close() error {
	if err := s.users.close(); err != nil {
		return err
	}
	s.dropLogsAtClose()
	s.direct.close()
	err := s.db.Close()
	lockErr := s.lock.Close()
	if err == nil {
		err = lockErr
	}
	if err != nil {
		return fmt.Errorf("close data directory %q: %w", s.dir, err)
	}
	return nil
}

// Compact writes the memtables to disk and rewrites all tables, which frees the space of removed
// data. Reads and commits continue meanwhile, and their results do not change.
func (s *Store) Compact(ctx context.Context) error {
	if err := s.users.enter(); err != nil {
		return err
	}
	defer s.users.leave()
	freed, _ := s.garbage.copy(false)
	err := s.failure()
	if err == nil {
		err = s.db.Flush()
	}
	if err == nil {
		err = s.db.Compact(ctx, []byte{0}, []byte{0xff}, false)
	}
	if err != nil {
		return fmt.Errorf("compact: %w", err)
	}
	s.garbage.subtract(freed)
	return nil
}

// Snapshot is the state at one moment. Later commits do not change it. It prevents Pebble from
// freeing disk space, so it should not live long.
type Snapshot struct {
	Reader
	snapshot *pebble.Snapshot // nil once closed, and if the store was closed before
	store    *Store
}

// NewSnapshot returns a snapshot of the latest commit. The caller must close it, because it keeps
// the store open. If the store is closed already, all reads of the snapshot fail with ErrClosed.
func (s *Store) NewSnapshot() *Snapshot {
	if s.users.enter() != nil {
		return &Snapshot{Reader: s.Reader}
	}
	snapshot := s.db.NewSnapshot()
	return &Snapshot{Reader{r: snapshot, rowsRead: s.rowsRead}, snapshot, s}
}

// Close releases the snapshot. It must not be read afterwards.
func (s *Snapshot) Close() error {
	snapshot := s.snapshot
	if snapshot == nil {
		return nil
	}
	s.snapshot = nil
	defer s.store.users.leave()
	return snapshot.Close()
}

func (s *Store) path(elem ...string) string {
	return s.fs.PathJoin(append([]string{s.dir}, elem...)...)
}

// fail calls Options.Fatal with the first error after which durability is not guaranteed.
func (s *Store) fail(err error) {
	if s.failed.CompareAndSwap(nil, &err) {
		s.fatal(err)
	}
}

// failure returns the error passed to fail, or nil. It matters only if Options.Fatal returns.
func (s *Store) failure() error {
	if err := s.failed.Load(); err != nil {
		return fmt.Errorf("storage has failed: %w", *err)
	}
	return nil
}
