package vectorindex

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/vectord/vectord/internal/yield"
	"github.com/vectord/vectord/storage"
)

const codesSuffix = ".codes"

// codeStore keeps the code files of one index among the derived files. It implements
// hnsw.CodeStore. Only the builder uses it.
type codeStore struct {
	files files
	set   storage.VectorSet
	// stored has the ids of all files, and saved those that the checkpoint on disk may need.
	stored map[uint64]bool
	saved  []uint64
}

func codesName(set storage.VectorSet, id uint64) string {
	return derivedName(set, fmt.Sprintf(".%016x%s", id, codesSuffix))
}

// codesID returns the id in the name of a code file. ok is false for other files, and for the files
// of other vectors.
func codesID(set storage.VectorSet, name string) (id uint64, ok bool) {
	_, suffix, _ := strings.Cut(name, ".")
	id, err := strconv.ParseUint(strings.TrimSuffix(suffix, codesSuffix), 16, 64)
	return id, err == nil && codesName(set, id) == name
}

// WriteCodes implements hnsw.CodeStore.
func (c *codeStore) WriteCodes(id uint64, write func(io.Writer) error) error {
	c.note(id) // the file may exist even after an error
	return c.files.WriteFile(codesName(c.set, id), func(w io.Writer) error { return write(yield.Writer(w)) })
}

// OpenCodes implements hnsw.CodeStore.
func (c *codeStore) OpenCodes(id uint64) (io.ReadCloser, error) {
	f, _, err := c.files.OpenFile(codesName(c.set, id))
	return f, err
}

func (c *codeStore) note(id uint64) {
	if c.stored == nil {
		c.stored = map[uint64]bool{}
	}
	c.stored[id] = true
}

// find notes the index's code files among the given names of derived files.
func (c *codeStore) find(names []string) {
	for _, name := range names {
		if id, ok := codesID(c.set, name); ok {
			c.note(id)
		}
	}
}

// removeAllBut removes the files that are neither in use nor needed by the checkpoint.
func (c *codeStore) removeAllBut(used []uint64) error {
	unused := maps.Clone(c.stored)
	for _, id := range slices.Concat(used, c.saved) {
		delete(unused, id)
	}
	for id := range unused {
		if err := c.files.RemoveFile(codesName(c.set, id)); err != nil {
			return err
		}
		delete(c.stored, id)
	}
	return nil
}

// usedCodes returns the ids of the graphs' code files.
func (b *builder) usedCodes() (used []uint64) {
	for _, g := range b.graphs() {
		used = append(used, g.CodeFiles()...)
	}
	return used
}

// removeUnusedCodes removes the code files that neither a graph nor the checkpoint needs.
func (b *builder) removeUnusedCodes() error { return b.codes.removeAllBut(b.usedCodes()) }

// removeCheckpoint removes the checkpoint and all code files. A graph continues to use the files
// that it has mapped, and writes the others again when it needs them.
func (b *builder) removeCheckpoint() error {
	if err := b.files.RemoveFile(checkpointName(b.set)); err != nil {
		return err
	}
	b.codes.saved = nil
	return b.codes.removeAllBut(nil)
}
