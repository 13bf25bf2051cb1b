package storagetest

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/storage"
)

// SmallDisk returns an in-memory file system that reports the given capacity, and the size of its
// files as used. Writes do not fail when it is full.
func SmallDisk(capacity uint64) storage.FS { return &smallDisk{vfs.NewMem(), capacity} }

type smallDisk struct {
	storage.FS
	capacity uint64
}

// GetDiskUsage implements vfs.FS.
func (d *smallDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	used := min(uint64(Size(d.FS, "/")), d.capacity)
	return vfs.DiskUsage{AvailBytes: d.capacity - used, TotalBytes: d.capacity, UsedBytes: used}, nil
}

// Size returns the size of all files in a folder and below it. If fsys is nil, the folder is in the
// operating system's file system. A file counts once for each link.
func Size(fsys storage.FS, dir string) (bytes int64) {
	walk(orDefault(fsys), dir, func(_ string, size int64) { bytes += size })
	return bytes
}

func orDefault(fsys storage.FS) storage.FS {
	if fsys == nil {
		return vfs.Default
	}
	return fsys
}

// walk calls fn for each file. It skips files that are removed meanwhile.
func walk(fsys storage.FS, path string, fn func(path string, size int64)) {
	info, err := fsys.Stat(path)
	if err != nil {
		return
	}
	if !info.IsDir() {
		fn(path, info.Size())
		return
	}
	names, _ := fsys.List(path)
	for _, name := range names {
		walk(fsys, fsys.PathJoin(path, name), fn)
	}
}

// Search returns the paths of the files in a folder and below it that contain a text. It also
// searches the decompressed keys and values of tables, including old versions and tombstones. The
// parameter fsys is the same as for Size.
func Search(fsys storage.FS, dir, text string) (paths []string, err error) {
	fsys = orDefault(fsys)
	walk(fsys, dir, func(path string, _ int64) {
		content, readErr := readAll(fsys, path)
		if strings.Contains(string(content), text) || strings.HasSuffix(path, ".sst") && tableContains(content, text) {
			paths = append(paths, path)
		}
		if !errors.Is(readErr, fs.ErrNotExist) {
			err = errors.Join(err, readErr)
		}
	})
	return paths, err
}

func readAll(fsys storage.FS, path string) ([]byte, error) {
	f, err := fsys.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	return io.ReadAll(f)
}

// tableContains returns false for a table that is still being written.
func tableContains(table []byte, text string) (found bool) {
	o := &pebble.Options{}
	o.EnsureDefaults()
	readable, err := sstable.NewSimpleReadable(vfs.NewMemFile(table))
	if err != nil {
		return false
	}
	r, err := sstable.NewReader(context.Background(), readable, o.MakeReaderOptions())
	if err != nil {
		return false
	}
	defer func() { _ = r.Close() }()
	it, err := r.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles)
	if err != nil {
		return false
	}
	defer func() { _ = it.Close() }()
	for kv := it.First(); kv != nil && !found; kv = it.Next() {
		value, _, _ := kv.Value(nil)
		found = strings.Contains(string(kv.K.UserKey), text) || strings.Contains(string(value), text)
	}
	return found
}
