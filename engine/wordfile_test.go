package engine

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage/storagetest"
)

// wordBench is a textBench on a disk that may lose power. Its collection has one shard.
type wordBench struct {
	*textBench
	*clockBench
}

const wordFile = "shard-1.words"

// openWordBench opens the engine on a disk, and creates the collection if that is empty.
func openWordBench(t *testing.T, disk *storagetest.CrashFS) *wordBench {
	r := &replica{t: t, disk: disk}
	r.open()
	last, _, err := r.db.LastApplied()
	testutil.Must(t, err)

	c := &clockBench{r, &clockLog{r: r, last: last, now: int64(mustDate("2026-03-11T15:00")) / 1000}}
	c.start()
	r.db.models = schema.Models{toyModel{}}
	r.db.reader.Models = r.db.models
	r.engine.reader.Models = r.db.models

	if last == 0 {
		c.must(r.db.RaiseVersion(t.Context(), r.db.process.NewestVersion))
		c.must(r.engine.CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(toyDim, api.Cosine)))
	}
	return &wordBench{&textBench{t: t, engine: r.engine}, c}
}

// copied returns a bench on a copy of all that has reached the disk.
func (b *wordBench) copied(t *testing.T) *wordBench {
	c := openWordBench(t, b.disk.Crash(100, 0))
	c.stored = b.stored
	return c
}

func (b *wordBench) shard() *shard.Shard { return b.db.catalog.InUse()[0].Shards[0] }

// bulky is a memory whose metadata let a few writes make a save due.
var bulky = api.Memory{Metadata: fmt.Appendf(nil, `{"filler":%q}`, strings.Repeat("x", 32<<10))}

// save does the background work for the word index, as in a pause of the writes.
func (b *wordBench) save() {
	proceed := func() error { return nil }
	b.must(b.shard().IndexTexts(proceed))
	for range 2 {
		b.must(b.shard().SaveTextsIfDue(time.Now(), proceed))
	}
}

// file returns the content of the word file, or nil.
func (b *wordBench) file() []byte {
	f, _, err := b.store.OpenFile(wordFile)
	if err != nil {
		return nil
	}
	defer f.Close()

	content, err := io.ReadAll(f)
	b.must(err)
	return content
}

func (b *wordBench) replaceFile(content []byte) {
	b.must(b.store.WriteFile(wordFile, func(w io.Writer) error { return testutil.ErrOf(w.Write(content)) }))
}

var wordVocabulary = strings.Fields("train fare night ticket dentist tomorrow yesterday garden rose OPS-4711 May")

func randomText(rng *rand.Rand) string {
	words := make([]string, 1+rng.IntN(6))
	if rng.IntN(8) == 0 {
		words = make([]string, 300)
	}
	for i := range words {
		words[i] = wordVocabulary[rng.IntN(len(wordVocabulary))]
	}
	return strings.Join(words, " ")
}

// change stores, edits, uses or deletes random memories.
func (b *wordBench) change(rng *rand.Rand) {
	ctx := b.replica.t.Context()
	ids := []api.PointID{api.NumberID(1 + rng.Uint64N(b.stored+1))}
	edit := api.Operation{Kind: api.OpSetPayload, Filter: schema.WithIDs(ids), Payload: fmt.Appendf(nil, `{"text":%q}`, randomText(rng))}

	switch rng.IntN(6) {
	case 0:
		b.must(b.clockBench.write(api.Operation{Kind: api.OpDelete, IDs: ids}))
	case 1:
		b.must(b.clockBench.write(edit))
	case 2:
		b.must(testutil.ErrOf(b.replica.engine.TouchMemories(ctx, "c", ids)))
	default:
		like := bulky
		like.Scope.SessionID = []string{"", "a", "b"}[rng.IntN(3)]
		b.remember(like, randomText(rng), randomText(rng))
	}
}

// answers describes the hits of some questions, with all parts of their scores.
func (b *wordBench) answers() (all string) {
	for _, question := range []string{"train ticket", "dentist tomorrow", "rose OPS-4711", "garden in May"} {
		for _, h := range b.ask(api.MemoryQuery{Text: question, Limit: 10}) {
			all += fmt.Sprintln(question, h.ID, h.Score, h.Parts, h.Passage)
		}
	}
	return all
}

// answersLikeRebuilt opens a disk with its word file and without it, and compares the answers.
func answersLikeRebuilt(t *testing.T, disk *storagetest.CrashFS) (hadFile bool) {
	t.Helper()
	b := openWordBench(t, disk)
	defer b.close()
	got := b.answers()
	hadFile = b.file() != nil

	b.must(b.store.RemoveFile(wordFile))
	rebuilt := b.copied(t)
	defer rebuilt.close()
	if want := rebuilt.answers(); got != want {
		t.Fatalf("got\n%swant\n%s", got, want)
	}
	return hadFile
}

// TestWordFileSurvivesPowerCuts cuts the power at random operations of the disk, during writes and
// saves.
func TestWordFileSurvivesPowerCuts(t *testing.T) {
	t.Parallel()
	for seed := range uint64(3) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			var mu sync.Mutex // guards the variables up to the disk
			var cuts []*storagetest.CrashFS
			cutting := false
			cutRng := rand.New(rand.NewPCG(seed, 1))
			var disk *storagetest.CrashFS
			disk = storagetest.NewCrashFS(func(operation string) {
				mu.Lock()
				defer mu.Unlock()
				oneIn := 60
				if strings.Contains(operation, "index") {
					oneIn = 4
				}
				if cutting && cutRng.IntN(oneIn) == 0 {
					cuts = append(cuts, disk.Crash(cutRng.IntN(101), cutRng.Uint64()))
				}
			})

			b := openWordBench(t, disk)
			b.remember(bulky, "the first")
			mu.Lock()
			cutting = true
			mu.Unlock()

			rng := rand.New(rand.NewPCG(seed, 2))
			for step := range 100 {
				b.change(rng)
				if step%15 == 0 {
					b.save()
				}
			}
			b.close()

			withFile := 0
			for _, cut := range append(cuts, disk.Crash(0, 0)) {
				if answersLikeRebuilt(t, cut) {
					withFile++
				}
			}
			if withFile < 5 {
				t.Errorf("only %d of %d power cuts have left a word file", withFile, len(cuts))
			}
		})
	}
}

// TestStartReadsOnlyChangedTexts counts the rows that the first search reads.
func TestStartReadsOnlyChangedTexts(t *testing.T) {
	t.Parallel()
	const memories = 1000
	b := openWordBench(t, storagetest.NewCrashFS(nil))
	b.remember(api.Memory{}, chatter(memories, 30, 1)...)
	(&memoryBench{b.clockBench}).indexed()

	f := func(what string, started *wordBench) {
		t.Helper()
		defer started.close()
		before := started.store.Metrics().RowsRead
		started.must(started.shard().IndexTexts(func() error { return nil }))
		if rows := started.store.Metrics().RowsRead - before; rows != 1 {
			t.Errorf("%s: the index has read %d rows, want the 1 that has changed", what, rows)
		}
		started.begins("dentist", memories+1)
	}

	b.save()
	b.remember(api.Memory{}, "dentist")
	f("after a kill", b.copied(t))

	b.must(b.store.RemoveFile(wordFile))
	again := b.copied(t)
	b.close()
	again.begins("dentist", memories+1)
	again.must(testutil.ErrOf(again.replica.engine.TouchMemories(t.Context(), "c", []api.PointID{api.NumberID(1)})))
	again.close()
	f("after a stop", again.copied(t))
}

// TestUnsavedWordsKeepACollectionAwake matters if the loop is busy with another collection. It
// would otherwise miss this one, and a kill would cost its whole index.
func TestUnsavedWordsKeepACollectionAwake(t *testing.T) {
	t.Parallel()
	b := openWordBench(t, storagetest.NewCrashFS(nil))
	defer b.close()
	f := func(when string, want bool) {
		t.Helper()
		if _, idle := b.db.idle(b.db.catalog.InUse()[0], time.Now()); idle != want {
			t.Errorf("%s: got idle %t, want %t", when, idle, want)
		}
	}

	b.remember(bulky, numbered("train %d", 10)...)
	f("before indexing", false)
	b.must(b.shard().IndexTexts(func() error { return nil }))
	f("before the save", false)
	b.save()
	f("after the save", true)
}

// TestWordFileNewerThanRows is about a backup, which may get a file with writes that its rows lack.
// The restored server gives the versions of these writes to other texts.
func TestWordFileNewerThanRows(t *testing.T) {
	t.Parallel()
	b := openWordBench(t, storagetest.NewCrashFS(nil))
	defer b.close()
	b.remember(api.Memory{}, "the first")
	backup := b.copied(t)

	b.remember(bulky, slices.Repeat([]string{"garden"}, 10)...)
	b.save()
	backup.replaceFile(b.file())
	backup.close()

	restored := backup.copied(t)
	restored.remember(bulky, slices.Repeat([]string{"train"}, 10)...)
	answersLikeRebuilt(t, restored.disk.Crash(100, 0))
	restored.close()
}

func TestDamagedWordFile(t *testing.T) {
	t.Parallel()
	b := openWordBench(t, storagetest.NewCrashFS(nil))
	defer b.close()
	b.remember(bulky, numbered("train %d", 10)...)
	b.save()

	damaged := b.file()
	damaged[len(damaged)/2] ^= 1
	b.replaceFile(damaged)

	problems, err := DamagedIndexes(t.Context(), b.store)
	if err != nil || len(problems) != 1 || !strings.Contains(problems[0], wordFile) {
		t.Errorf("got %q and %v, want one problem with the file", problems, err)
	}
	answersLikeRebuilt(t, b.disk.Crash(100, 0))
}

// TestPurgeOfWordFile looks for the hash of a word, which would reveal that word.
func TestPurgeOfWordFile(t *testing.T) {
	t.Parallel()
	hash := binary.LittleEndian.AppendUint32(nil, uint32(xxh3.HashString("swordfish")))
	b := openWordBench(t, storagetest.NewCrashFS(nil))
	secret := b.remember(bulky, append(numbered("train %d", 10), "swordfish")...) + 10
	b.save()

	b.textBench.write(api.Operation{Kind: api.OpDelete}, secret)
	if !bytes.Contains(b.file(), hash) {
		t.Fatal("the file never had the word")
	}
	restarted := b.copied(t)

	for _, b := range []*wordBench{b, restarted} {
		b.must(b.db.Purge(t.Context()))
		if file := b.file(); file == nil || bytes.Contains(file, hash) {
			t.Errorf("after the purge, the file has %d bytes, and the word unless it is gone", len(file))
		}

		b.must(testutil.ErrOf(b.replica.engine.DeleteCollection(t.Context(), "c")))
		b.must(b.db.Purge(t.Context()))
		if b.file() != nil {
			t.Error("the file has outlived its collection")
		}
		b.close()
	}
}
