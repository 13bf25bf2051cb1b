package vectors

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math"
	stdpath "path"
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
// The checksum covers the 22 bytes before it. The graph has its own format.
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
	suffix := stdpath.Ext(name)
	shard, number, _ := strings.Cut(strings.TrimSuffix(strings.TrimPrefix(name, "shard-"), suffix), "-")
	s, err := strconv.ParseUint(shard, 10, 32)
	n, err2 := strconv.ParseUint(number, 10, 16)
	set = storage.VectorSet{Shard: uint32(s), Number: uint16(n)}
	return set, err == nil && err2 == nil &&
		(suffix == checkpointSuffix || suffix == tuningSuffix) && derivedName(set, suffix) == name
}

// checkpoint writes the graph to a file. The background goroutine calls it, or Save after that
// goroutine has ended. So no nodes are inserted or unlinked meanwhile. Searches and deletes
// continue.
func (x *Index) checkpoint() error {
	g := x.graph.Load()
	if g == nil {
		return nil
	}
	start := time.Now()
	x.savedAt.Store(start.UnixMilli())
	// Read the log index before saving the graph. The next start replays all later changes from the
	// feed, even if the file already has them.
	through, unsaved := x.shard.Through.Load(), x.unsaved.Load()
	err := x.files.WriteFile(checkpointName(x.set), func(w io.Writer) error {
		header := append([]byte(nil), checkpointMagic...)
		header = binary.LittleEndian.AppendUint32(header, x.set.Shard)
		header = binary.LittleEndian.AppendUint16(header, x.set.Number)
		header = binary.LittleEndian.AppendUint64(header, through)
		header = binary.LittleEndian.AppendUint32(header, crc32.Checksum(header, castagnoli))
		if _, err := w.Write(header); err != nil {
			return err
		}
		if err := g.Save(yield.Writer(w)); err != nil {
			return err
		}
		// The graph may hold changes that are visible but not durable yet. They must become durable
		// before the file does. Otherwise a power cut could leave codes of vectors that storage
		// never had. The feed is trimmed only up to what the previous checkpoint covers, because
		// that file is still in place.
		return x.files.SyncAndTrim(x.set.Shard, x.shard.Feed.spare(math.MaxUint64))
	})
	if err != nil {
		return fmt.Errorf("write checkpoint of %s: %w", x.set, err)
	}
	x.shard.Feed.set(x.set.Number, through)
	x.unsaved.Add(-unsaved)
	x.shared.Metrics.checkpointSeconds.Observe(time.Since(start).Seconds())
	return nil
}

// errCheckpoint says why a checkpoint is unusable.
type errCheckpoint struct{ why error }

func (e *errCheckpoint) Error() string { return e.why.Error() }
func (e *errCheckpoint) Unwrap() error { return e.why }

// readCheckpoint loads the graph from the shard's checkpoint. If there is no checkpoint, it returns
// nil.
func (x *Index) readCheckpoint() (g *hnsw.Graph, through uint64, err error) {
	f, _, err := x.files.OpenFile(checkpointName(x.set))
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
	if set != x.set {
		return nil, 0, &errCheckpoint{fmt.Errorf("written for %s", set)}
	}
	if g, err = hnsw.Load(f, hnsw.Limits{}); err != nil {
		return nil, 0, &errCheckpoint{err}
	}
	return g, binary.LittleEndian.Uint64(fields[6:]), nil
}

// Load loads the index at start. It reads the graph from its checkpoint and corrects it with the
// change feed. Vectors that the graph lacks go into x.fresh or x.cold. The bitmap contains the
// slots that have a vector.
func (x *Index) Load(live *roaring.Bitmap) error {
	if err := x.loadTuning(); err != nil {
		x.shared.Log.Warn("the search tuning of a shard cannot be read and is measured again", "of", x.set, "error", err)
	}
	applied := x.shard.Through.Load()
	g, through, err := x.readCheckpoint()
	if err == nil && g != nil && through > applied {
		g.Close()
		g, err = nil, &errCheckpoint{fmt.Errorf("covers the log to %d, storage ends at %d", through, applied)}
	}
	if err == nil && g != nil && (g.Codec().Dim() != x.dim || g.Codec().Distance() != x.distance) {
		g.Close()
		g, err = nil, &errCheckpoint{fmt.Errorf("holds %s vectors of %d dimensions", g.Codec().Distance(), g.Codec().Dim())}
	}
	if unusable := (*errCheckpoint)(nil); errors.As(err, &unusable) {
		x.shared.Log.Warn("the graph's checkpoint cannot be used and the graph is built again, searches scan meanwhile",
			"of", x.set, "error", err)
		x.shared.Metrics.rebuilds.Inc()
		g = nil
		// Remove the checkpoint. While there is no graph, entries of the change feed are deleted, and
		// without them a later start could not bring this checkpoint up to date.
		if err := x.files.RemoveFile(checkpointName(x.set)); err != nil {
			return err
		}
	} else if err != nil {
		return err
	}
	missing := live
	if g != nil {
		x.shard.Feed.set(x.set.Number, through)
		changed := int64(0)
		err := x.vectors.Changes(x.set.Shard, through, func(_ uint64, slots []uint32) error {
			for _, slot := range slots {
				g.Delete(slot)
				changed++
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("read the change feed of shard %d: %w", x.set.Shard, err)
		}
		x.unsaved.Store(changed)
		inGraph := roaring.New()
		for _, slot := range g.AppendLive(nil) {
			if live.Contains(slot) {
				inGraph.Add(slot)
			} else {
				g.Delete(slot)
			}
		}
		missing = roaring.AndNot(live, inGraph)
		x.trainedOn.Store(int64(g.Len()))
		x.graph.Store(g)
	}
	if n := int(missing.GetCardinality()); n > loadVectorsMax || !x.fitsFresh(n) {
		x.cold.Or(missing)
		x.coldLen.Store(int64(x.cold.GetCardinality()))
		return nil
	}
	return x.vectors.Vectors(x.set, missing.ToArray(), func(slot uint32, v []float32) error {
		x.fresh.Add(slot, v)
		if g != nil && x.staysApart(g, v) {
			x.apart[slot] = true
		}
		return nil
	})
}
