package snapshot

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"net/url"
	"os"
	stdpath "path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/storage"
)

const (
	filesMax    = 1000         // per collection, and for the node
	namesRead   = 4 * filesMax // at most so many names are read from a folder
	dirMode     = 0o700        // same as the data directory
	fileMode    = 0o600
	bufferBytes = 256 << 10
	// DiskReserve is how many bytes snapshots leave free on their disk, so that the log can continue.
	DiskReserve    = 256 << 20
	diskCheckBytes = 32 << 20     // check the free space each time this much was written
	temporary      = "~"          // prefix of unfinished files, which a start removes
	receivedName   = "~received-" // prefix of snapshots that were received to be recovered
	scratchName    = "~scratch-"  // prefix of folders for the temporary data of recoveries
	// checksumSuffix ends the name of the file with a snapshot's checksum, in the format of sha256sum.
	checksumSuffix  = ".sha256"
	checksumLineMax = 1024 // maximum size of that file
	ownerNameMax    = 150  // bytes of a folder's name, before the hash that distinguishes long names
)

// Dir is the path of the snapshot directory. It contains the snapshots of the node, and a folder
// for the snapshots of each collection. All names are resolved by an os.Root, so neither names nor
// links can lead out of it. The first snapshot creates the directory. If the path is empty, the
// server keeps no snapshots.
type Dir string

// root opens the directory. If the directory does not exist and create is true, root creates it. If
// create is false, root returns an fs.ErrNotExist.
func (d Dir) root(create bool) (*os.Root, error) {
	if d == "" {
		return nil, api.Errorf(api.KindUnsupported, "this server has no directory of snapshots")
	}
	if create {
		if err := os.MkdirAll(string(d), dirMode); err != nil {
			return nil, fmt.Errorf("create directory of snapshots: %w", err)
		}
	}
	root, err := os.OpenRoot(string(d))
	if err != nil {
		return nil, fmt.Errorf("open directory of snapshots: %w", err)
	}
	return root, nil
}

// ownerFolder returns the folder for a collection's snapshots, and "." for the node's. Different
// collections always have different folders.
func ownerFolder(collection string) string {
	if collection == "" {
		return "."
	}
	var b strings.Builder
	for i := range len(collection) {
		c := collection[i]
		if c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '_' || c == '-' || c == '.' && i > 0 {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	name := b.String()
	if len(name) > ownerNameMax {
		sum := sha256.Sum256([]byte(collection))
		name = name[:ownerNameMax] + "~" + hex.EncodeToString(sum[:16]) // short names never contain '~'
	}
	return name
}

// fileWriter counts and hashes the bytes written to a file. It stops when the disk gets too
// full.
type fileWriter struct {
	file    *os.File
	hash    hash.Hash
	written int64
	max     int64
	dir     string
}

func (w *fileWriter) Write(p []byte) (int, error) {
	if w.written+int64(len(p)) > w.max {
		return 0, api.Errorf(api.KindTooLarge, "the snapshot is larger than %d bytes", w.max)
	}
	if w.written/diskCheckBytes != (w.written+int64(len(p)))/diskCheckBytes || w.written == 0 {
		if free, ok := storage.DiskAvailable(w.dir); ok && free < DiskReserve {
			return 0, api.Errorf(api.KindNoSpace, "the disk of the snapshots has %d bytes left, %d are kept free",
				free, DiskReserve)
		}
	}
	n, err := w.file.Write(p)
	w.hash.Write(p[:n])
	w.written += int64(n)
	return n, err
}

// writeTemp writes, syncs and closes a new file. If that fails, it removes the file.
func (d Dir) writeTemp(root *os.Root, name string,
	write func(io.Writer) error) (size int64, checksum string, err error) {
	file, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode)
	if err != nil {
		return 0, "", NoSpace(err)
	}
	w := &fileWriter{file: file, hash: sha256.New(), max: api.MaxSnapshotBytes, dir: string(d)}
	buffer := bufio.NewWriterSize(w, bufferBytes)
	err = write(buffer)
	if err == nil {
		err = buffer.Flush()
	}
	if err == nil {
		err = file.Sync()
	}
	closeErr := file.Close()
	if err == nil {
		err = closeErr
	}
	if err != nil {
		return 0, "", errors.Join(NoSpace(err), root.Remove(name))
	}
	return w.written, hex.EncodeToString(w.hash.Sum(nil)), nil
}

// NoSpace converts the error of a full disk to KindNoSpace.
func NoSpace(err error) error {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return api.Errorf(api.KindNoSpace, "the disk is full")
	}
	return err
}

// Create creates a snapshot of a collection, or of the node, from the output of write. An error or
// a crash leaves no incomplete snapshot.
func (d Dir) Create(collection string, at time.Time,
	write func(io.Writer) error) (s api.Snapshot, err error) {
	root, err := d.root(true)
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	folder := ownerFolder(collection)
	if err := root.MkdirAll(folder, dirMode); err != nil {
		return s, fmt.Errorf("create folder %q of snapshots: %w", folder, err)
	}
	names, err := namesIn(root, folder)
	if err != nil {
		return s, err
	}
	if len(names) >= filesMax {
		return s, api.Errorf(api.KindUnprocessable,
			"there are %d snapshots already, at most %d are kept: delete some", len(names), filesMax)
	}
	distinguish := randomName()
	s.Name = api.SnapshotName(collection, at, distinguish)
	temp := stdpath.Join(folder, temporary+distinguish)
	if s.Size, s.Checksum, err = d.writeTemp(root, temp, write); err != nil {
		return s, fmt.Errorf("write snapshot: %w", err)
	}
	path := stdpath.Join(folder, s.Name)
	// Sync the checksum too. A power cut could leave an empty file, which counts as damage.
	_, _, err = d.writeTemp(root, path+checksumSuffix, func(w io.Writer) error {
		_, err := fmt.Fprintf(w, "%s  %s\n", s.Checksum, s.Name)
		return err
	})
	if err != nil {
		return s, errors.Join(fmt.Errorf("write snapshot: %w", err), root.Remove(temp))
	}
	if err := root.Rename(temp, path); err != nil {
		return s, errors.Join(fmt.Errorf("write snapshot: %w", err), root.Remove(temp), root.Remove(path+checksumSuffix))
	}
	if err := syncFolder(root, folder); err != nil {
		return s, fmt.Errorf("write snapshot: %w", err)
	}
	info, err := root.Stat(path)
	if err != nil {
		return s, fmt.Errorf("write snapshot: %w", err)
	}
	s.Created = info.ModTime()
	return s, nil
}

func randomName() string {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}

func syncFolder(root *os.Root, folder string) error {
	f, err := root.Open(folder)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// namesIn returns the sorted names of the snapshots in a folder. It returns nil if the folder does
// not exist.
func namesIn(root *os.Root, folder string) ([]string, error) {
	f, err := root.Open(folder)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	entries, err := f.ReadDir(namesRead)
	if errors.Is(err, io.EOF) {
		err = nil // an empty folder
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	var names []string
	for _, e := range entries {
		if e.Type().IsRegular() && api.CheckSnapshotName(e.Name()) == nil {
			names = append(names, e.Name())
		}
	}
	slices.Sort(names)
	return names, nil
}

// List returns the snapshots of a collection, or of the node, ordered by name.
func (d Dir) List(collection string) (list []api.Snapshot, err error) {
	root, err := d.root(false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	folder := ownerFolder(collection)
	names, err := namesIn(root, folder)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		path := stdpath.Join(folder, name)
		info, err := root.Lstat(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue // just deleted
		}
		if err != nil {
			return nil, fmt.Errorf("list snapshots: %w", err)
		}
		list = append(list, api.Snapshot{Name: name, Created: info.ModTime(), Size: info.Size(),
			Checksum: noted(root, path)})
	}
	return list, nil
}

// Damaged reads all snapshots that have a file with a checksum. It describes each snapshot that is
// missing or does not fit its checksum, and each such file that is damaged itself.
func (d Dir) Damaged(ctx context.Context) (problems []string, err error) {
	root, err := d.root(false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	err = fs.WalkDir(root.FS(), ".", func(path string, _ fs.DirEntry, err error) error {
		path, ok := strings.CutSuffix(path, checksumSuffix)
		if err != nil || !ok || api.CheckSnapshotName(stdpath.Base(path)) != nil {
			return err
		}
		problem, err := damageOf(ctx, root, path)
		if problem != "" {
			problems = append(problems, fmt.Sprintf("snapshot %s %s", filepath.Join(string(d), path), problem))
		}
		return err
	})
	return problems, err
}

// damageOf describes the damage of a snapshot that has a file with a checksum, or returns "".
func damageOf(ctx context.Context, root *os.Root, path string) (string, error) {
	info, err := root.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		// Create writes the checksum while the snapshot still has its temporary name.
		unfinished, err := fs.Glob(root.FS(), stdpath.Join(stdpath.Dir(path), temporary+"*"))
		if err != nil || len(unfinished) > 0 {
			return "", err
		}
		return "is missing: if you have deleted it, delete its " + checksumSuffix + " file too", nil
	}
	if err != nil || !info.Mode().IsRegular() {
		return "", err
	}
	want := noted(root, path)
	if want == "" {
		return "cannot be verified, because its " + checksumSuffix + " file is damaged", nil
	}
	f, err := root.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close() // only read
	sum := sha256.New()
	if _, err := io.Copy(sum, &contextReader{ctx, f}); err != nil || hex.EncodeToString(sum.Sum(nil)) == want {
		return "", err
	}
	return "does not fit its checksum: delete it and its " + checksumSuffix + " file", nil
}

// noted returns the checksum that is stored beside a snapshot, or "" if there is none.
func noted(root *os.Root, path string) string {
	f, err := root.Open(path + checksumSuffix)
	if err != nil {
		return ""
	}
	defer f.Close() // only read
	line, err := io.ReadAll(io.LimitReader(f, checksumLineMax))
	checksum, name, ok := strings.Cut(strings.TrimSpace(string(line)), "  ")
	if err != nil || !ok || name != stdpath.Base(path) || len(checksum) != 2*sha256.Size ||
		api.CheckSnapshotChecksum(checksum) != nil {
		return ""
	}
	return strings.ToLower(checksum)
}

func noSnapshot(name string) error {
	return api.Errorf(api.KindNotFound, "Snapshot `%s` doesn't exist!", name)
}

// Open opens a snapshot of a collection, or of the node, for reading.
func (d Dir) Open(collection, name string) (*os.File, int64, error) {
	if err := api.CheckSnapshotName(name); err != nil {
		return nil, 0, err
	}
	return d.openPath(stdpath.Join(ownerFolder(collection), name), name)
}

// openPath opens a regular file below the directory. Errors contain the given name instead of the
// path.
func (d Dir) openPath(path, name string) (file *os.File, size int64, err error) {
	root, err := d.root(false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, 0, noSnapshot(name)
	}
	if err != nil {
		return nil, 0, err
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	// Check the type before opening, because opening a pipe could block forever.
	info, err := root.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, 0, noSnapshot(name)
	}
	if err != nil || !info.Mode().IsRegular() {
		// For a link that leads out of the directory, do not show the error of the system to the client.
		return nil, 0, api.Errorf(api.KindInvalid, "snapshot %q is not a file within the directory of snapshots",
			name)
	}
	if file, err = root.Open(path); err != nil {
		return nil, 0, fmt.Errorf("open snapshot %q: %w", name, err)
	}
	if info, err = file.Stat(); err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("open snapshot %q: it is no file any more", name)
	}
	if err != nil {
		return nil, 0, errors.Join(err, file.Close())
	}
	return file, info.Size(), nil
}

// OpenLocation opens the file that a file: URL names. This file must be below the directory.
func (d Dir) OpenLocation(location *url.URL) (*os.File, int64, error) {
	outside := func() error {
		return api.Errorf(api.KindInvalid, "location: %.200q is not below the server's directory of snapshots",
			location.String())
	}
	if d == "" || location.Host != "" && location.Host != "localhost" || !filepath.IsAbs(location.Path) {
		return nil, 0, outside()
	}
	dir, err := filepath.Abs(string(d))
	if err != nil {
		return nil, 0, fmt.Errorf("directory of snapshots: %w", err)
	}
	if slices.Contains(strings.Split(location.Path, "/"), "..") {
		return nil, 0, outside()
	}
	path, err := filepath.Rel(dir, filepath.Clean(location.Path))
	if err != nil || path == "." || !filepath.IsLocal(path) {
		return nil, 0, outside()
	}
	return d.openPath(path, stdpath.Base(location.Path))
}

// Remove deletes a snapshot of a collection, or of the node.
func (d Dir) Remove(collection, name string) (err error) {
	if err := api.CheckSnapshotName(name); err != nil {
		return err
	}
	root, err := d.root(false)
	if errors.Is(err, fs.ErrNotExist) {
		return noSnapshot(name)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	folder := ownerFolder(collection)
	path := stdpath.Join(folder, name)
	// The checksum goes first, because a checksum without its snapshot counts as damage.
	if err := root.Remove(path + checksumSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("delete checksum of snapshot %q: %w", name, err)
	}
	err = root.Remove(path)
	if errors.Is(err, fs.ErrNotExist) {
		return noSnapshot(name)
	}
	if err != nil {
		return fmt.Errorf("delete snapshot %q: %w", name, err)
	}
	return syncFolder(root, folder)
}

// Received is a temporary copy of a snapshot, from which a collection is recovered. The caller
// removes the copy afterwards.
type Received struct {
	dir  Dir
	name string
}

// Receive copies a snapshot from content. It stops if the snapshot is too large or the disk too
// full.
func (d Dir) Receive(ctx context.Context, content io.Reader) (r Received, err error) {
	root, err := d.root(true)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	r = Received{d, receivedName + randomName()}
	_, _, err = d.writeTemp(root, r.name, func(w io.Writer) error {
		_, err := io.Copy(w, &contextReader{ctx, content})
		return err
	})
	if err != nil {
		return r, fmt.Errorf("receive snapshot: %w", err)
	}
	return r, nil
}

// Open opens the snapshot for reading.
func (r Received) Open() (*os.File, int64, error) { return r.dir.openPath(r.name, "received") }

// Remove deletes the snapshot.
func (r Received) Remove() error {
	root, err := r.dir.root(false)
	if err != nil {
		return err
	}
	return errors.Join(root.Remove(r.name), root.Close())
}

// Scratch creates a folder for about so many bytes of temporary data. The caller removes it with
// the returned function. After a crash, Clean does that.
func (d Dir) Scratch(bytes uint64) (path string, remove func() error, err error) {
	root, err := d.root(true)
	if err != nil {
		return "", nil, err
	}
	defer func() { _ = root.Close() }() // it has no data of its own
	if free, ok := storage.DiskAvailable(string(d)); ok && free < bytes+DiskReserve {
		return "", nil, api.Errorf(api.KindNoSpace,
			"the recovery needs up to %d bytes on the disk of the snapshots, and %d are left, of which %d are kept free",
			bytes, free, DiskReserve)
	}
	name := scratchName + randomName()
	path = filepath.Join(string(d), name)
	return path, func() error { return os.RemoveAll(path) }, NoSpace(root.Mkdir(name, dirMode))
}

// contextReader stops reading when its context ends.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (c *contextReader) Read(p []byte) (int, error) {
	if c.ctx.Err() != nil {
		return 0, context.Cause(c.ctx)
	}
	return c.r.Read(p)
}

// Clean removes the remains of interrupted writes.
func (d Dir) Clean() error {
	if d == "" {
		return nil
	}
	root, err := d.root(false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	err = fs.WalkDir(root.FS(), ".", func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if e.IsDir() {
			if strings.HasPrefix(path, scratchName) {
				return cmp.Or(root.RemoveAll(path), fs.SkipDir)
			}
			if strings.Contains(path, "/") {
				return fs.SkipDir // snapshots are at most one folder deep
			}
			return nil
		}
		if strings.HasPrefix(e.Name(), temporary) {
			return root.Remove(path)
		}
		if of, ok := strings.CutSuffix(path, checksumSuffix); ok && api.CheckSnapshotName(stdpath.Base(of)) == nil {
			if _, err := root.Lstat(of); errors.Is(err, fs.ErrNotExist) {
				return root.Remove(path)
			}
		}
		return nil
	})
	if err = errors.Join(err, root.Close()); err != nil {
		return fmt.Errorf("clean directory of snapshots: %w", err)
	}
	return nil
}
