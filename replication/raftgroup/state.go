package raftgroup

import (
	"bytes"
	"errors"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Part is a part of a state's stream: the files of one checkpoint, each with its checksum. The
// caller must close it.
type Part struct {
	io.ReadCloser
	Files int
	Size  int64 // bytes
}

// OpenPart returns the files of a checkpoint's folder as a part of a stream. In the stream, the
// names of the files get the given prefix. If fs is nil, the folder is in the operating system's
// file system. The part can be read to the end even if the folder is removed.
func OpenPart(fs vfs.FS, dir, prefix string) (Part, error) {
	if fs == nil {
		fs = vfs.Default
	}
	files, err := listFiles(fs, dir)
	if err != nil {
		return Part{}, err
	}
	s, err := openFiles(fs, dir, prefix, files)
	if err != nil {
		return Part{}, err
	}
	return Part{s, len(files), filesSize(prefix, files)}, nil
}

// JoinState joins parts to the stream of a state, in the format in which nodes send it to each
// other. It also returns the size of the stream in bytes. File names must ascend across all parts.
// Closing the stream closes the parts.
func JoinState(parts []Part) (stream io.ReadCloser, size int64) {
	files := 0
	size = int64(streamHeaderSize)
	readers := []io.Reader{nil}
	for _, p := range parts {
		files += p.Files
		size += p.Size
		readers = append(readers, exactly(p, p.Size))
	}
	readers[0] = bytes.NewReader(streamHeader(0, files))
	return joined{io.MultiReader(readers...), parts}, size
}

type joined struct {
	io.Reader
	parts []Part
}

// Close implements io.Closer.
func (j joined) Close() error { return CloseParts(j.parts) }

// CloseParts closes parts that are not needed any more.
func CloseParts(parts []Part) (err error) {
	for _, p := range parts {
		err = errors.Join(err, p.Close())
	}
	return err
}

// ReadState writes the files of a stream into the folder dir, which it creates, and makes them
// durable. It verifies the whole stream. After an error, the folder must not be used.
func ReadState(stream io.Reader, fs vfs.FS, dir string) (index uint64, err error) {
	if fs == nil {
		fs = vfs.Default
	}
	return readStream(stream, fs, dir)
}

// StateMagic is the beginning of every stream of a state.
const StateMagic = streamMagic
