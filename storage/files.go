package storage

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/internal/durable"
)

// Derived files, such as checkpoints of indexes, are in the index folder of the data directory.
// Their names match ^[a-z0-9][a-z0-9._-]{0,63}$. So no name leads out of the folder or collides
// with a temporary file.
const (
	fileNameMax   = 64
	tempPrefix    = "~"
	fileBuffer    = 256 << 10
	fileSyncBytes = 1 << 20 // sync after so many bytes, because a large fsync would delay the fsyncs of the log
)

// WriteFile replaces the file called name by the data that the function write produces. When
// WriteFile returns, the new file is durable. After a power cut at any moment, the file is either
// the old or the new one, never a mixture. If that function fails, the old file remains. Different
// files may be written at the same time. If two calls write the same file, the one that finishes
// last wins.
func (s *Store) WriteFile(name string, write func(io.Writer) error) error {
	if err := s.users.enter(); err != nil {
		return err
	}
	defer s.users.leave()
	if err := s.checkFile(name); err != nil {
		return err
	}
	if err := s.writeFile(s.path(indexDir), name, write); err != nil {
		return fmt.Errorf("write file %q: %w", name, err)
	}
	return nil
}

// OpenFile opens the file called name for reading, and returns its size in bytes. If the file does
// not exist, the error wraps fs.ErrNotExist. Later calls of WriteFile and RemoveFile do not affect
// an open file.
func (s *Store) OpenFile(name string) (io.ReadCloser, int64, error) {
	if err := s.users.enter(); err != nil {
		return nil, 0, err
	}
	defer s.users.leave()
	if err := checkFileName(name); err != nil {
		return nil, 0, err
	}
	f, err := s.fs.Open(s.path(indexDir, name), vfs.SequentialReadsOption)
	if err != nil {
		return nil, 0, fmt.Errorf("open file %q: %w", name, err)
	}
	info, err := f.Stat()
	if err != nil {
		return nil, 0, errors.Join(fmt.Errorf("open file %q: %w", name, err), f.Close())
	}
	return f, info.Size(), nil
}

// PeekFile returns a derived file of a data directory that is not open.
func PeekFile(fsys FS, dir, name string) ([]byte, error) {
	fsys = orDefault(fsys)
	return durable.ReadFile(fsys, fsys.PathJoin(dir, indexDir, name))
}

// RemoveFile removes the file called name. It returns no error if the file does not exist.
func (s *Store) RemoveFile(name string) error {
	if err := s.users.enter(); err != nil {
		return err
	}
	defer s.users.leave()
	if err := s.checkFile(name); err != nil {
		return err
	}
	err := s.fs.Remove(s.path(indexDir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = durable.SyncDir(s.fs, s.path(indexDir))
	}
	if err != nil {
		return fmt.Errorf("remove file %q: %w", name, err)
	}
	return nil
}

// ListFiles returns the names of all derived files, sorted.
func (s *Store) ListFiles() ([]string, error) {
	if err := s.users.enter(); err != nil {
		return nil, err
	}
	defer s.users.leave()
	names, err := s.fs.List(s.path(indexDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // opened read-only, and no store has created the folder yet
	}
	if err != nil {
		return nil, fmt.Errorf("list files: %w", err)
	}
	names = slices.DeleteFunc(names, func(name string) bool { return checkFileName(name) != nil })
	slices.Sort(names)
	return names, nil
}

// checkFile returns an error if name is invalid or the store is read-only.
func (s *Store) checkFile(name string) error {
	if s.readOnly {
		return fmt.Errorf("file %q: the data directory is open for reading only", name)
	}
	if err := s.failure(); err != nil { // the file could be ahead of the rows on the disk
		return fmt.Errorf("file %q: %w", name, err)
	}
	return checkFileName(name)
}

func checkFileName(name string) error {
	valid := name != "" && len(name) <= fileNameMax && !strings.ContainsRune("._-", rune(name[0]))
	for _, c := range name {
		valid = valid && (c >= 'a' && c <= 'z' || c >= '0' && c <= '9' || strings.ContainsRune("._-", c))
	}
	if !valid {
		return fmt.Errorf("file name %q: must be 1 to %d of a-z, 0-9, '.', '_', '-', the first a letter or digit",
			name, fileNameMax)
	}
	return nil
}

// prepareFiles creates the index folder and removes temporary files of interrupted writes.
func (s *Store) prepareFiles() error {
	dir := s.path(indexDir)
	if err := durable.MakeDir(s.fs, dir); err != nil {
		return fmt.Errorf("create folder %q: %w", dir, err)
	}
	for _, dir := range []string{s.dir, dir} {
		names, err := s.fs.List(dir)
		if err != nil {
			return fmt.Errorf("list folder %q: %w", dir, err)
		}
		for _, name := range names {
			if !strings.HasPrefix(name, tempPrefix) {
				continue
			}
			if err := s.fs.Remove(s.fs.PathJoin(dir, name)); err != nil {
				return fmt.Errorf("remove temporary file %q: %w", name, err)
			}
		}
	}
	return nil
}

// writeFile replaces dir/name atomically. It leaves the last bytes of the disk to the logs, and
// syncs in small steps.
func (s *Store) writeFile(dir, name string, write func(io.Writer) error) error {
	temp := s.fs.PathJoin(dir, fmt.Sprintf("%s%d-%s", tempPrefix, s.tempFiles.Add(1), name))
	err := durable.ReplaceFile(s.fs, s.fs.PathJoin(dir, name), temp, func(f durable.File) error {
		f = vfs.NewSyncingFile(s.db.Sparing(f), vfs.SyncingFileOptions{BytesPerSync: fileSyncBytes})
		buffer := bufio.NewWriterSize(f, fileBuffer)
		if err := write(buffer); err != nil {
			return err
		}
		return buffer.Flush()
	})
	if err != nil {
		return err
	}
	return s.failure()
}
