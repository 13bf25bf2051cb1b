package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math/bits"
	"slices"
	"strconv"

	"github.com/vectord/vectord/internal/logversion"
)

// The FORMAT file contains the version of the data directory's layout. It is the first file that a
// program reads, so no program touches a layout that it does not know. It is also the last file
// written when a directory is created. So if the FORMAT file exists, there must be a database. If
// the database is missing, creating an empty one would hide the loss.
//
// The digits of versions have an odd number of set bits in ASCII: 1, 2, 4, 7 and 8. So a flipped
// bit never turns one version into another. The version after 4 is 7.
const (
	formatFile    = "FORMAT"
	formatPrefix  = "vectord data format "
	formatVersion = 4
	// formatOldest has the same layout as formatVersion. The release candidate wrote it, and so did
	// builds whose rows this program cannot read. Only the rows tell them apart, see Inspect.
	formatOldest = 2
	// formatRollback stands in the file during Rollback. No program has this format, so earlier ones
	// refuse the directory too.
	formatRollback = 8888
	formatMaxSize  = 64 // bytes
)

// inspectBytes is the size of the cache, and of a memtable, with which Inspect reads.
const inspectBytes = 8 << 20

// Inspect returns an error if the data in a directory are too old for this program. If the format
// leaves that open, the function check decides by the rows. Call Inspect before Open, which raises
// the format, so that later starts skip the check.
//
// Inspect changes no file, and does not even create or take a lock. It accepts a directory that is
// missing, damaged or of a newer format, because Open and Verify report that.
func Inspect(fsys FS, dir string, check func(Reader) error) error {
	fsys = orDefault(fsys)
	version, err := readFormatFile(fsys, fsys.PathJoin(dir, formatFile))
	if version == formatRollback {
		return errRollback(dir)
	}
	if err != nil || version > formatOldest {
		return nil
	}
	return Peek(fsys, dir, check)
}

// Peek passes the rows of a directory to the function read. Like Inspect, it changes no file and
// takes no lock. It does not call the function if the directory is new or damaged.
func Peek(fsys FS, dir string, read func(Reader) error) error {
	fsys = orDefault(fsys)
	if _, err := fsys.Stat(fsys.PathJoin(dir, formatFile)); err != nil {
		return nil // Open creates the file, or reports the error
	}

	store, err := Open(Options{Dir: dir, FS: withoutLocks{fsys}, ReadOnly: true,
		CacheBytes: inspectBytes, MemTableBytes: inspectBytes, Logger: slog.New(slog.DiscardHandler)})
	if IsDamage(err) {
		return nil
	}
	if err != nil {
		return err
	}

	if err := read(store.Reader); err != nil && !IsDamage(err) {
		return errors.Join(fmt.Errorf("data directory %q: %w", dir, err), store.Close())
	}
	return store.Close()
}

// withoutLocks is a file system that only pretends to lock, because a lock creates or truncates its
// file.
type withoutLocks struct{ FS }

// Lock implements vfs.FS.
func (withoutLocks) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

// readFormat returns the format of the directory, or 0 if the directory is new. It returns an error
// if this program cannot read the format.
func (s *Store) readFormat() (version uint64, err error) {
	version, err = readFormatFile(s.fs, s.path(formatFile))
	switch {
	case errors.Is(err, fs.ErrNotExist) && s.readOnly:
		return 0, fmt.Errorf("data directory %q holds no vectord data: it has no %s file", s.dir, formatFile)
	case errors.Is(err, fs.ErrNotExist):
		return 0, nil
	case errors.Is(err, ErrDamaged):
		return 0, fmt.Errorf("data directory %q: %w: %w", s.dir, ErrDamaged, err)
	case err != nil:
		return 0, fmt.Errorf("read format of data directory %q: %w", s.dir, err)
	case version < formatOldest:
		return 0, fmt.Errorf("data directory %q: %w", s.dir, logversion.TooOld("format %d", version))
	case version == formatRollback:
		return 0, errRollback(s.dir)
	case version > formatVersion:
		return 0, fmt.Errorf("data directory %q has format %d, written by a newer vectord; this one reads formats up to %d",
			s.dir, version, formatVersion)
	}
	return version, nil
}

func readFormatFile(fsys FS, path string) (version uint64, err error) {
	f, err := fsys.Open(path)
	if err != nil {
		return 0, err
	}

	text, err := io.ReadAll(io.LimitReader(f, formatMaxSize+1))
	if err = errors.Join(err, f.Close()); err != nil {
		return 0, err
	}
	return parseFormat(text)
}

// writeFormat gives the directory the current format. found is the result of readFormat.
func (s *Store) writeFormat(found uint64) error {
	if found == formatVersion {
		return nil
	}
	if found == 0 {
		if err := s.requireEmpty(); err != nil {
			return err
		}
	}

	err := s.writeFile(s.dir, formatFile, func(w io.Writer) error {
		_, err := io.WriteString(w, formatText(formatVersion))
		return err
	})
	if err != nil {
		return fmt.Errorf("initialise data directory %q: %w", s.dir, err)
	}
	return nil
}

// requireEmpty checks a directory without a FORMAT file. An interrupted creation may have left a
// database, which is then empty. If the database has data, the FORMAT file was lost, and guessing
// the version could destroy the data.
func (s *Store) requireEmpty() error {
	it, err := s.db.NewIter(nil)
	if err != nil {
		return fmt.Errorf("initialise data directory %q: %w", s.dir, err)
	}
	empty := !it.First()
	if err := it.Close(); err != nil {
		return fmt.Errorf("initialise data directory %q: %w", s.dir, err)
	}

	if !empty {
		return fmt.Errorf("data directory %q is %w: it holds a database but no %s file", s.dir, ErrDamaged, formatFile)
	}
	return nil
}

func formatText(version int) string { return fmt.Sprintf("%s%d\n", formatPrefix, version) }

// parseFormat reads the version from the contents of a FORMAT file. If only one bit is wrong, the
// error tells the operator how to repair the file.
func parseFormat(text []byte) (version uint64, err error) {
	// A text can be one bit away from both formats. The oldest is the safe guess, because Inspect
	// then reads the rows.
	for _, known := range []string{formatText(formatOldest), formatText(formatVersion)} {
		if flippedBits(text, known) == 1 {
			return 0, fmt.Errorf("%s file %w: one bit is flipped; write %q into it, and have vectord check look at the rest",
				formatFile, ErrDamaged, known)
		}
	}

	digits, hasPrefix := bytes.CutPrefix(text, []byte(formatPrefix))
	digits, hasLineFeed := bytes.CutSuffix(digits, []byte("\n"))
	version, err = strconv.ParseUint(string(digits), 10, 32)
	hasEvenBits := func(digit byte) bool { return bits.OnesCount8(digit)%2 == 0 }
	if !hasPrefix || !hasLineFeed || err != nil || slices.ContainsFunc(digits, hasEvenBits) {
		return 0, fmt.Errorf("%s file %w: expected %q and a number, found %q", formatFile, ErrDamaged, formatPrefix, text)
	}
	return version, nil
}

// flippedBits returns how many bits differ between two texts of the same length, or -1 if the
// lengths differ.
func flippedBits(text []byte, from string) int {
	if len(text) != len(from) {
		return -1
	}
	n := 0
	for i, b := range text {
		n += bits.OnesCount8(b ^ from[i])
	}
	return n
}
