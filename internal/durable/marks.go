package durable

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/wal"
)

// marksFile is a file in the folder of the database. It has two pages, which are written
// alternately. So if a power cut interrupts a write, the other page is still valid. If both pages
// have a valid checksum, the page with the higher sequence number counts. These are the fields of a
// page and their sizes in bytes; numbers are little-endian:
//
//	"vdsynced" · sequence 8 · number of marks 4 · marks · CRC-32C of all these, 4
//
// A mark contains the number of a log (8 bytes) and a position in it (8 bytes). For a manifest, the
// highest bit of the number is set.
const (
	marksFile  = "SYNCED"
	marksMagic = "vdsynced"
	marksMax   = 30
	pageStride = 4 << 10 // bytes from one page to the next
	pageUsed   = 512
	pageHeader = len(marksMagic) + 8 + 4
	markSize   = 8 + 8

	manifestBit    = 1 << 63
	manifestPrefix = "MANIFEST-"
)

// mark records that a log was synced up to a position.
type mark struct {
	log      uint64
	position int64
}

// logOf returns the number in the file name of a log or manifest. For a manifest, it also sets
// manifestBit. ok is false for other files.
func logOf(name string) (log uint64, ok bool) {
	if digits, found := strings.CutPrefix(name, manifestPrefix); found {
		_, err := fmt.Sscanf(digits, "%d", &log)
		return log | manifestBit, err == nil
	}
	number, _, ok := wal.ParseLogFilename(name)
	return uint64(number), ok
}

func nameOf(log uint64) string {
	if log&manifestBit != 0 {
		return fmt.Sprintf("%s%06d", manifestPrefix, log&^manifestBit)
	}
	return fmt.Sprintf("%06d.log", log)
}

func appendMarks(dst []byte, sequence uint64, marks []mark) []byte {
	begin := len(dst)
	dst = append(dst, marksMagic...)
	dst = binary.LittleEndian.AppendUint64(dst, sequence)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(marks)))
	for _, m := range marks {
		dst = binary.LittleEndian.AppendUint64(dst, m.log)
		dst = binary.LittleEndian.AppendUint64(dst, uint64(m.position))
	}
	return binary.LittleEndian.AppendUint32(dst, crc32.Checksum(dst[begin:], castagnoli))
}

// decodeMarks returns the contents of a page. It returns false if the page was never written or is
// damaged.
func decodeMarks(page []byte) (sequence uint64, marks []mark, ok bool) {
	if len(page) < pageHeader || string(page[:len(marksMagic)]) != marksMagic {
		return 0, nil, false
	}
	count := binary.LittleEndian.Uint32(page[pageHeader-4:])
	end := pageHeader + int(min(count, marksMax))*markSize
	if count > marksMax || end+crc32.Size > len(page) || binary.LittleEndian.Uint32(page[end:]) != crc32.Checksum(page[:end], castagnoli) {
		return 0, nil, false
	}
	for b := page[pageHeader:end]; len(b) > 0; b = b[markSize:] {
		marks = append(marks, mark{binary.LittleEndian.Uint64(b), int64(binary.LittleEndian.Uint64(b[8:]))})
	}
	return binary.LittleEndian.Uint64(page[len(marksMagic):]), marks, true
}

// readMarks returns the newest marks of a database. There are none if marksFile does not exist.
func readMarks(fsys vfs.FS, dir string) (sequence uint64, marks []mark, err error) {
	f, err := fsys.Open(fsys.PathJoin(dir, marksFile))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil, nil
	}
	if err != nil {
		return 0, nil, err
	}
	content, err := io.ReadAll(io.LimitReader(f, pageStride+pageUsed))
	if err = errors.Join(err, f.Close()); err != nil {
		return 0, nil, err
	}
	for from := 0; from < len(content); from += pageStride {
		if s, m, ok := decodeMarks(content[from:min(len(content), from+pageUsed)]); ok && s >= sequence {
			sequence, marks = s, m
		}
	}
	return sequence, marks, nil
}

// marker is a file system that records how far the logs and manifests of the database in dir are
// synced. It writes the marks after each sync, but does not sync marksFile. If the process is
// killed, the kernel still writes the file. After a power cut, the disk has the latest marks or
// older ones, which are also true but cover less.
type marker struct {
	vfs.FS
	dir string

	unmeasured atomic.Int64 // bytes written to sparing files since the disk was last measured

	recycling sync.Mutex // guards the next field, and is held while a log is recycled
	stopped   int        // callers of stopRecycling that have not resumed it

	mu       sync.Mutex // guards the fields below
	file     vfs.File
	sequence uint64
	marks    []mark // sorted by log
	buffer   []byte
}

func openMarker(fsys vfs.FS, dir string) (*marker, error) {
	sequence, marks, err := readMarks(fsys, dir)
	if err != nil {
		return nil, err
	}
	// Keep the marks of logs, because Pebble needs the logs until it removes them. Drop the marks
	// of manifests, because Pebble starts a new manifest when it opens a database.
	marks = slices.DeleteFunc(marks, func(m mark) bool { return m.log&manifestBit != 0 })
	f, err := fsys.OpenReadWrite(fsys.PathJoin(dir, marksFile), vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	return &marker{FS: fsys, dir: dir, file: f, sequence: sequence, marks: marks}, nil
}

func (m *marker) close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return errors.Join(m.file.Sync(), m.file.Close())
}

// note records that a log is synced up to position.
func (m *marker) note(log uint64, position int64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	at, found := slices.BinarySearchFunc(m.marks, log, compareLog)
	switch {
	case !found && len(m.marks) == marksMax:
		return nil // not expected: Pebble keeps far fewer logs
	case !found:
		m.marks = slices.Insert(m.marks, at, mark{log, position})
	case m.marks[at].position >= position:
		return nil
	default:
		m.marks[at].position = position
	}
	m.sequence++
	m.buffer = appendMarks(m.buffer[:0], m.sequence, m.marks)
	_, err := m.file.WriteAt(m.buffer, int64(m.sequence%2)*pageStride)
	return err
}

// drop removes the mark of a log that is about to be removed or overwritten. It need not update
// marksFile, because Pebble's manifest already says that the log is not needed.
func (m *marker) drop(log uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if at, found := slices.BinarySearchFunc(m.marks, log, compareLog); found {
		m.marks = slices.Delete(m.marks, at, at+1)
	}
}

func compareLog(m mark, log uint64) int {
	switch {
	case m.log < log:
		return -1
	case m.log > log:
		return 1
	}
	return 0
}

// of returns the number of the log or manifest at a path. ok is false if the path is not one of
// this database.
func (m *marker) of(path string) (log uint64, ok bool) {
	if m.PathDir(path) != m.PathDir(m.PathJoin(m.dir, marksFile)) {
		return 0, false
	}
	return logOf(m.PathBase(path))
}

func (m *marker) watch(f vfs.File, path string, err error) (vfs.File, error) {
	if log, ok := m.of(path); ok && err == nil {
		return &markedFile{File: f, marker: m, log: log}, nil
	}
	return f, err
}

// Create implements vfs.FS.
func (m *marker) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := m.FS.Create(name, category)
	switch {
	case err == nil && category == "pebble-memtable-flush":
		return &sparingFile{f, m, flushFloor}, nil
	case err == nil && category == "pebble-compaction":
		return &sparingFile{f, m, compactionFloor}, nil
	}
	return m.watch(f, name, err)
}

// stopRecycling makes new logs begin empty, until the function resume is called.
func (m *marker) stopRecycling() (resume func()) {
	add := func(n int) {
		m.recycling.Lock()
		defer m.recycling.Unlock()
		m.stopped += n
	}
	add(1)
	return func() { add(-1) }
}

// ReuseForWrite implements vfs.FS.
func (m *marker) ReuseForWrite(oldName, newName string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if log, ok := m.of(oldName); ok {
		m.drop(log)
	}
	m.recycling.Lock()
	defer m.recycling.Unlock()
	if m.stopped > 0 {
		if err := m.FS.Remove(oldName); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		return m.Create(newName, category)
	}
	f, err := m.FS.ReuseForWrite(oldName, newName, category)
	if errors.Is(err, fs.ErrNotExist) { // DropLogs has removed the old log
		return m.Create(newName, category)
	}
	return m.watch(f, newName, err)
}

// Remove implements vfs.FS.
func (m *marker) Remove(name string) error {
	if log, ok := m.of(name); ok {
		m.drop(log)
	}
	return m.FS.Remove(name)
}

// Unwrap implements vfs.FS.
func (m *marker) Unwrap() vfs.FS { return m.FS }

// markedFile is a log or manifest that is being written from its beginning. Only one goroutine at a
// time may write it.
type markedFile struct {
	vfs.File
	marker    *marker
	log       uint64
	written   int64
	allocated int64 // disk blocks are reserved up to here
}

// A log syncs faster if its disk blocks are reserved in advance. Pebble would reserve 70 MB, as
// much as a memtable, even for a log that stays empty. Instead, Write reserves as many additional
// bytes as the log already has, within these limits.
const (
	allocateMin = 256 << 10
	allocateMax = 8 << 20
)

// Preallocate implements vfs.File. It does nothing, because Write reserves the blocks.
func (f *markedFile) Preallocate(int64, int64) error { return nil }

// Write implements vfs.File.
func (f *markedFile) Write(b []byte) (int, error) {
	if end := f.written + int64(len(b)); f.log&manifestBit == 0 && end > f.allocated {
		more := end - f.allocated + min(max(f.written, allocateMin), allocateMax)
		_ = f.File.Preallocate(f.allocated, more) // if it fails, the write is just slower, or fails too
		f.allocated += more
	}
	n, err := f.File.Write(b)
	f.written += int64(n)
	return n, err
}

// Sync implements vfs.File.
func (f *markedFile) Sync() error { return f.note(f.File.Sync()) }

// SyncData implements vfs.File.
func (f *markedFile) SyncData() error { return f.note(f.File.SyncData()) }

func (f *markedFile) note(err error) error {
	if err != nil || f.written == 0 {
		return err
	}
	return f.marker.note(f.log, f.written)
}
