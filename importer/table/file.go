package table

import (
	"bufio"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
)

// bufferBytes is the size of a reader's buffer.
const bufferBytes = 256 << 10

var errEmpty = errors.New("the data set is empty")

// formats opens a file by its extension.
var formats = map[string]func(*file, *Options) (source, error){
	".parquet": func(f *file, _ *Options) (source, error) { return f.openParquet() },
	".arrow":   openArrow, ".arrows": openArrow, ".feather": openArrow, ".ipc": openArrow,
	".jsonl": openJSONL, ".ndjson": openJSONL, ".json": openJSON,
	".csv":   func(f *file, _ *Options) (source, error) { return openCSV(f.r) },
	".tsv":   func(f *file, _ *Options) (source, error) { return openCSV(f.r) },
	".fvecs": func(f *file, _ *Options) (source, error) { return newFVecsSource(f.r), nil },
	".fbin":  func(f *file, _ *Options) (source, error) { return openBin(f.r, "<f4") },
	".u8bin": func(f *file, _ *Options) (source, error) { return openBin(f.r, "|u1") },
	".i8bin": func(f *file, _ *Options) (source, error) { return openBin(f.r, "|i1") },
	".npy":   openMatrix,
	".npz":   (*file).openNPZ,
	".h5":    refuseHDF5, ".hdf5": refuseHDF5,
}

func openArrow(f *file, _ *Options) (source, error) { return f.openArrow() }

func openJSONL(f *file, _ *Options) (source, error) { return newJSONLSource(f.r), nil }

func openMatrix(f *file, _ *Options) (source, error) {
	a, err := f.openNPY(vectorColumn, f.r)
	if err == nil && len(a.shape) == 1 {
		err = errors.New("npy header: the array has 1 dimension, expected a matrix of rows × components")
	}
	return newArraySource(a), err
}

// refuseHDF5 explains the way around. The one library in pure Go returns wrong numbers for some
// files.
func refuseHDF5(f *file, _ *Options) (source, error) {
	return nil, fmt.Errorf("vectord does not read HDF5; convert the matrix, here \"train\", and import train.npy:\n\n"+
		"    python -c 'import sys, h5py, numpy; numpy.save(\"train.npy\", h5py.File(sys.argv[1])[\"train\"])' %q", f.path)
}

// extensionOfPath returns the extension that names the format, and whether .gz follows it.
func extensionOfPath(path string) (extension string, compressed bool) {
	name, compressed := strings.CutSuffix(strings.ToLower(path), ".gz")
	return filepath.Ext(name), compressed
}

// file is one open file of a table.
type file struct {
	source
	path     string
	disk     *io.SectionReader
	r        io.Reader   // disk, or its decompressed bytes
	settings []byte      // see Settings; nil if the file does not contain them
	rows     uint64      // how many the table has read
	ignored  []string    // columns that the source has left out itself
	index    *rangeIndex // nil unless pandas has left a column out
	closers  []func() error
}

// openFile adds the number of bytes that are read from the disk to read.
func openFile(path string, o *Options, read *atomic.Int64) (*file, error) {
	f, err := openStored(path, o, read)
	if err != nil || f.index == nil {
		return f, err
	}
	if err := f.addIndex(o); err != nil {
		f.close()
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return f, nil
}

// openStored is like openFile, but the file has only the columns that are stored in it.
func openStored(path string, o *Options, read *atomic.Int64) (_ *file, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err // contains the path
	}
	f := &file{path: path}
	defer func() {
		if err != nil {
			f.close()
			err = fmt.Errorf("%s: %w", path, err)
		}
	}()
	defer recoverDamage(&err)
	extension, compressed := extensionOfPath(path)
	switch {
	case info.IsDir():
		return nil, errors.New("is a directory")
	case !info.Mode().IsRegular():
		return nil, errors.New("is not a regular file, so it cannot be read twice")
	case formats[extension] == nil:
		return nil, fmt.Errorf("unknown data format %q, expected .parquet, .arrow, .csv, .jsonl, .npy, .npz, .fvecs, "+
			".fbin or .u8bin (each also with .gz)", extension)
	}
	disk, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	f.closers = append(f.closers, disk.Close)
	f.disk = io.NewSectionReader(countingReader{disk, read}, 0, info.Size())
	f.r = f.disk
	if compressed {
		if f.r, err = gzip.NewReader(f.disk); err != nil {
			return nil, err
		}
	}
	f.source, err = formats[extension](f, o)
	return f, err
}

// countRows returns the number of rows. Only Parquet states it, other files are read once more.
func (f *file) countRows(o *Options) (rows int64, err error) {
	if p, ok := f.source.(*parquetSource); ok {
		return p.rows, nil
	}
	again, err := openStored(f.path, o, new(atomic.Int64))
	if err != nil {
		return 0, err
	}
	defer again.close()
	for ; ; rows++ {
		if _, err := again.read(); err == io.EOF { //nolint:errorlint // a wrapped EOF means a truncated file
			return rows, nil
		} else if err != nil {
			return 0, err
		}
	}
}

// read is like source.next.
func (f *file) read() (_ []cell, err error) {
	defer recoverDamage(&err)
	return f.next()
}

// recoverDamage turns a panic into an error. The libraries for Parquet and Arrow trust some of the
// offsets in a file.
func recoverDamage(err *error) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("the file seems to be damaged: %v", cause)
	}
}

// rest gives random access to the unread bytes of from. buffered is the reader through which from
// was read so far, or nil. Decompressed bytes are copied to a temporary file.
func (f *file) rest(from io.Reader, buffered *bufio.Reader) (*io.SectionReader, error) {
	if from == f.disk {
		start, err := f.disk.Seek(0, io.SeekCurrent)
		if buffered != nil {
			start -= int64(buffered.Buffered())
		}
		return io.NewSectionReader(f.disk, start, f.disk.Size()-start), err
	}
	if buffered != nil {
		from = buffered
	}
	temporary, err := os.CreateTemp("", "vectord-import-")
	if err != nil {
		return nil, err
	}
	f.closers = append(f.closers, func() error { return os.Remove(temporary.Name()) }, temporary.Close)
	size, err := io.Copy(temporary, from)
	return io.NewSectionReader(temporary, 0, size), err
}

func (f *file) close() {
	for _, closer := range slices.Backward(f.closers) {
		_ = closer() // the files were only read
	}
	f.closers = nil
}

type countingReader struct {
	r io.ReaderAt
	n *atomic.Int64
}

// ReadAt implements io.ReaderAt.
func (c countingReader) ReadAt(p []byte, offset int64) (int, error) {
	n, err := c.r.ReadAt(p, offset)
	c.n.Add(int64(n))
	return n, err
}
