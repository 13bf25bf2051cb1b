package vectorindex

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/index/hnsw"
	"github.com/vectord/vectord/internal/yield"
	"github.com/vectord/vectord/storage"
)

// A checkpoint file stores a shard's graph, so that a start does not have to build it again:
//
//	"vdgraph" · format u8 = 2 · shard u32 · vectors' number u16 · through u64 · CRC-32C u32 · graph
//
// The checksum covers the 22 bytes before it. The graph has its own format. A large graph keeps its
// codes in further files, see codeStore.
//
// The field through is a log index. The graph may lack some vectors, but the vectors in it reflect
// all changes up to this index. A start replays later changes from the change feed. The file is
// derived data: if it is missing or damaged, the graph is built again.
const (
	checkpointMagic      = "vdgraph\x02"
	checkpointHeaderSize = len(checkpointMagic) + 4 + 2 + 8 + 4
	checkpointSuffix     = ".graph"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// files stores derived files. storage.Store implements it.
type files interface {
	WriteFile(name string, write func(io.Writer) error) error
	OpenFile(name string) (io.ReadCloser, int64, error)
	RemoveFile(name string) error
	SyncAndTrim(shard uint32, upTo uint64) error
}

func checkpointName(set storage.VectorSet) string { return derivedName(set, checkpointSuffix) }

// derivedName returns the name of a derived file for the vectors of one name in a shard.
func derivedName(set storage.VectorSet, suffix string) string {
	return fmt.Sprintf("shard-%d-%d%s", set.Shard, set.Number, suffix)
}

// SetOfFile returns the vectors that a derived file belongs to. ok is false for the names of other
// files.
func SetOfFile(name string) (set storage.VectorSet, ok bool) {
	numbers, _, _ := strings.Cut(strings.TrimPrefix(name, "shard-"), ".")
	shard, number, _ := strings.Cut(numbers, "-")
	s, err := strconv.ParseUint(shard, 10, 32)
	n, err2 := strconv.ParseUint(number, 10, 16)
	set = storage.VectorSet{Shard: uint32(s), Number: uint16(n)}
	_, codes := codesID(set, name)
	return set, err == nil && err2 == nil && (codes || name == checkpointName(set) || name == tuningName(set))
}

// checkpoint writes the graph to a file. The background goroutine calls it, or Save after that
// goroutine has ended. So no nodes are inserted or unlinked meanwhile. Searches and deletes
// continue.
func (b *builder) checkpoint() error {
	g := b.graph.Load()
	if g == nil {
		return nil
	}
	start := time.Now()
	b.savedAt.Store(start.UnixMilli())
	// Read the log index before saving the graph. The next start replays all later changes from the
	// feed, even if the file already has them.
	through, unsaved := b.shard.Through.Load(), b.unsaved.Load()
	earlier := b.usedCodes()
	err := b.files.WriteFile(checkpointName(b.set), func(w io.Writer) error {
		header := append([]byte(nil), checkpointMagic...)
		header = binary.LittleEndian.AppendUint32(header, b.set.Shard)
		header = binary.LittleEndian.AppendUint16(header, b.set.Number)
		header = binary.LittleEndian.AppendUint64(header, through)
		header = binary.LittleEndian.AppendUint32(header, crc32.Checksum(header, castagnoli))
		if _, err := w.Write(header); err != nil {
			return err
		}
		if err := g.SaveWith(yield.Writer(w), b.codes); err != nil {
			return err
		}
		b.codes.saved = append(b.codes.saved, g.CodeFiles()...) // after an error, either file may be in place
		// The graph may hold changes that are visible but not durable yet. They must become durable
		// before the file does. Otherwise a power cut could leave codes of vectors that storage
		// never had. The feed is trimmed only up to what the previous checkpoint covers, because
		// that file is still in place.
		return b.files.SyncAndTrim(b.set.Shard, b.shard.Feed.spare(math.MaxUint64))
	})
	if err != nil {
		// The new code files may have filled the disk. The next attempt writes them again.
		return fmt.Errorf("write checkpoint of %s: %w", b.set, errors.Join(err, b.codes.removeAllBut(earlier)))
	}
	b.shard.Feed.set(b.set.Number, through)
	b.unsaved.Add(-unsaved)
	b.shared.Metrics.checkpointSeconds.Observe(time.Since(start).Seconds())
	b.codes.saved = g.CodeFiles()
	return b.removeUnusedCodes()
}

// errCheckpoint says why a checkpoint is unusable.
type errCheckpoint struct{ why error }

func (e *errCheckpoint) Error() string { return e.why.Error() }
func (e *errCheckpoint) Unwrap() error { return e.why }

// readCheckpoint loads the graph whose code files are in the given store. If there is no
// checkpoint, it returns nil.
func readCheckpoint(codes *codeStore) (g *hnsw.Graph, through uint64, err error) {
	f, _, err := codes.files.OpenFile(checkpointName(codes.set))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, 0, nil
	}
	if err != nil {
		return nil, 0, &errCheckpoint{err}
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	header := make([]byte, checkpointHeaderSize)
	if _, err := io.ReadFull(f, header); err != nil {
		return nil, 0, &errCheckpoint{fmt.Errorf("read header: %w", err)}
	}
	body, sum := header[:checkpointHeaderSize-4], binary.LittleEndian.Uint32(header[checkpointHeaderSize-4:])
	fields := body[len(checkpointMagic):]
	switch {
	case string(body[:len(checkpointMagic)]) != checkpointMagic:
		return nil, 0, &errCheckpoint{fmt.Errorf("header % x is not one of this format", body[:len(checkpointMagic)])}
	case crc32.Checksum(body, castagnoli) != sum:
		return nil, 0, &errCheckpoint{errors.New("header does not fit its checksum")}
	}
	set := storage.VectorSet{Shard: binary.LittleEndian.Uint32(fields), Number: binary.LittleEndian.Uint16(fields[4:])}
	if set != codes.set {
		return nil, 0, &errCheckpoint{fmt.Errorf("written for %s", set)}
	}
	if g, err = hnsw.LoadWith(f, codes, hnsw.Limits{}); err != nil {
		return nil, 0, &errCheckpoint{err}
	}
	return g, binary.LittleEndian.Uint64(fields[6:]), nil
}

// load fills the tiers at start. Vectors that the checkpoint lacks go into b.buffer or b.cold.
func (b *builder) load(live *roaring.Bitmap, files []string) error {
	if err := b.loadTuning(); err != nil {
		b.shared.Log.Warn("the search tuning of a shard cannot be read and is measured again", "of", b.set, "error", err)
	}
	applied := b.shard.Through.Load()
	b.codes.find(files)
	found := len(b.codes.stored)
	g, through, err := readCheckpoint(b.codes)
	if err == nil && g != nil && through > applied {
		g.Close()
		g, err = nil, &errCheckpoint{fmt.Errorf("covers the log to %d, storage ends at %d", through, applied)}
	}
	if err == nil && g != nil && (g.Codec().Dim() != b.dim || g.Codec().Distance() != b.distance) {
		g.Close()
		g, err = nil, &errCheckpoint{fmt.Errorf("holds %s vectors of %d dimensions", g.Codec().Distance(), g.Codec().Dim())}
	}
	if unusable := (*errCheckpoint)(nil); errors.As(err, &unusable) {
		b.shared.Log.Warn("the graph's checkpoint cannot be used and the graph is built again, searches scan meanwhile",
			"of", b.set, "error", err)
		b.shared.Metrics.rebuilds.Inc()
		g = nil
		// Remove the checkpoint. While there is no graph, entries of the change feed are deleted, and
		// without them a later start could not bring this checkpoint up to date.
		if err := b.removeCheckpoint(); err != nil {
			return err
		}
	} else if err != nil {
		return err
	}
	missing := live
	if g != nil {
		b.shard.Feed.set(b.set.Number, through)
		changed := int64(0)
		err := b.vectors.Changes(b.set.Shard, through, func(_ uint64, slots []uint32) error {
			for _, slot := range slots {
				g.Delete(slot)
				changed++
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("read the change feed of shard %d: %w", b.set.Shard, err)
		}
		if len(b.codes.stored) > found { // the checkpoint had the codes itself, and should be replaced soon
			changed += int64(g.Len())
		}
		b.unsaved.Store(changed)
		b.codes.saved = g.CodeFiles()
		inGraph := roaring.New()
		for _, slot := range g.AppendLive(nil) {
			if live.Contains(slot) {
				inGraph.Add(slot)
			} else {
				g.Delete(slot)
			}
		}
		missing = roaring.AndNot(live, inGraph)
		b.trainedOn.Store(int64(g.Len()))
		b.graph.Store(g)
	}
	if err := b.removeUnusedCodes(); err != nil {
		return err
	}
	if n := int(missing.GetCardinality()); n > loadVectorsMax || !b.fitsBuffer(n) || g == nil && n*4*b.dim > loadBytesMax {
		b.cold.Or(missing)
		b.coldLen.Store(int64(b.cold.GetCardinality()))
		return nil
	}
	return b.vectors.Vectors(b.set, missing.ToArray(), func(slot uint32, v []float32) error {
		b.buffer.Add(slot, v)
		if g != nil {
			b.keepOutlier(g, slot, v) // so that outliers do not count as waiting
		}
		return nil
	})
}

// DamagedCheckpoints reads all checkpoints of graphs with their code files, and describes the
// damage of each. The store must be read-only.
func DamagedCheckpoints(ctx context.Context, store *storage.Store) (problems []string, err error) {
	names, err := store.ListFiles()
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		set, ok := SetOfFile(name)
		if !ok || name != checkpointName(set) {
			continue
		}
		g, _, damage := readCheckpoint(&codeStore{files: store, set: set})
		if g != nil {
			g.Close()
		}
		if damage != nil {
			problems = append(problems, fmt.Sprintf("graph in %s, which the next start builds again: %v", name, damage))
		}
		if err := context.Cause(ctx); err != nil {
			return nil, err
		}
	}
	return problems, nil
}
