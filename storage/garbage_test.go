package storage_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

// rowBench writes rows of random bytes, which do not compress.
type rowBench struct {
	*testing.T
	*storage.Store
	disk          storage.FS
	random        *rand.ChaCha8
	memTableBytes int64
}

const benchRowBytes = 16 << 10

func newRowBench(t *testing.T, capacity uint64) *rowBench {
	b := &rowBench{T: t, disk: storagetest.SmallDisk(capacity), random: rand.NewChaCha8([32]byte{}), memTableBytes: 4 << 20}
	b.open()
	t.Cleanup(func() { b.must(b.Close()) })
	return b
}

func (b *rowBench) open() {
	var err error
	b.Store, err = storage.Open(storage.Options{Dir: "/data", FS: b.disk, MemTableBytes: b.memTableBytes, Logger: slog.New(slog.DiscardHandler)})
	b.must(err)
}

func (b *rowBench) must(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func (b *rowBench) commit(fill func(*storage.Batch)) {
	b.Helper()
	batch := b.NewBatch()
	fill(batch)
	b.must(batch.CommitUnsynced())
}

func benchKey(i int) []byte { return fmt.Appendf(nil, "%06d", i) }

func (b *rowBench) put(from, to int) {
	value := make([]byte, benchRowBytes)
	for i := from; i < to; i++ {
		b.random.Read(value)
		b.commit(func(batch *storage.Batch) { batch.PutRow('x', benchKey(i), value) })
	}
}

func (b *rowBench) remove(from, to, step int) {
	for i := from; i < to; i += step {
		b.commit(func(batch *storage.Batch) { batch.DeleteRow('x', benchKey(i)) })
	}
}

// wait lets virtual time pass, and returns how often Reclaim has asked to release checkpoints.
func (b *rowBench) wait(d time.Duration) (releases int) {
	b.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
		b.must(b.Reclaim(b.Context(), func(context.Context) error { releases++; return nil }))
	}
	return releases
}

func (b *rowBench) mib() int64 { return storagetest.Size(b.disk, "/") >> 20 }

// TestReclaimOnlyAfterShrinking: data that grow or keep their size cause no compaction of the
// store's own.
func TestReclaimOnlyAfterShrinking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newRowBench(t, 1<<40)
		b.put(0, 640)
		for i := range 5 { // half of the rows come and go between two checks
			b.remove(i*320, (i+1)*320, 1)
			releases := b.wait(5 * time.Second)
			b.put((i+2)*320, (i+3)*320)
			if releases += b.wait(5 * time.Second); releases > 0 {
				t.Fatalf("a compaction in round %d", i)
			}
		}
		b.remove(5*320, 7*320, 50)
		if b.wait(time.Minute) > 0 {
			t.Fatal("a compaction after 2 % were deleted")
		}
		b.remove(5*320, 7*320-64, 1)
		if releases := b.wait(time.Minute); releases != 1 || b.mib() > 1 {
			t.Errorf("after 90 %% were deleted: %d compactions, %d MiB", releases, b.mib())
		}
	})
}

// TestSpareLogs overwrites 2 MiB of rows many times. Their logs stay while the writes go on, and
// go when the writes pause or the store closes.
func TestSpareLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rows = 128
		b := newRowBench(t, 1<<40)
		logMiB := func() (size int64) {
			names, err := b.disk.List("/data/pebble")
			b.must(err)
			for _, name := range names {
				if info, err := b.disk.Stat("/data/pebble/" + name); err == nil && strings.HasSuffix(name, ".log") {
					size += info.Size()
				}
			}
			return size >> 20
		}
		overwrite := func() {
			t.Helper()
			for round := range 20 {
				b.put(0, rows)
				b.wait(2 * time.Second)
				if round > 2 && logMiB() == 0 {
					t.Fatalf("the logs were dropped in round %d", round)
				}
			}
		}

		overwrite()
		if releases := b.wait(5 * time.Second); releases > 0 || logMiB() > 0 {
			t.Errorf("after a pause: got %d releases and %d MiB of logs, want none", releases, logMiB())
		}

		overwrite()
		b.put(rows, rows+1)
		b.must(b.Close())
		if size := logMiB(); size > 0 {
			t.Errorf("after a stop: got %d MiB of logs, want none", size)
		}

		b.open()
		if _, ok, err := b.Row('x', benchKey(rows)); !ok || err != nil {
			t.Errorf("the last row is lost: %v", err)
		}
	})
}

// TestReclaimInSteps: the disk has room for only a part of what the compaction writes.
func TestReclaimInSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rows = 2560 // 40 MiB
		b := newRowBench(t, 200<<20)
		b.put(0, rows)
		b.must(b.Compact(t.Context()))
		b.wait(time.Second)
		b.fillDisk(24 << 20) // compactions leave 16 MiB free
		before := b.mib()
		b.remove(0, rows, 2)
		b.wait(2 * time.Second)
		if before-b.mib() < 19 {
			t.Errorf("%d MiB were freed, want 20", before-b.mib())
		}
	})
}

// fillDisk writes another program's file, so that the given number of bytes is left.
func (b *rowBench) fillDisk(left uint64) {
	usage, err := b.disk.GetDiskUsage("/")
	b.must(err)
	f, err := b.disk.Create("/other", "")
	b.must(err)
	_, err = f.Write(make([]byte, usage.AvailBytes-left))
	b.must(err)
	b.must(f.Close())
}

// TestStartWithOldLogs: a start needs no room for the logs that Pebble has kept to recycle them.
func TestStartWithOldLogs(t *testing.T) {
	b := newRowBench(t, 64<<20)
	b.put(0, 320)
	b.must(b.Compact(t.Context()))
	b.must(b.Close())
	b.fillDisk(1 << 20)
	b.open()
	b.must(b.Close())
	b.must(b.disk.Rename("/other", "/first"))
	b.fillDisk(1 << 20)
	if _, err := storage.Open(storage.Options{Dir: "/data", FS: b.disk}); api.KindOf(err) != api.KindNoSpace {
		t.Errorf("a start without room: %v", err)
	}
	b.must(b.disk.Remove("/other"))
	b.open()
}

// TestReclaimAfterRestart: the store finds the garbage of deletes from before its start.
func TestReclaimAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newRowBench(t, 1<<40)
		b.put(0, 1280)
		b.must(b.Compact(t.Context()))
		b.remove(0, 1280, 3)
		b.must(b.Close())
		b.memTableBytes = 8 << 20 // more than the garbage, so that Pebble leaves it alone
		b.open()
		if releases := b.wait(time.Minute); releases != 1 || b.mib() > 13 {
			t.Errorf("%d MiB after %d compactions, want 13", b.mib(), releases)
		}
	})
}

// TestPurge leaves a secret in each place where a plain compaction would not remove it.
func TestPurge(t *testing.T) {
	const secret = "a secret that compresses: a secret that compresses"
	f := func(name string, wantIn string, leave func(b *rowBench)) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newRowBench(t, 1<<40)
				b.commit(func(batch *storage.Batch) { batch.PutRow('a', []byte("key"), []byte("this stays")) })
				b.must(b.Compact(t.Context()))
				leave(b)
				search := func(text string) []string {
					paths, err := storagetest.Search(b.disk, "/", text)
					b.must(err)
					return paths
				}
				if found := search(secret); !slices.ContainsFunc(found, func(p string) bool { return strings.Contains(p, wantIn) }) {
					t.Fatalf("before the purge, the secret is in %q, want %s", found, wantIn)
				}
				b.must(b.Purge(t.Context(), nil))
				if found := search(secret); len(found) > 0 {
					t.Errorf("the secret is still in %q", found)
				}
				b.must(b.Close())
				b.open()
				if value, _, err := b.Row('a', []byte("key")); string(value) != "this stays" || len(search("this stays")) == 0 {
					t.Errorf("the other row has %q: %v", value, err)
				}
			})
		})
	}
	put := func(b *rowBench, key, value string) {
		b.commit(func(batch *storage.Batch) { batch.PutRow('x', []byte(key), []byte(value)) })
	}
	compact := func(b *rowBench) { b.must(b.Compact(b.Context())) }
	f("recycled log", ".log", func(b *rowBench) {
		b.put(0, 4)
		put(b, "key", secret)
		for range 3 {
			put(b, "key", "")
			compact(b)
		}
	})
	f("manifest", "MANIFEST", func(b *rowBench) {
		put(b, secret, "")
		compact(b)
		b.commit(func(batch *storage.Batch) { batch.DeleteRow('x', []byte(secret)) })
	})
	f("closed snapshot", ".sst", func(b *rowBench) {
		put(b, "key", secret)
		reader := b.NewSnapshot()
		put(b, "key", "")
		compact(b)
		b.must(reader.Close())
	})
	f("open snapshot", ".sst", func(b *rowBench) {
		put(b, "key", secret)
		compact(b)
		reader := b.NewSnapshot()
		put(b, "key", "")
		time.AfterFunc(time.Minute, func() { reader.Close() })
	})
	f("open iterator", ".sst", func(b *rowBench) {
		put(b, "key", secret)
		compact(b)
		go b.ScanRows('x', nil, func(_, _ []byte) (bool, error) {
			time.Sleep(time.Minute)
			return false, nil
		})
		synctest.Wait()
		put(b, "key", "")
	})
}
