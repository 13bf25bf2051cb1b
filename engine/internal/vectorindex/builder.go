package vectorindex

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index/hnsw"
	"github.com/vectord/vectord/index/quant"
	"github.com/vectord/vectord/internal/service"
)

const (
	loadVectorsMax = 65_536   // most vectors to read into b.buffer at once; if there are more, all go to b.cold
	loadBytesMax   = 64 << 10 // without a graph, a start leaves more than this in b.cold until it is used
	moveBatch      = 1024     // vectors moved to the graph at a time, unless more are faster
	trainSampleMax = 20_000   // vectors that the quantizer is trained on, at most
	trainSampleMin = 2500     // the same if memory is short

	// Scanning a row costs at least one cache line of codes, so vectors with fewer dimensions count
	// as if they had scanDim dimensions.
	scanDim = 64

	// One pass over all links unlinks any number of deleted nodes. To keep the cost per delete
	// constant, a pass waits until 1/unlinkShare of the nodes are deleted. Until then, new vectors
	// that need the slots of deleted nodes wait too, and every search scans them. Therefore a pass
	// also starts when unlinkBlockedMax such vectors wait, or unlinkInterval after the last pass.
	unlinkMin        = 256
	unlinkShare      = 50
	unlinkBlockedMax = 1024
	unlinkInterval   = time.Second

	// A checkpoint takes time in proportion to all nodes, and saves the next start from repeating
	// the changed ones. So it is due after checkpointAgeMin if all nodes have changed, and later in
	// inverse proportion if fewer have, but after checkpointAgeMax at the latest. Writing
	// checkpointNodesFree nodes costs next to nothing, so they count as changed.
	checkpointAgeMin    = 30 * time.Second
	checkpointAgeMax    = time.Hour
	checkpointNodesFree = 1000
	// feedEntriesMax is how many log entries the change feed keeps while there is no graph.
	feedEntriesMax = 10_000
)

// builder does the background work of an Index. It moves vectors into the graph (moves.go), unlinks
// deleted nodes, replaces the graph (rebuild.go), writes checkpoints (checkpoint.go) and pages
// codes out and in (paging.go). One goroutine does all this: kick starts it, and it ends when
// nothing is left to do.
type builder struct {
	*tiers
	*tuning
	shared *Resources
	files  files
	codes  *codeStore
	paging paging

	// Only the goroutine uses these five fields.
	panics      int       // since the last run that has succeeded
	gatherBegan time.Time // when the waiting vectors began to wait for more; zero: they do not
	gathered    bool      // vectors have waited for more during this run
	toCopy      []uint32  // the slots that the next graph may still lack
	unlinkedAt  time.Time // time of the last unlinking

	settling     atomic.Int64 // running calls of settle, during which no vectors are gathered
	rebuilds     atomic.Int64 // how often a graph was replaced or dropped since the start
	rebuildAfter atomic.Int64 // no rebuild begins before this time; nanoseconds since the Unix epoch
	trainedSince atomic.Int64 // vectors added since the codes were trained, or since the start
	trainedOn    atomic.Int64 // how many vectors there were when the codes were trained, or at the start
	savedAt      atomic.Int64 // of the last attempt to write a checkpoint; milliseconds since the Unix epoch
	// trimmed is the log index up to which the change feed was trimmed while there was no graph.
	trimmed atomic.Uint64
	// These count the calls of awaitPurge, and the calls that the goroutine has served.
	purgesWanted, purgesDone atomic.Uint64
	failed                   atomic.Pointer[error] // why the work last failed; nil if it did not

	wait    sync.WaitGroup  // for the goroutine
	runMu   sync.Mutex      // guards changes of the fields below
	stop    context.Context // ends the work; equals shared.Stop before the first run
	cancel  context.CancelFunc
	halted  bool // no new work may begin
	running bool
}

func newBuilder(r *Resources, of *tiers, t *tuning) *builder {
	b := &builder{
		tiers:  of,
		tuning: t,
		shared: r,
		files:  r.Store,
		codes:  &codeStore{files: r.Store, set: of.set},
		stop:   r.Stop,
	}
	b.savedAt.Store(time.Now().UnixMilli())
	b.trimmed.Store(of.shard.Through.Load())
	return b
}

// kick starts the goroutine if there is work and it is not running.
func (b *builder) kick() {
	if !b.hasWork() {
		return
	}

	b.runMu.Lock()
	defer b.runMu.Unlock()
	if b.running || b.halted || b.shared.Stop.Err() != nil {
		return
	}

	if b.cancel == nil {
		b.stop, b.cancel = context.WithCancel(b.shared.Stop)
	}
	b.running = true
	b.wait.Go(b.run)
}

// run is the goroutine that kick starts.
func (b *builder) run() {
	b.failed.Store(nil)
	err := service.Try(b.shared.Log, b.work)
	if err != nil {
		stopped := b.stop.Err() != nil
		damaged := errors.Is(err, hnsw.ErrDamaged) // the next run drops the graph
		if !stopped && !damaged {
			b.failed.Store(&err)
			b.shared.Log.Error("background indexing stopped, searches scan the vectors outside the graph",
				"of", b.set, "error", err)
		}
	}

	if _, panicked := errors.AsType[*service.Panic](err); panicked { // otherwise each write would repeat it
		b.panics++
		_ = service.Sleep(b.stop, service.PanicBackoff.After(b.panics))
	} else if err == nil {
		b.panics = 0
	}

	if b.gathered { // a bulk load has ended
		b.gatherBegan = time.Time{}
		b.gathered = false
		select {
		case b.shared.Loaded <- struct{}{}:
		default:
		}
	}

	b.runMu.Lock()
	defer b.runMu.Unlock()
	b.running = false
}

// work does everything that is due and returns when nothing is left.
func (b *builder) work() (err error) {
	for b.stop.Err() == nil && b.hasWork() {
		b.scrub()
		b.page()

		pause := false
		switch g := b.graph.Load(); {
		case g == nil:
			err = b.begin()
		case b.unwanted(g):
			err = b.dropGraph()
		default:
			pause, err = b.maintain()
		}
		if pause || err != nil {
			return err
		}
	}
	return nil
}

// maintain does one round of the work on an existing graph. pause says that the remaining work must
// wait for the next kick.
func (b *builder) maintain() (pause bool, err error) {
	if next := b.next.Load(); next != nil && next.Err() != nil {
		b.abandon(next.Err())
	}
	if b.purgeDue() {
		if err := b.purge(); err != nil {
			return false, err
		}
	}

	moved, blocked, err := b.gatherOrMove()
	if err != nil {
		return false, err
	}
	if err := b.rebuildSome(); err != nil {
		return false, err
	}

	// If the waiting vectors need slots that deleted nodes still occupy, only unlinking helps. For a
	// few of them, that is not worth another pass soon after the last one.
	g := b.graph.Load()
	stuck := moved == 0 && blocked > 0
	fewBlocked := blocked < min(unlinkBatch(g), unlinkBlockedMax)
	canWait := fewBlocked && time.Since(b.unlinkedAt) < unlinkInterval
	if (stuck && !canWait) || b.unlinkDue(g) {
		if err := b.unlink(); err != nil {
			return false, err
		}
		stuck = false
	}

	if b.checkpointDue() {
		if err := b.checkpoint(); err != nil {
			b.shared.Log.Error("could not write the graph's checkpoint, will try again; "+
				"without it a restart rebuilds the graph", "of", b.set, "error", err)
		}
	}
	return stuck && !b.rebuilding(), nil
}

// begin does the background work of an index without a graph: it creates the graph or trims the
// change feed.
func (b *builder) begin() error {
	if b.buildDue() && b.gathering(nil, time.Now()) {
		return b.gather()
	}
	if b.buildDue() {
		return b.create()
	}
	if !b.trimDue() {
		return nil
	}

	through := b.shard.Through.Load()
	if err := b.files.SyncAndTrim(b.set.Shard, b.shard.Feed.spare(through)); err != nil {
		return fmt.Errorf("trim the change feed: %w", err)
	}
	b.trimmed.Store(through)
	return nil
}

func (b *builder) settle() {
	b.settling.Add(1)
	defer b.settling.Add(-1)

	b.wait.Wait()
	for b.busy() {
		b.unlinkedAt = time.Time{}
		b.kick()
		b.wait.Wait()
	}
}

// halt ends the background work for good and waits until it has stopped.
func (b *builder) halt() {
	b.cancelWork()
	b.wait.Wait()
}

func (b *builder) cancelWork() {
	b.runMu.Lock()
	defer b.runMu.Unlock()
	b.halted = true // from now on kick starts no goroutine
	if b.cancel != nil {
		b.cancel()
	}
}

func (b *builder) stopped() bool {
	b.runMu.Lock()
	defer b.runMu.Unlock()
	return b.halted || b.shared.Stop.Err() != nil
}

// buildThreshold returns how many vectors make a graph worth its memory; negative means never.
func (b *builder) buildThreshold() int {
	kib := b.spec.Load().thresholdKiB
	if kib == 0 {
		return -1
	}

	vectorBytes := 4 * max(b.dim, scanDim)
	return max(1, kib*1024/vectorBytes)
}

// hasWork reports whether any background work is due.
func (b *builder) hasWork() bool {
	g := b.graph.Load()
	if g == nil {
		return b.buildDue() || b.trimDue() || b.paging.step.Load() != nil
	}

	switch {
	case b.unwanted(g):
		return true
	case b.mayIndex() && (b.Waiting() > 0 || b.rebuildDue(g)):
		return true
	case b.rebuilding(), b.unlinkDue(g), b.checkpointDue(), b.purgeDue():
		return true
	}
	return b.paging.step.Load() != nil || b.paging.scrubDue.Load()
}

// rebuilding reports whether a graph is being built that will replace the present one.
func (b *builder) rebuilding() bool { return b.next.Load() != nil }

// busy reports whether vectors wait for the graph, or the graph waits to be replaced or dropped.
func (b *builder) busy() bool {
	threshold := b.buildThreshold()
	waiting := b.Waiting()
	g := b.graph.Load()

	indexes := threshold >= 0
	enoughWait := waiting > 0 && (g != nil || waiting >= threshold)
	switch {
	case indexes && enoughWait:
		return true
	case g != nil && b.unwanted(g):
		return true
	case g != nil && indexes && !b.asConfigured(g):
		return true
	}
	return b.rebuilding()
}

// unwanted reports whether the graph must be dropped, because it is damaged or the collection is
// configured to have none.
func (b *builder) unwanted(g *hnsw.Graph) bool { return g.Err() != nil || b.spec.Load().HNSW.M == 0 }

// mayIndex reports whether vectors may move into an existing graph.
func (b *builder) mayIndex() bool {
	return b.buildThreshold() >= 0 && !b.shared.Budget.IndexingPaused()
}

// buildDue reports whether there are enough vectors for a first graph.
func (b *builder) buildDue() bool {
	threshold := b.buildThreshold()
	return threshold >= 0 && b.Waiting() >= threshold
}

// trimDue reports whether the change feed has grown although no checkpoint needs it.
func (b *builder) trimDue() bool { return b.shard.Through.Load() > b.trimmed.Load()+feedEntriesMax }

// unlinkDue reports whether enough deleted nodes wait in the graph to be unlinked.
func (b *builder) unlinkDue(g *hnsw.Graph) bool { return g.Deleted() > unlinkBatch(g) }

// unlinkBatch returns how many deleted nodes are worth a pass over all links.
func unlinkBatch(g *hnsw.Graph) int { return max(unlinkMin, g.Len()/unlinkShare) }

func (b *builder) checkpointDue() bool {
	unsaved := b.unsaved.Load()
	g := b.graph.Load()
	if unsaved == 0 || g == nil {
		return false
	}
	return time.Since(time.UnixMilli(b.savedAt.Load())) >= checkpointAge(g.Len(), unsaved)
}

// checkpointAge returns how long after the previous checkpoint the next one is due.
func checkpointAge(nodes int, changed int64) time.Duration {
	nodesPerChange := float64(nodes) / float64(changed+checkpointNodesFree)
	age := float64(checkpointAgeMin) * max(nodesPerChange, 1)
	return time.Duration(min(age, float64(checkpointAgeMax)))
}

// create trains the quantizer on the waiting vectors and creates an empty graph.
func (b *builder) create() error {
	slots := b.appendOutside(nil)
	waiting := len(slots)
	sample, release, err := b.sample(slots)
	defer release()
	if err != nil {
		return err
	}
	if len(sample) == 0 {
		return nil // everything was deleted meanwhile
	}

	g, err := b.newGraph(sample)
	if err != nil {
		return err
	}
	b.trainedOn.Store(int64(waiting))
	b.SetMeasured(Measurement{}) // of an earlier graph

	// From here on, the feed must keep all changes, because the next start needs the changes that
	// the first checkpoint does not contain.
	b.shard.Feed.set(b.set.Number, b.shard.Through.Load())
	b.graph.Store(g)
	return nil
}

// move is a vector that leaves a graph.
type move struct {
	slot   uint32
	vector []float32
}

// dropGraph removes the graph and frees its memory. Its vectors move to b.buffer if all of them fit
// there, and otherwise to b.cold.
func (b *builder) dropGraph() error {
	b.dropNext()
	g := b.graph.Load()
	slots := g.AppendLive(nil)

	var moves []move
	allFit := len(slots) <= loadVectorsMax && b.fitsBuffer(b.buffer.Len()+len(slots))
	if allFit {
		err := b.vectors.Vectors(b.set, slots, func(slot uint32, v []float32) error {
			moves = append(moves, move{slot, slices.Clone(v)})
			return b.stop.Err()
		})
		if err != nil {
			return fmt.Errorf("read vectors: %w", err)
		}
	}

	b.takeBack(g, moves)
	g.Close()
	b.unsaved.Store(0)
	b.rebuilds.Add(1) // so that no measurement of this graph counts for the next one

	// A start without the file reads the vectors from storage, so the feed is not needed any more.
	if err := b.removeCheckpoint(); err != nil {
		return err
	}
	b.shard.Feed.drop(b.set.Number)

	if err := g.Err(); err != nil {
		b.shared.Metrics.rebuilds.Inc()
		b.shared.Log.Warn("the graph is built again, searches scan meanwhile", "of", b.set, "error", err)
		return nil
	}
	b.shared.Log.Info("the graph was dropped, searches compare with all vectors", "of", b.set)
	return nil
}

// sample reads up to trainSampleMax vectors of the slots, evenly spread, or fewer if memory is
// short. It overwrites slots. The caller calls release after the training, also if there is an
// error.
func (b *builder) sample(slots []uint32) (vectors [][]float32, release func(), err error) {
	vectorBytes := int64(2 * 4 * b.dim) // with what training makes of the vector
	sizeMax := trainSampleMax
	for sizeMax > trainSampleMin {
		size := min(sizeMax, len(slots))
		if b.shared.hasRoom(int64(size) * vectorBytes) {
			break
		}
		sizeMax /= 2
	}

	stride := max(1, (len(slots)+sizeMax-1)/sizeMax)
	chosen := slots[:0]
	for i := 0; i < len(slots); i += stride {
		chosen = append(chosen, slots[i])
	}

	release = b.shared.reserve(int64(len(chosen)) * vectorBytes)
	err = b.vectors.Vectors(b.set, chosen, func(_ uint32, v []float32) error {
		vectors = append(vectors, slices.Clone(v))
		return b.stop.Err()
	})
	if err != nil {
		return nil, release, fmt.Errorf("read a sample of vectors: %w", err)
	}
	return vectors, release, nil
}

// newGraph returns an empty graph with the configured codec, trained on the sample.
func (b *builder) newGraph(sample [][]float32) (*hnsw.Graph, error) {
	codec, err := b.train(sample)
	if err != nil {
		return nil, fmt.Errorf("train the quantizer: %w", err)
	}

	m, efConstruct := b.linksWanted()
	g, err := hnsw.New(codec, hnsw.Config{M: m, EfConstruction: efConstruct, MaxLayers: b.spec.Load().HNSW.MaxLayers})
	if err != nil {
		return nil, fmt.Errorf("create the graph: %w", err)
	}
	return g, nil
}

func (b *builder) train(sample [][]float32) (quant.Codec, error) {
	switch q := b.spec.Load().quantization; b.codecWanted() {
	case api.CodecFloat32:
		return quant.NewFloat32(b.distance, b.dim)
	case api.CodecBinary:
		return quant.TrainBinary(b.distance, b.dim, sample)
	case api.CodecProduct:
		return quant.TrainProduct(b.distance, b.dim, sample, q.Compression)
	default:
		codec, err := quant.TrainWithin(b.distance, b.dim, sample, q.Quantile)
		if err != nil || codec.Suits(sample) {
			return codec, err
		}

		b.shared.Log.Warn("int8 codes would lose neighbors of these vectors, so their graph uses float32", "of", b.set)
		b.remedies.And(^uint32(MoreLinks)) // the codes explain why walks have missed neighbors
		b.AddRemedy(FinerCodes)
		return quant.NewFloat32(b.distance, b.dim)
	}
}

func (b *builder) follow(spec *Spec) {
	old := b.spec.Swap(spec)
	if old.quantization != spec.quantization || old.HNSW.M != spec.HNSW.M {
		b.remedies.Store(0) // they were for the old graph settings
		b.measured.Store(nil)
		b.saveTuning()
		b.rebuildAfter.Store(0)
	}
	if old.HNSW != spec.HNSW {
		b.SetMeasured(Measurement{})
	}

	if g := b.graph.Load(); g != nil {
		_, ef := b.linksWanted()
		g.SetEfConstruction(ef)
	}
}

func (b *builder) status() Status {
	s := Status{Busy: b.busy(), Rebuilding: b.rebuilding(), Outliers: b.outlierCount(),
		CodesOnDisk: b.codesOnDisk()}
	if err := b.failed.Load(); err != nil {
		s.Err = *err
	}
	return s
}

func (b *builder) save() error {
	b.halt()
	if b.unsaved.Load() == 0 {
		return nil
	}

	err := b.checkpoint()
	if errors.Is(err, hnsw.ErrDamaged) {
		return nil // the next start verifies the previous checkpoint
	}
	return err
}

func (b *builder) close() {
	b.halt()
	b.dropNext()
	if g := b.graph.Load(); g != nil {
		g.Close()
	}
}

func (b *builder) drop() {
	b.close()
	b.shard.Feed.drop(b.set.Number) // the background work that could set it again has ended
	if err := errors.Join(b.removeCheckpoint(), b.files.RemoveFile(tuningName(b.set))); err != nil {
		b.shared.Log.Error("remove the files of dropped vectors", "of", b.set, "error", err)
	}
}

// codecWanted returns the name of the codec that the graph should have.
func (b *builder) codecWanted() string {
	codec := b.spec.Load().quantization.Codec
	if b.has(Int8Codes) {
		codec = api.CodecInt8
	}
	if codec == api.CodecInt8 && (b.has(FinerCodes) || quant.Float32AsSmall(b.distance, b.dim)) {
		return api.CodecFloat32
	}
	return codec
}

// linksWanted returns the M and the EfConstruct that the graph should have.
func (b *builder) linksWanted() (m, efConstruct int) {
	h := &b.spec.Load().HNSW
	if b.has(MoreLinks) {
		return 2 * h.M, 2 * h.EfConstruct
	}
	return h.M, h.EfConstruct
}
