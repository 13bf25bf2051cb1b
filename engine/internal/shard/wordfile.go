package shard

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/engine/internal/relevance"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/yield"
	"github.com/vectord/vectord/storage"
)

// The word index of a shard is saved in a file, so that a start need not analyze all texts again.
//
// The file has a stamp for each slot, which is a hash of the point's id and version. A start
// compares the stamps with the slots, and reads only the points that differ. So the file may be of
// any age, and needs no change feed. It must only not be newer than the rows: the log would then
// give its versions to other writes.

// wordFile is the state of a shard's file.
type wordFile struct {
	// unsaved estimates what a start would have to read besides the file, in bytes of payloads.
	unsaved atomic.Int64

	mu       sync.Mutex // held during merges and saves; guards the fields below
	exists   bool       // the file may exist
	dropped  bool       // the shard was dropped, so it gets no file again
	lastSeen int64      // unsaved, at the last call of SaveTextsIfDue
	dueSince time.Time  // zero: no save is due
	failedAt time.Time  // of the last save that has failed
}

const (
	// slotCostBytes is the time to read a point, as the bytes of text that take as long to analyze.
	slotCostBytes = 200

	// A save takes time in proportion to the whole index. It is due when the unsaved payloads have
	// 1/unsavedShare of the index's size, which is about a twentieth of all texts. A start reads
	// less than unsavedBytesMin in a few milliseconds, so small collections need no file.
	unsavedShare    = 4
	unsavedBytesMin = 256 << 10
	// A save that is due waits for a pause of the writes, but at most for saveDelayMax. That is also
	// the backoff after an error.
	saveDelayMax = 30 * time.Second
)

func wordFileName(shard uint32) string { return fmt.Sprintf("shard-%d.words", shard) }

// OfWordFile returns the shard whose word index is in a derived file. ok is false for the names of
// other files.
func OfWordFile(name string) (shard uint32, ok bool) {
	digits := strings.TrimSuffix(strings.TrimPrefix(name, "shard-"), ".words")
	number, err := strconv.ParseUint(digits, 10, 32)
	return uint32(number), err == nil && name == wordFileName(uint32(number))
}

// stampSeed returns the seed of the stamps in a collection with a tenant field, which may be nil.
// The sessions in the index depend on this field.
func stampSeed(tenant payload.Path) uint64 { return xxh3.HashString(tenant.String()) }

// stamp returns the relevance.Point.Stamp of a slot, or 0 if it is empty.
func (s *Shard) stamp(slot uint32, seed uint64) uint64 {
	w, ok := s.slots.words(slot)
	if !ok {
		return 0
	}

	var b [24]byte
	binary.LittleEndian.PutUint64(b[0:], w.stamp)
	binary.LittleEndian.PutUint64(b[8:], w.high)
	binary.LittleEndian.PutUint64(b[16:], w.low)
	return xxh3.HashSeed(b[:], seed) | 1
}

// loadTexts reads the word index if it is among the shard's files, and finds the stale slots. The
// slots and the payload indexes must be loaded.
func (s *Shard) loadTexts(files []string) error {
	t := s.texts()
	if slices.Contains(files, wordFileName(s.ID)) {
		t.used.Store(true)
		if err := s.adoptWordFile(t); err != nil {
			return err
		}
	}

	seed := stampSeed(s.Fields.TenantPath())
	var stale []uint32
	for slot := range max(s.allocator.next, t.index.Slots()) {
		switch stamp := s.stamp(slot, seed); stamp {
		case t.index.Stamp(slot):
		case 0:
			t.index.Update(slot, relevance.Point{})
			t.file.unsaved.Add(slotCostBytes)
		default:
			stale = append(stale, slot)
		}
	}
	t.changed(stale...)
	return nil
}

// adoptWordFile takes the index from the file, or removes the file if it cannot be used.
func (s *Shard) adoptWordFile(t *texts) error {
	x, through, err := readWordFile(s.Store, s.ID)
	if applied := s.through.Load(); err == nil && through > applied {
		err = fmt.Errorf("covers the log to %d, storage ends at %d", through, applied)
	}
	if err != nil {
		s.Indexing.Log.Warn("the saved word index cannot be used and is built again", "shard", s.ID, "error", err)
		return s.Store.RemoveFile(wordFileName(s.ID))
	}

	t.index = x
	t.file.exists = true
	return nil
}

func readWordFile(store *storage.Store, shard uint32) (x *relevance.Index, through uint64, err error) {
	f, size, err := store.OpenFile(wordFileName(shard))
	if err != nil {
		return nil, 0, err
	}
	content := make([]byte, size)
	_, err = io.ReadFull(f, content)
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, 0, err
	}

	x, origin, err := relevance.Load(content)
	if err != nil {
		return nil, 0, err
	}
	if origin.Shard != shard {
		return nil, 0, fmt.Errorf("written for shard %d", origin.Shard)
	}
	return x, origin.Through, nil
}

// DamagedWordFiles reads all saved word indexes of a store, and describes the damage of each.
func DamagedWordFiles(ctx context.Context, store *storage.Store) (problems []string, err error) {
	names, err := store.ListFiles()
	if err != nil {
		return nil, err
	}

	for _, name := range names {
		shard, ok := OfWordFile(name)
		if !ok {
			continue
		}
		if _, _, damage := readWordFile(store, shard); damage != nil && !errors.Is(damage, relevance.ErrOtherVersion) {
			problems = append(problems, fmt.Sprintf("word index in %s, which the next start builds again: %v", name, damage))
		}
		if err := context.Cause(ctx); err != nil {
			return nil, err
		}
	}
	return problems, nil
}

// mergeIfDue makes the index compact if many slots have changed. It does not wait for a running
// merge.
func (t *texts) mergeIfDue(next func() error) error {
	if !t.index.MergeDue() || !t.file.mu.TryLock() {
		return nil
	}
	defer t.file.mu.Unlock()
	return t.index.Merge(next)
}

func (t *texts) saveDue() bool {
	return t.file.unsaved.Load() >= max(unsavedBytesMin, t.index.MemoryBytes()/unsavedShare)
}

// SaveTextsIfDue saves the word index if that spares the next start much work. Call it about once a
// second. It calls next regularly, and stops if that returns an error.
func (s *Shard) SaveTextsIfDue(now time.Time, next func() error) error {
	t := s.texts()
	f := &t.file
	f.mu.Lock()
	defer f.mu.Unlock()

	unsaved := f.unsaved.Load()
	writesPause := unsaved == f.lastSeen
	f.lastSeen = unsaved
	if !t.saveDue() {
		f.dueSince = time.Time{}
		return nil
	}

	if f.dueSince.IsZero() {
		f.dueSince = now
	}
	waitsForPause := !writesPause && now.Sub(f.dueSince) < saveDelayMax
	if waitsForPause || now.Sub(f.failedAt) < saveDelayMax {
		return nil
	}

	err := s.saveWordFile(t, next)
	if err != nil {
		f.failedAt = now
	}
	return err
}

// SaveTexts saves the word index before a stop, unless hardly anything has changed.
func (s *Shard) SaveTexts() error {
	t := s.textsOrNil.Load()
	if t == nil || t.file.unsaved.Load() < unsavedBytesMin {
		return nil
	}

	t.file.mu.Lock()
	defer t.file.mu.Unlock()
	return s.saveWordFile(t, func() error { return nil })
}

// PurgeTexts returns when neither the word index nor its file has a trace of a text that was
// deleted or replaced before the call.
func (s *Shard) PurgeTexts(ctx context.Context) error {
	t := s.textsOrNil.Load()
	if t == nil {
		return nil
	}
	if t.index.Slots() == 0 && !t.used.Load() {
		return nil // the shard has no word index
	}

	var pace yield.Pace
	next := func() error {
		pace.Next()
		return context.Cause(ctx)
	}
	if err := s.IndexTexts(next); err != nil {
		return err
	}

	t.file.mu.Lock()
	defer t.file.mu.Unlock()
	if !t.file.exists {
		return t.index.Merge(next)
	}

	err := s.saveWordFile(t, next)
	if err == nil || ctx.Err() != nil {
		return err
	}
	s.Indexing.Log.Warn("a purge could not replace the saved word index, and removes it", "shard", s.ID, "error", err)
	t.file.unsaved.Add(max(unsavedBytesMin, t.index.MemoryBytes())) // so that it is written later
	return s.removeWordFile(t)
}

// saveWordFile replaces the file. The caller holds t.file.mu.
func (s *Shard) saveWordFile(t *texts, next func() error) error {
	if t.file.dropped {
		return nil
	}
	unsaved := t.file.unsaved.Load()
	snapshot, err := t.index.Snapshot(next)
	if err != nil {
		return err
	}
	origin := relevance.Origin{Shard: s.ID, Through: s.through.Load()} // after the snapshot, so that it covers it

	t.file.exists = true // even after an error
	err = s.Store.WriteFile(wordFileName(s.ID), func(w io.Writer) error {
		if err := snapshot.Save(yield.Writer(w), origin); err != nil {
			return err
		}
		// The index may have writes that are not durable yet. After a power cut, the file would then be
		// newer than the rows, and so useless.
		return s.Store.Sync()
	})
	if err != nil {
		return fmt.Errorf("save the word index of shard %d: %w", s.ID, err)
	}

	t.file.unsaved.Add(-unsaved)
	t.file.dueSince = time.Time{}
	return nil
}

// removeWordFile removes the file, if there is one. The caller holds t.file.mu.
func (s *Shard) removeWordFile(t *texts) error {
	if !t.file.exists {
		return nil
	}
	if err := s.Store.RemoveFile(wordFileName(s.ID)); err != nil {
		return err
	}
	t.file.exists = false
	return nil
}

// dropTexts removes the file of a dropped shard for good.
func (s *Shard) dropTexts() {
	t := s.textsOrNil.Load()
	if t == nil {
		return
	}

	t.file.mu.Lock()
	defer t.file.mu.Unlock()
	t.file.dropped = true
	if err := s.removeWordFile(t); err != nil {
		s.Indexing.Log.Error("remove the word index of a dropped shard", "shard", s.ID, "error", err)
	}
}
