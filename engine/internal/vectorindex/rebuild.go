package vectorindex

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index/hnsw"
	"github.com/vectord/vectord/index/quant"
)

// This file replaces the graph of an index by one with new codes. That happens if the configuration
// changes, or if new vectors no longer fit the codes.
//
// The codes of the next graph are trained on a sample of the stored vectors. The graph is then
// filled from storage, while searches still use the old one.
//
// In the meantime, a vector that moves into the old graph is copied to the next graph at once. A
// vector that is removed is deleted from both graphs while mu is held. So when all nodes of the old
// graph have been copied, the next graph is complete and replaces the old one. A search that was
// still using the old graph notices this and searches again (see onGraph).
//
// The next graph is not saved before it has replaced the old one. If the node stops, the next start
// loads the old graph and the rebuild begins again.

const (
	// outlierBytesMax bounds the vectors that stay out of the graph because its codes cannot represent
	// them. Every search compares all of these, so the codes are trained again if there are more.
	outlierBytesMax = 4 << 20

	// The codes are also trained again if the vectors that stay out of the graph are more than
	// 1/driftGrowth of those in the graph.
	//
	// If outlierBytesMax is exceeded soon after a training, int8 codes do not suit the data, and the
	// next graph uses finer codes. "Soon" means that fewer vectors were added than 1/driftGrowth of
	// those in the graph.
	driftGrowth = 4

	// If the codes were trained on few vectors, they are trained again when the graph has
	// trainGrowth times as many vectors, unless these confirm them.
	trainGrowth = 10

	// After a rebuild has failed or found too little memory, the next one begins no earlier than
	// rebuildRetry later.
	rebuildRetry = time.Minute
)

// rebuildDue reports whether the graph is being replaced or should be.
func (b *builder) rebuildDue(g *hnsw.Graph) bool {
	if b.next.Load() != nil {
		return true
	}
	return (!b.asConfigured(g) || b.outgrown(g)) && time.Now().UnixNano() >= b.rebuildAfter.Load()
}

// asConfigured reports whether the graph has the configured codes and links.
func (b *builder) asConfigured(g *hnsw.Graph) bool {
	q := b.spec.Load().quantization
	m, _ := b.linksWanted()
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
	return g.Codec().Name() == b.codecWanted() && g.Config().M == m
}

func (b *builder) configured() bool {
	g := b.graph.Load()
	return g != nil && b.next.Load() == nil && b.asConfigured(g)
}

// outgrown reports whether the codes of the graph should be trained again, because too many vectors
// do not fit them or because they were trained on few vectors.
func (b *builder) outgrown(g *hnsw.Graph) bool {
	if g.Codec().Name() == api.CodecFloat32 {
		return false
	}
	if on := max(int(b.trainedOn.Load()), outliersMin); on < trainSampleMax && g.Len() >= trainGrowth*on {
		return true
	}
	return b.drifted(g)
}

// drifted reports whether too many vectors do not fit the codes of the graph.
func (b *builder) drifted(g *hnsw.Graph) bool {
	outliers := b.outlierCount()
	return outliers > outliersMin && (outliers*driftGrowth > g.Len() || b.tooManyOutliers())
}

// confirms reports whether the graph can keep its codes although a larger sample exists. They must
// be int8 codes that were trained on enough vectors, fit nearly all later ones, and are fine enough
// for the sample. Other codecs cannot tell.
func (b *builder) confirms(g *hnsw.Graph, sample [][]float32) bool {
	b.mu.Lock()
	unfit := len(b.outliers) + b.tolerated
	b.mu.Unlock()
	codec, ok := g.Codec().(*quant.Scalar)
	return ok && b.trainedOn.Load() >= trainSampleMin && unfit <= g.Len()/toleratedShare && codec.Suits(sample)
}

// tooManyOutliers reports whether comparing the vectors that do not fit the codes takes too long.
func (b *builder) tooManyOutliers() bool { return b.outlierCount()*4*b.dim > outlierBytesMax }

// outliersMin is the number of vectors that may always stay out of a graph, whatever their length.
const outliersMin = 100

// rebuildSome does the next step of a rebuild that is due: it begins the rebuild, copies some
// nodes, or ends it.
func (b *builder) rebuildSome() error {
	g, next := b.graph.Load(), b.next.Load()
	switch {
	case g == nil || !b.rebuildDue(g):
		return nil
	case next == nil:
		return b.beginRebuild(g)
	case b.shared.Budget.IndexingPaused():
		b.abandon(errNoRoom)
		return nil
	case b.buildThreshold() < 0 || !b.asConfigured(next):
		b.dropNext() // the configuration has changed again
		return nil
	case len(b.toCopy) == 0:
		b.swap(g, next)
		return nil
	}
	return b.copySome(g, next)
}

var errNoRoom = fmt.Errorf("the memory limit leaves no room for a second graph")

// beginRebuild trains new codes on stored vectors and creates the next graph.
func (b *builder) beginRebuild(g *hnsw.Graph) error {
	if !b.mayIndex() {
		return nil
	}
	reason := rebuildDrift
	if !b.asConfigured(g) {
		reason = rebuildConfig
	}
	if b.tooManyOutliers() && b.trainedSince.Load() < int64(g.Len()/driftGrowth) {
		b.AddRemedy(FinerCodes)
	}
	slots := g.AppendLive(nil)
	sample, release, err := b.sample(b.appendOutside(slices.Clone(slots)))
	defer release()
	if err != nil {
		return err
	}
	if len(sample) == 0 {
		b.abandon(fmt.Errorf("no vectors to train codes on"))
		return nil
	}
	if reason == rebuildDrift && !b.drifted(g) && b.confirms(g, sample) {
		b.trainedOn.Store(int64(len(slots)))
		return nil
	}
	next, err := b.newGraph(sample)
	if err == nil && !b.shared.Budget.HasRoom(int64(g.Len())*int64(next.LinkBytes())) {
		err = errNoRoom
	}
	if err != nil {
		b.abandon(err)
		return nil
	}
	b.shared.Log.Info("rebuilding the graph with new codes, searches use the old one until then", "of", b.set,
		"reason", reason, "from", g.Codec().Name(), "to", next.Codec().Name(), "vectors", len(slots))
	b.shared.Metrics.retrainings.WithLabelValues(reason).Inc()
	// Insert in random order. If vectors were inserted by topic, or drifted over time, searches of
	// the graph would miss the early ones. But codes that are paged out must come in the order of
	// their slots, or all their files would be written again and again.
	if !b.spec.Load().CodesOnDisk && b.shared.Budget.HasRoom(int64(g.Len())*int64(next.SlotBytes())) {
		rand.New(rand.NewPCG(0, 0)).Shuffle(len(slots), func(i, j int) { slots[i], slots[j] = slots[j], slots[i] })
	}
	b.toCopy = slots
	b.next.Store(next)
	return nil
}

// Reasons for replacing a graph.
const (
	rebuildConfig = "config"
	rebuildDrift  = "drift"
)

// copySome copies some nodes of the graph into the next one. New vectors wait meanwhile, so it
// takes few if clients search.
func (b *builder) copySome(g, next *hnsw.Graph) error {
	size := b.batchSize(next)
	if b.searched(time.Now()) {
		least, _ := next.BatchSizes()
		size = min(size, 2*least)
	}
	slots := b.toCopy[:min(size, len(b.toCopy))]
	b.toCopy = b.toCopy[len(slots):]
	slices.Sort(slots) // storage reads them faster
	return b.copyNodes(g, next, slots)
}

// copyNodes inserts the vectors of the graph's live nodes in the given slots into the next graph,
// unless that has them already. If this fails, it gives up the rebuild.
func (b *builder) copyNodes(g, next *hnsw.Graph, slots []uint32) error {
	err := b.insert(next, slots, func(slots []uint32, use func(uint32, []float32) error) error {
		var missing []uint32
		func() {
			b.mu.Lock()
			defer b.mu.Unlock()
			for _, slot := range slots {
				if g.Live(slot) && !next.Occupied(slot) {
					missing = append(missing, slot)
					b.markMoving(slot)
				}
			}
		}()
		return b.vectors.Vectors(b.set, missing, use)
	}, nil)
	if err != nil && b.stop.Err() == nil {
		b.abandon(err)
	}
	return b.stop.Err()
}

// swap replaces the graph by the next one. It closes the old graph once no search uses it.
func (b *builder) swap(g, next *hnsw.Graph) {
	b.mu.Lock() // so that Apply cannot miss both graphs
	b.graph.Store(next)
	b.next.Store(nil)
	clear(b.outliers) // vectors that fit the new codes will move into the graph
	b.tolerated = 0
	b.mu.Unlock()
	b.rebuilds.Add(1)
	b.SetMeasured(Measurement{})
	b.trainedSince.Store(0)
	b.trainedOn.Store(int64(next.Len()))
	b.toCopy = nil
	b.unsaved.Add(int64(next.Len())) // the saved checkpoint contains the old graph
	g.Close()
	b.shared.Log.Info("the graph was replaced", "of", b.set, "codec", next.Codec().Name(), "vectors", next.Len())
}

// abandon gives up a rebuild and blocks new ones for a while.
func (b *builder) abandon(err error) {
	b.shared.Log.Warn("the graph was not rebuilt with new codes, searches use the old one until the next attempt",
		"of", b.set, "error", err)
	b.rebuildAfter.Store(time.Now().Add(rebuildRetry).UnixNano())
	b.dropNext()
}

func (b *builder) dropNext() {
	b.toCopy = nil
	if next := b.next.Swap(nil); next != nil {
		next.Close()
	}
}
