package durable

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Damage describes a log or manifest that has lost data which was durable, or a damaged table.
type Damage struct {
	Path     string
	Missing  bool   // the file does not exist
	Position int64  // position of the first byte that cannot be read
	Synced   int64  // the file was synced at least up to here
	Behind   int    // number of readable records after Position
	Table    string // for a table: a description of the damage
	// Rows is set if rows of a table are damaged. Older versions of these rows, from other tables,
	// may still be readable.
	Rows *KeyRange
}

// KeyRange contains all keys from First to Last. An end that is nil is unknown.
type KeyRange struct{ First, Last []byte }

// Error implements error.
func (d *Damage) Error() string {
	switch {
	case d.Table != "":
		return d.Table
	case d.Missing && d.Synced == 0:
		return fmt.Sprintf("%s is missing, and with it everything that it kept track of", d.Path)
	case d.Missing:
		return fmt.Sprintf("log %s is missing, and with it %d bytes of acknowledged writes", d.Path, d.Synced)
	}
	return fmt.Sprintf("log %s is damaged at byte %d: it was on the disk up to byte %d at least, so acknowledged writes are lost; %d records behind the damage can still be read",
		d.Path, d.Position, d.Synced, d.Behind)
}

// manifestMarker is the prefix of the file name that tells Pebble which manifest is current.
const manifestMarker = "marker.manifest"

// ofManifest reports whether the manifest is damaged, or the marker file that names it is missing.
func (d *Damage) ofManifest() bool {
	name := filepath.Base(d.Path)
	log, ok := logOf(name)
	return ok && log&manifestBit != 0 || name == manifestMarker
}

// Check looks for damage in a database folder. It checks the manifest, and the logs that the next
// start will replay. The database must not be open. A folder without a database has no damage.
func Check(fsys vfs.FS, dir string) ([]*Damage, error) {
	return (&checker{fs: fsys, dir: dir}).check()
}

func (c *checker) check() ([]*Damage, error) {
	fsys, dir := c.fs, c.dir
	_, marks, err := readMarks(fsys, dir)
	if err != nil {
		return nil, err
	}
	c.marks = marks
	names, err := fsys.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	database, err := pebble.Peek(dir, fsys)
	if err != nil {
		return nil, err
	}
	if !database.Exists {
		// Pebble creates the first log only after the manifest's marker file is durable. So if the
		// marks say that a log was synced, the marker file existed and is now missing.
		if slices.ContainsFunc(marks, func(m mark) bool { return m.log&manifestBit == 0 }) {
			return []*Damage{{Path: fsys.PathJoin(dir, manifestMarker), Missing: true}}, nil
		}
		return nil, nil
	}
	if c.damages, err = condemned(fsys, dir); err != nil {
		return nil, err
	}
	manifest, ok := logOf(fsys.PathBase(database.ManifestFilename))
	if !ok {
		return nil, fmt.Errorf("%q is no name of a manifest", database.ManifestFilename)
	}
	tables := len(c.damages)
	c.oldest, err = c.manifest(manifest)
	if err != nil || len(c.damages) > tables {
		return c.damages, err
	}
	return c.damages, c.logs(names, c.oldest)
}

type checker struct {
	fs      vfs.FS
	dir     string
	marks   []mark
	damages []*Damage

	oldest      uint64 // number of the oldest log that the next start will replay
	replayBytes uint64 // size of the records in that log and the newer ones
}

func (c *checker) synced(log uint64) int64 {
	if at, ok := slices.BinarySearchFunc(c.marks, log, compareLog); ok {
		return c.marks[at].position
	}
	return 0
}

// logs checks the log with the number oldest and all newer logs. All data of older logs is already
// in tables.
func (c *checker) logs(names []string, oldest uint64) error {
	var logs []uint64
	for _, name := range names {
		if log, ok := logOf(name); ok && log&manifestBit == 0 && log >= oldest {
			logs = append(logs, log)
		}
	}
	slices.Sort(logs)
	for _, m := range c.marks {
		if _, there := slices.BinarySearch(logs, m.log); m.log&manifestBit == 0 && m.log >= oldest && !there {
			c.damages = append(c.damages, &Damage{Path: c.fs.PathJoin(c.dir, nameOf(m.log)), Missing: true, Synced: m.position})
		}
	}
	for i, log := range logs {
		if err := c.log(log, i < len(logs)-1); err != nil {
			return err
		}
	}
	return nil
}

// log checks one log. hasNext says whether a newer log exists. If so, Pebble has closed this log
// and has synced all of it.
func (c *checker) log(log uint64, hasNext bool) (err error) {
	path := c.fs.PathJoin(c.dir, nameOf(log))
	f, err := c.fs.Open(path, vfs.SequentialReadsOption)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	r := reader{r: f, number: uint32(log)}
	for ok := true; ok; {
		if _, ok, err = r.next(); err != nil {
			return err
		}
	}
	d := &Damage{Path: path, Position: r.position(), Synced: c.synced(log)}
	c.replayBytes += uint64(d.Position)
	if hasNext && !r.closed && !r.ended {
		d.Synced = max(d.Synced, d.Position+headerNumbered)
	}
	// Each record contains the position up to which the log was synced when the record was written.
	// After a power cut, a record may be on the disk although an earlier one is missing. But the
	// log must be complete up to the position that the record contains.
	for !r.closed && !r.ended {
		more, err := r.skip()
		if err != nil {
			return err
		}
		if !more {
			break
		}
		for {
			next, ok, err := r.next()
			if err != nil {
				return err
			}
			if !ok {
				break
			}
			d.Synced = max(d.Synced, next.synced)
			if next.last {
				d.Behind++
			}
		}
	}
	if d.Position < d.Synced {
		c.damages = append(c.damages, d)
	}
	return nil
}

// manifest checks a manifest. It returns the number of the oldest log that is still needed.
func (c *checker) manifest(manifest uint64) (oldest uint64, err error) {
	path := c.fs.PathJoin(c.dir, nameOf(manifest))
	f, err := c.fs.Open(path, vfs.SequentialReadsOption)
	if errors.Is(err, fs.ErrNotExist) {
		c.damages = append(c.damages, &Damage{Path: path, Missing: true})
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	r := reader{r: f, manifest: true}
	var edit []byte // the beginning of the current record
	for {
		next, ok, err := r.next()
		if err != nil {
			return 0, err
		}
		if !ok {
			break
		}
		if next.first {
			edit = edit[:0]
		}
		edit = append(edit, next.payload[:min(len(next.payload), editStart)]...)
		if next.last {
			if log := oldestLog(edit); log != 0 {
				oldest = log
			}
		}
	}
	if d := (&Damage{Path: path, Position: r.position(), Synced: c.synced(manifest)}); d.Position < d.Synced {
		c.damages = append(c.damages, d)
	}
	return oldest, nil
}

// A record of a manifest is an edit. It begins with two optional fields, each a tag and a value:
// the name of the comparator, and the number of the oldest log that is still needed.
const (
	editStart     = 256 // long enough to contain both fields
	tagComparator = 1
	tagOldestLog  = 2
)

// oldestLog returns the number of the oldest log that is needed after an edit, or 0 if the edit
// does not change it.
func oldestLog(edit []byte) uint64 {
	field := func() uint64 {
		v, n := binary.Uvarint(edit)
		edit = edit[max(n, 0):]
		return v
	}
	tag := field()
	if tag == tagComparator {
		edit = edit[min(field(), uint64(len(edit))):]
		tag = field()
	}
	if tag != tagOldestLog {
		return 0
	}
	return field()
}
