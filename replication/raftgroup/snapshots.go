package raftgroup

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/vectord/vectord/internal/durable"
)

// snapshotStore keeps each snapshot in a folder below root:
//
//	ID/meta    its metadata, for Raft and for this package, as JSON
//	ID/state/  the files that State.Checkpoint wrote
//	ID/sum     the checksum of these files; see stateSum
//
// A folder whose name ends in .tmp is not a snapshot yet. It becomes one when it is renamed, so
// after a power cut a snapshot is either complete or absent. Taking a snapshot copies nothing: the
// store adopts the folder of the checkpoint. The methods may be called from any goroutine.
type snapshotStore struct {
	fs   vfs.FS
	root string
	// has reports whether this node has everything in another node's snapshot, and later entries
	// too. If this field is nil, the response is always no.
	has func(index, term uint64) (bool, error)
	mu  sync.Mutex // held while snapshots are listed, added or removed, so that readers find them whole

	doubted atomic.Bool // the newest snapshot may be damaged: a new one is needed
}

var _ raft.SnapshotStore = (*snapshotStore)(nil)

const (
	// snapshotsKept is how many snapshots are kept: the newest, and the one before, which may still
	// be on its way to another node.
	snapshotsKept = 2
	metaFile      = "meta"
	stateDir      = "state"
	sumFile       = "sum" // has the result of stateSum
	unfinished    = ".tmp"
	dirMode       = 0o700
	metaBytesMax  = 1 << 20
)

// snapshotMeta is the content of the file meta.
type snapshotMeta struct {
	Version            raft.SnapshotVersion `json:"version"`
	ID                 string               `json:"id"`
	Index              uint64               `json:"index"`
	Term               uint64               `json:"term"`
	Configuration      []byte               `json:"configuration"`
	ConfigurationIndex uint64               `json:"configuration_index"`
	Applied            uint64               `json:"applied"` // index of the last logentry.Entry in the state
	Size               int64                `json:"size"`    // of the stream
	// Sum is the CRC-32 of this JSON with a Sum of 0. It is never 0.
	Sum uint32 `json:"sum"`
}

func (m snapshotMeta) checksum() uint32 {
	m.Sum = 0
	b, err := json.Marshal(m)
	if err != nil {
		panic(err) // impossible for numbers and strings
	}
	return max(crc32.ChecksumIEEE(b), 1)
}

func openSnapshots(fsys vfs.FS, root string) (*snapshotStore, error) {
	s := &snapshotStore{fs: fsys, root: root}
	if err := durable.MakeDir(fsys, root); err != nil {
		return nil, fmt.Errorf("create folder for snapshots: %w", err)
	}
	names, err := fsys.List(root)
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	for _, name := range names {
		damaged := false
		if !strings.HasSuffix(name, unfinished) {
			_, err := s.meta(name)
			damaged = errors.Is(err, errDamagedMeta)
			if err != nil && !damaged {
				return nil, err
			}
		}
		if damaged || strings.HasSuffix(name, unfinished) {
			if err := fsys.RemoveAll(s.path(name)); err != nil {
				return nil, fmt.Errorf("remove unfinished or damaged snapshot: %w", err)
			}
		}
	}
	return s, nil
}

func (s *snapshotStore) path(elem ...string) string {
	return s.fs.PathJoin(append([]string{s.root}, elem...)...)
}

// temporary returns the path for a new folder. The next start removes the folder if it still
// exists.
func (s *snapshotStore) temporary() string {
	return s.path(fmt.Sprintf("%016x%s", rand.Uint64(), unfinished))
}

// metas returns the metadata of all snapshots, the newest first.
func (s *snapshotStore) metas() ([]snapshotMeta, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.list()
}

// list does the same as metas, for callers that hold mu.
func (s *snapshotStore) list() ([]snapshotMeta, error) {
	names, err := s.fs.List(s.root)
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	var metas []snapshotMeta
	for _, name := range names {
		if strings.HasSuffix(name, unfinished) {
			continue
		}
		m, err := s.meta(name)
		if err != nil {
			return nil, err
		}
		metas = append(metas, m)
	}
	slices.SortFunc(metas, func(a, b snapshotMeta) int {
		return cmp.Or(cmp.Compare(b.Index, a.Index), cmp.Compare(b.Term, a.Term), cmp.Compare(b.ID, a.ID))
	})
	return metas, nil
}

var errDamagedMeta = errors.New("its meta file is damaged")

func (s *snapshotStore) meta(id string) (m snapshotMeta, err error) {
	b, err := readSmall(s.fs, s.path(id, metaFile))
	if errors.Is(err, fs.ErrNotExist) {
		return m, fmt.Errorf("snapshot %s: %w: %w", id, errDamagedMeta, err)
	}
	if err != nil {
		return m, fmt.Errorf("snapshot %s: read its meta file: %w", id, err)
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	switch err := d.Decode(&m); {
	case err != nil:
		return m, fmt.Errorf("snapshot %s: %w: %w", id, errDamagedMeta, err)
	case m.ID != id:
		return m, fmt.Errorf("snapshot %s: %w: it belongs to %q", id, errDamagedMeta, m.ID)
	case m.Sum != m.checksum():
		return m, fmt.Errorf("snapshot %s: %w", id, errDamagedMeta)
	}
	return m, nil
}

// readSmall returns the content of a snapshot's file meta or sum.
func readSmall(fsys vfs.FS, path string) (b []byte, err error) {
	f, err := fsys.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	return io.ReadAll(io.LimitReader(f, metaBytesMax))
}

// newest returns the newest snapshot, and false if there is none.
func (s *snapshotStore) newest() (snapshotMeta, bool, error) {
	metas, err := s.metas()
	if err != nil || len(metas) == 0 {
		return snapshotMeta{}, false, err
	}
	return metas[0], true, nil
}

// List implements raft.SnapshotStore.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	metas, err := s.metas()
	if err != nil {
		return nil, err
	}
	list := make([]*raft.SnapshotMeta, len(metas))
	for i := range metas {
		list[i] = metas[i].raft()
	}
	return list, nil
}

func (m *snapshotMeta) raft() *raft.SnapshotMeta {
	return &raft.SnapshotMeta{
		Version:            m.Version,
		ID:                 m.ID,
		Index:              m.Index,
		Term:               m.Term,
		Configuration:      raft.DecodeConfiguration(m.Configuration),
		ConfigurationIndex: m.ConfigurationIndex,
		Size:               m.Size,
	}
}

// Open implements raft.SnapshotStore. The snapshot can be read to the end even if it is removed
// meanwhile.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m, err := s.meta(id)
	if err != nil {
		return nil, nil, err
	}
	files, err := listFiles(s.fs, s.path(id, stateDir))
	if err != nil {
		return nil, nil, fmt.Errorf("snapshot %s: %w", id, err)
	}
	if size := streamSize(files); size != m.Size {
		s.doubted.Store(true)
		return nil, nil, fmt.Errorf("snapshot %s is damaged: it has %d bytes, and had %d", id, size, m.Size)
	}
	if err := s.check(id); err != nil {
		s.doubted.Store(true)
		return nil, nil, err
	}
	r, err := openStream(s.fs, s.path(id, stateDir), m.Applied, files)
	if err != nil {
		return nil, nil, fmt.Errorf("snapshot %s: %w", id, err)
	}
	return m.raft(), r, nil
}

// Create implements raft.SnapshotStore.
func (s *snapshotStore) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	return s.create(snapshotMeta{Version: version, Index: index, Term: term,
		Configuration: raft.EncodeConfiguration(configuration), ConfigurationIndex: configurationIndex})
}

func (s *snapshotStore) create(m snapshotMeta) (*snapshotSink, error) {
	m.ID = fmt.Sprintf("%016x-%016x-%08x", m.Term, m.Index, rand.Uint32())
	k := &snapshotSink{store: s, meta: m, dir: s.path(m.ID + unfinished)}
	if err := s.fs.MkdirAll(k.dir, dirMode); err != nil {
		return nil, fmt.Errorf("snapshot %s: %w", m.ID, err)
	}
	return k, nil
}

// reap removes the snapshots that the new snapshot last makes superfluous. It keeps last, because
// Raft is about to open it, and the newest of the others. If another snapshot ends with the same
// entry as last, reap removes it, because newest could not tell which of the two is newer. They may
// differ: when a node recovers alone, only its last snapshot has the new list of members. The
// caller holds mu.
func (s *snapshotStore) reap(last snapshotMeta) error {
	metas, err := s.list()
	if err != nil {
		return err
	}
	kept := 1
	for _, m := range metas {
		switch {
		case m.ID == last.ID:
		case kept < snapshotsKept && (m.Index != last.Index || m.Term != last.Term):
			kept++
		default:
			if err := s.remove(m.ID); err != nil {
				return err
			}
		}
	}
	return nil
}

// remove removes a snapshot.
func (s *snapshotStore) remove(id string) error {
	// Rename the folder first and make that durable. Otherwise half a folder could look like a
	// snapshot after a power cut.
	err := s.fs.Rename(s.path(id), s.path(id+unfinished))
	if err == nil {
		err = durable.SyncDir(s.fs, s.root)
	}
	if err == nil {
		err = s.fs.RemoveAll(s.path(id + unfinished))
	}
	if err != nil {
		return fmt.Errorf("remove snapshot %s: %w", id, err)
	}
	return nil
}

// ErrDamaged means that the state in a snapshot has changed since the snapshot was made.
var ErrDamaged = errors.New("its state is damaged")

// check returns an error with ErrDamaged if the state of a snapshot is damaged.
func (s *snapshotStore) check(id string) error {
	want, err := readSmall(s.fs, s.path(id, sumFile))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("snapshot %s has no checksum: %w", id, ErrDamaged)
	}
	sum, sumErr := stateSum(s.fs, s.path(id, stateDir))
	if err := errors.Join(err, sumErr); err != nil {
		return fmt.Errorf("snapshot %s: %w", id, err)
	}
	if sum != string(want) {
		return fmt.Errorf("snapshot %s: %w", id, ErrDamaged)
	}
	return nil
}

// CheckSnapshots returns the damage of each snapshot in the folder root, which is an
// Options.SnapshotDir. It changes nothing. The function verify gets the folder of each checkpoint,
// and must check the tables, which stateSum leaves out.
func CheckSnapshots(root string, verify func(state string) error) (damages []error, err error) {
	s := &snapshotStore{fs: vfs.Default, root: root}
	ids, err := s.fs.List(root)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	slices.Sort(ids)
	for _, id := range ids {
		if strings.HasSuffix(id, unfinished) {
			continue
		}
		_, damage := s.meta(id)
		if damage == nil {
			damage = s.check(id)
		}
		if damage == nil {
			damage = verify(s.path(id, stateDir))
		}
		if damage != nil {
			damages = append(damages, damage)
		}
	}
	return damages, err
}

// stateSum returns a checksum of a checkpoint. Pebble's tables and the files of indexes have
// complete checksums of their own, so stateSum covers only their names and sizes. For all other
// files, it also covers the content, because Pebble takes a damaged end of such a file for an
// interrupted write, and opens an older state.
func stateSum(fsys vfs.FS, dir string) (string, error) {
	files, err := listFiles(fsys, dir)
	if err != nil {
		return "", err
	}
	sum := crc32.New(castagnoli)
	for _, f := range files {
		fmt.Fprintln(sum, f.name, f.size)
		if strings.HasPrefix(f.name, "index/") || slices.Contains([]string{durable.TableSuffix, ".blob"}, path.Ext(f.name)) {
			continue
		}
		opened, err := fsys.Open(fsys.PathJoin(dir, f.name))
		if err != nil {
			return "", err
		}
		_, err = io.Copy(sum, opened)
		if err = errors.Join(err, opened.Close()); err != nil {
			return "", err
		}
	}
	return fmt.Sprintf("%08x", sum.Sum32()), nil
}

// snapshotSink is a snapshot that is being written. Its state comes either from adopt, as a
// checkpoint, or from Write, as a stream.
type snapshotSink struct {
	store    *snapshotStore
	meta     snapshotMeta
	dir      string
	stream   *io.PipeWriter // passes the bytes of Write to readStream; nil before the first Write
	received chan error     // the result of readStream
	filled   bool           // adopt or Write was called
	ended    bool
}

// ID implements raft.SnapshotSink.
func (k *snapshotSink) ID() string { return k.meta.ID }

// adopt moves a checkpoint's folder into the snapshot.
func (k *snapshotSink) adopt(checkpoint string, applied uint64) error {
	state := k.store.fs.PathJoin(k.dir, stateDir)
	if err := k.store.fs.Rename(checkpoint, state); err != nil {
		return fmt.Errorf("snapshot %s: %w", k.meta.ID, err)
	}
	k.meta.Applied = applied
	files, err := listFiles(k.store.fs, state)
	if err != nil {
		return fmt.Errorf("snapshot %s: %w", k.meta.ID, err)
	}
	k.meta.Size, k.filled = streamSize(files), true
	return nil
}

// Write implements raft.SnapshotSink. It takes the stream of another node's snapshot.
func (k *snapshotSink) Write(b []byte) (int, error) {
	if k.stream == nil {
		if k.store.has != nil {
			if has, err := k.store.has(k.meta.Index, k.meta.Term); err != nil || has {
				return 0, cmp.Or(err, errHasSnapshot)
			}
		}
		var r *io.PipeReader
		r, k.stream = io.Pipe()
		k.received, k.filled = make(chan error, 1), true
		go func() {
			applied, err := readStream(r, k.store.fs, k.store.fs.PathJoin(k.dir, stateDir))
			k.meta.Applied = applied // nothing reads it before received has the result
			_ = r.CloseWithError(err)
			k.received <- err
		}()
	}
	n, err := k.stream.Write(b)
	k.meta.Size += int64(n)
	return n, err
}

// finish ends the stream and waits until its files are on disk. If cause is not nil, it aborts the
// stream.
func (k *snapshotSink) finish(cause error) error {
	if k.stream == nil {
		return nil
	}
	_ = k.stream.CloseWithError(cause)
	k.stream = nil
	return <-k.received
}

// Close implements raft.SnapshotSink. On return the snapshot is complete and durable.
func (k *snapshotSink) Close() error {
	if k.ended {
		return nil
	}
	k.ended = true
	s := k.store
	err := k.finish(nil)
	if err == nil && !k.filled {
		err = fmt.Errorf("%w: it is empty", errBadStream)
	}
	if err == nil {
		err = k.writeMeta()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		err = s.fs.Rename(k.dir, s.path(k.meta.ID))
	}
	if err == nil {
		err = durable.SyncDir(s.fs, s.root)
	}
	if err != nil {
		return fmt.Errorf("snapshot %s: %w", k.meta.ID, errors.Join(err, s.fs.RemoveAll(k.dir)))
	}
	return s.reap(k.meta)
}

// writeMeta writes the files meta and sum, and makes them durable.
func (k *snapshotSink) writeMeta() error {
	sum, err := stateSum(k.store.fs, k.store.fs.PathJoin(k.dir, stateDir))
	if err != nil {
		return err
	}
	k.meta.Sum = k.meta.checksum()
	b, err := json.Marshal(k.meta)
	if err == nil {
		err = k.write(sumFile, []byte(sum))
	}
	if err == nil {
		err = k.write(metaFile, b)
	}
	if err != nil {
		return err
	}
	return durable.SyncDir(k.store.fs, k.dir)
}

func (k *snapshotSink) write(name string, content []byte) error {
	f, err := k.store.fs.Create(k.store.fs.PathJoin(k.dir, name), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if _, err = f.Write(content); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

var errCancelled = errors.New("the snapshot was given up")

// Cancel implements raft.SnapshotSink.
func (k *snapshotSink) Cancel() error {
	if k.ended {
		return nil
	}
	k.ended = true
	_ = k.finish(errCancelled) // the snapshot is dropped, so its errors do not matter
	if err := k.store.fs.RemoveAll(k.dir); err != nil {
		return fmt.Errorf("snapshot %s: %w", k.meta.ID, err)
	}
	return nil
}
