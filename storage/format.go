package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/bits"
	"slices"
	"strconv"
)

// The FORMAT file contains the version of the data directory's layout. It is the first file that a
// program reads, so an older program never touches a layout that it does not know. It is also the
// last file written when a directory is created. So if the FORMAT file exists, there must be a
// database. If the database is missing, creating an empty one would hide the loss.
//
// The digits of versions have an odd number of set bits in ASCII: 1, 2, 4, 7 and 8. So a flipped
// bit never turns one version into another. The version after 2 is 4.
const (
	formatFile    = "FORMAT"
	formatPrefix  = "vectord data format "
	formatVersion = 2
	formatOldest  = 2  // the oldest version that this program reads
	formatMaxSize = 64 // bytes
)

// readFormat returns an error if this program cannot read the directory. It reports false if the
// directory is new.
func (s *Store) readFormat() (exists bool, err error) {
	f, err := s.fs.Open(s.path(formatFile))
	switch {
	case errors.Is(err, fs.ErrNotExist) && s.readOnly:
		return false, fmt.Errorf("data directory %q holds no vectord data: it has no %s file", s.dir, formatFile)
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("read format of data directory %q: %w", s.dir, err)
	}
	text, err := io.ReadAll(io.LimitReader(f, formatMaxSize+1))
	if err = errors.Join(err, f.Close()); err != nil {
		return false, fmt.Errorf("read format of data directory %q: %w", s.dir, err)
	}
	version, err := parseFormat(text)
	if err != nil {
		return false, fmt.Errorf("data directory %q: %w: %w", s.dir, ErrDamaged, err)
	}
	if version < formatOldest {
		return false, fmt.Errorf("data directory %q has format %d, of a vectord before its first release; this one reads formats from %d to %d",
			s.dir, version, formatOldest, formatVersion)
	}
	if version > formatVersion {
		return false, fmt.Errorf("data directory %q has format %d, written by a newer vectord; this one reads formats up to %d",
			s.dir, version, formatVersion)
	}
	return true, nil
}

// writeFormat completes the creation of a directory. An interrupted creation may have left a
// database, which is then empty. If the database has data, the FORMAT file was lost. Then
// writeFormat returns an error, because guessing the version could destroy the data.
func (s *Store) writeFormat() error {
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
	err = s.writeFile(s.dir, formatFile, func(w io.Writer) error {
		_, err := fmt.Fprintf(w, "%s%d\n", formatPrefix, formatVersion)
		return err
	})
	if err != nil {
		return fmt.Errorf("initialise data directory %q: %w", s.dir, err)
	}
	return nil
}

// parseFormat reads the version from the contents of a FORMAT file. If only one bit is wrong, the
// error tells the operator how to repair the file.
func parseFormat(text []byte) (version uint64, err error) {
	digits, ok := bytes.CutPrefix(text, []byte(formatPrefix))
	if ok {
		digits, ok = bytes.CutSuffix(digits, []byte("\n"))
	}
	if ok {
		version, err = strconv.ParseUint(string(digits), 10, 32)
		ok = !slices.ContainsFunc(digits, func(digit byte) bool { return bits.OnesCount8(digit)%2 == 0 })
	}
	if current := fmt.Sprintf("%s%d\n", formatPrefix, formatVersion); flippedBits(text, current) == 1 {
		return 0, fmt.Errorf("%s file %w: one bit is flipped; write %q into it, and have vectord check look at the rest",
			formatFile, ErrDamaged, current)
	}
	if !ok || err != nil || version == 0 {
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
