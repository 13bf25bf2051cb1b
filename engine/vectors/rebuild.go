package vectors

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/index/hnsw"
	"github.com/vectord/vectord/index/quant"
)

// This file replaces the graph of an index by one with new codes. That happens if the configuration
// changes, or if new vectors no longer fit the codes.
//
// The codes of the next graph are trained on a sample of the stored vectors. The graph is then
// filled from storage, while searches still use the old one.
//
// In the meantime, a vector that moves into the old graph is inserted into the next graph first. A
// vector that is removed is deleted from both graphs while mu is held. So when all nodes of the old
// graph have been copied, the next graph is complete and replaces the old one. A search that was
// still using the old graph notices this and searches again (see onGraph).
//
// The next graph is not saved before it has replaced the old one. If the node stops, the next start
// loads the old graph and the rebuild begins again.

const (
	// apartBytesMax bounds the vectors that stay out of the graph because its codes cannot represent
	// them. Every search compares all of these, so the codes are trained again if there are more.
	apartBytesMax = 4 << 20

	// The codes are also trained again if the vectors that stay out of the graph are more than
	// 1/driftGrowth of those in the graph.
	//
	// If apartBytesMax is exceeded soon after a training, int8 codes do not suit the data, and the
	// next graph uses finer codes. "Soon" means that fewer vectors were added than 1/driftGrowth of
	// those in the graph.
	driftGrowth = 4

	// If the codes were trained on few vectors, they are trained again when the graph has
	// trainGrowth times as many vectors.
	trainGrowth = 10

	// After a rebuild has failed or found too little memory, the next one begins no earlier than
	// rebuildRetry later.
	rebuildRetry = time.Minute
)

// rebuildDue reports whether the graph is being replaced or should be.
func (x *Index) rebuildDue(g *hnsw.Graph) bool {
	if x.next.Load() != nil {
		return true
	}
	return (!x.asConfigured(g) || x.outgrown(g)) && time.Now().UnixNano() >= x.rebuildAfter.Load()
}

// asConfigured reports whether the graph has the configured codes and links.
func (x *Index) asConfigured(g *hnsw.Graph) bool {
	q := x.spec.Load().quantization
	m, _ := x.linksWanted()
	switch c := g.Codec().(type) {
	case *quant.Scalar:
		if c.Quantile() != q.Quantile {
			return false
		}
	case *quant.Product:
		if c.Compression() != q.Compression {
			return false
		}
	}
	return g.Codec().Name() == x.codecWanted() && g.Config().M == m
}

// Configured reports whether there is a graph with the configured codes and links, and with the
// remedies that are applied. While a new graph is being built, the present one does not count.
func (x *Index) Configured() bool {
	g := x.graph.Load()
	return g != nil && x.next.Load() == nil && x.asConfigured(g)
}

// outgrown reports whether the codes of the graph should be trained again, because too many vectors
// do not fit them or because they were trained on few vectors.
func (x *Index) outgrown(g *hnsw.Graph) bool {
	if g.Codec().Name() == vectord.CodecFloat32 {
		return false
	}
	if on := max(int(x.trainedOn.Load()), apartMin); on < trainSampleMax && g.Len() >= trainGrowth*on {
		return true
	}
	apart := x.apartLen()
	return apart > apartMin && (apart*driftGrowth > g.Len() || x.tooManyApart())
}

// tooManyApart reports whether comparing the vectors that do not fit the codes takes too long.
func (x *Index) tooManyApart() bool { return x.apartLen()*4*x.dim > apartBytesMax }

// apartMin is the number of vectors that may always stay out of a graph, whatever their length.
const apartMin = 100

// apartLen returns how many vectors stay out of the graph because its codes cannot represent them.
func (x *Index) apartLen() int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.apart)
}

// rebuildSome does the next step of a rebuild that is due: it begins the rebuild, copies up to
// moveBatch nodes, or ends it.
func (x *Index) rebuildSome() error {
	g, next := x.graph.Load(), x.next.Load()
	switch {
	case g == nil || !x.rebuildDue(g):
		return nil
	case next == nil:
		return x.beginRebuild(g)
	case x.shared.Budget.IndexingPaused():
		x.abandon(errNoRoom)
		return nil
	case x.buildThreshold() < 0 || !x.asConfigured(next):
		x.dropNext() // the configuration has changed again
		return nil
	case len(x.toCopy) == 0:
		x.swap(g, next)
		return nil
	}
	return x.copySome(g, next)
}

var errNoRoom = fmt.Errorf("the memory limit leaves no room for a second graph")

// beginRebuild trains new codes on stored vectors and creates the next graph.
func (x *Index) beginRebuild(g *hnsw.Graph) error {
	if !x.mayIndex() {
		return nil
	}
	reason := rebuildDrift
	if !x.asConfigured(g) {
		reason = rebuildConfig
	}
	if x.tooManyApart() && x.trainedSince.Load() < int64(g.Len()/driftGrowth) {
		x.AddRemedy(FinerCodes)
	}
	slots := g.AppendLive(nil)
	sample, err := x.stored(x.thinned(x.appendOutside(slices.Clone(slots))))
	if err != nil {
		return err
	}
	if len(sample) == 0 {
		x.abandon(fmt.Errorf("no vectors to train codes on"))
		return nil
	}
	next, err := x.newGraph(sample)
	if err == nil && !x.shared.Budget.HasRoom(int64(g.Len())*int64(next.SlotBytes())) {
		err = errNoRoom
	}
	if err != nil {
		x.abandon(err)
		return nil
	}
	x.shared.Log.Info("rebuilding the graph with new codes, searches use the old one until then", "of", x.set,
		"reason", reason, "from", g.Codec().Name(), "to", next.Codec().Name(), "vectors", len(slots))
	x.shared.Metrics.retrainings.WithLabelValues(reason).Inc()
	// Insert in random order. If vectors were inserted by topic, or drifted over time,
	// searches of the graph would miss the early ones.
	rand.New(rand.NewPCG(0, 0)).Shuffle(len(slots), func(i, j int) { slots[i], slots[j] = slots[j], slots[i] })
	x.toCopy = slots
	x.next.Store(next)
	return nil
}

// Reasons for replacing a graph.
const (
	rebuildConfig = "config"
	rebuildDrift  = "drift"
)

// copySome copies up to moveBatch nodes of the graph into the next one. It skips those that the
// next graph already has, because they were inserted into both.
func (x *Index) copySome(g, next *hnsw.Graph) error {
	batch := x.toCopy[:min(moveBatch, len(x.toCopy))]
	var slots []uint32
	x.mu.Lock()
	for _, slot := range batch {
		if g.Live(slot) && !next.Occupied(slot) {
			slots = append(slots, slot)
			x.moves(slot)
		}
	}
	x.mu.Unlock()
	// If Apply changes one of the slots from here on, it marks the slot in x.moving, and the vector
	// read here is deleted again below.
	var moves []move
	err := x.vectors.Vectors(x.set, slots, func(slot uint32, v []float32) error {
		moves = append(moves, move{slot, slices.Clone(v)})
		return nil
	})
	if err != nil {
		return fmt.Errorf("read vectors: %w", err)
	}
	err = x.insertAll(moves, func(m move) error { return next.Insert(m.slot, m.vector) }, func(slots []uint32) {
		x.mu.Lock()
		defer x.mu.Unlock()
		for _, slot := range slots {
			if !x.moving[slot] {
				next.Delete(slot)
			}
		}
	})
	if err != nil {
		x.abandon(err)
		return nil
	}
	if err := x.stop.Err(); err != nil {
		return err
	}
	x.toCopy = x.toCopy[len(batch):]
	return nil
}

// swap replaces the graph by the next one. It closes the old graph once no search uses it.
func (x *Index) swap(g, next *hnsw.Graph) {
	x.mu.Lock() // so that Apply cannot miss both graphs
	x.graph.Store(next)
	x.next.Store(nil)
	clear(x.apart) // vectors that fit the new codes will move into the graph
	x.mu.Unlock()
	x.rebuilds.Add(1)
	x.trainedSince.Store(0)
	x.trainedOn.Store(int64(next.Len()))
	x.toCopy = nil
	x.unsaved.Add(int64(next.Len())) // the saved checkpoint contains the old graph
	g.Close()
	x.shared.Log.Info("the graph was replaced", "of", x.set, "codec", next.Codec().Name(), "vectors", next.Len())
}

// abandon gives up a rebuild and blocks new ones for a while.
func (x *Index) abandon(err error) {
	x.shared.Log.Warn("the graph was not rebuilt with new codes, searches use the old one until the next attempt",
		"of", x.set, "error", err)
	x.rebuildAfter.Store(time.Now().Add(rebuildRetry).UnixNano())
	x.dropNext()
}

func (x *Index) dropNext() {
	x.toCopy = nil
	if next := x.next.Swap(nil); next != nil {
		next.Close()
	}
}
