package durable

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/internal/testutil"
)

type silent struct{}

func (silent) Infof(string, ...any)              {}
func (silent) Errorf(string, ...any)             {}
func (silent) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

func options(fsys vfs.FS) *pebble.Options {
	return &pebble.Options{FS: fsys, FormatMajorVersion: pebble.FormatValueSeparation, MemTableSize: 32 << 10,
		MemTableStopWritesThreshold: 4, Logger: silent{}}
}

const testDir = "data/pebble"

// fill opens the database and writes a synced batch with a random size for each number from from to
// to-1.
func fill(t *testing.T, fsys vfs.FS, rng *rand.Rand, from, to int) *DB {
	t.Helper()
	db, err := Open(testDir, options(fsys))
	if err != nil {
		t.Fatal(err)
	}
	for i := from; i < to; i++ {
		size := rng.IntN(600)
		if rng.IntN(20) == 0 {
			size = rng.IntN(12 << 10) // often crosses the end of a block
		}
		value := make([]byte, size)
		for j := range value {
			value[j] = byte(rng.Uint32())
		}
		if err := db.Set(fmt.Appendf(nil, "%06d", i), value, pebble.Sync); err != nil {
			t.Fatal(err)
		}
	}
	return db
}

// content returns the keys that Pebble alone can read.
func content(fsys vfs.FS) (keys string, err error) {
	defer func() { // damage can also make Pebble panic
		if r := recover(); r != nil {
			err = fmt.Errorf("%v", r)
		}
	}()
	o := options(fsys)
	o.ReadOnly, o.ErrorIfNotExists = true, true
	db, err := pebble.Open(testDir, o)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	it, err := db.NewIter(nil)
	if err != nil {
		return "", err
	}
	var all strings.Builder
	for it.First(); it.Valid(); it.Next() {
		fmt.Fprintf(&all, "%s:%d ", it.Key(), len(it.Value()))
	}
	return all.String(), it.Close()
}

func read(t *testing.T, fsys vfs.FS, path string) []byte {
	t.Helper()
	f, err := fsys.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	b, err := io.ReadAll(f)
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	return b
}

func write(t *testing.T, fsys vfs.FS, path string, b []byte) {
	t.Helper()
	f, err := fsys.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.Write(slices.Clone(b))
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
}

// damage changes one log or manifest and describes what it did.
func damage(t *testing.T, fsys vfs.FS, rng *rand.Rand) string {
	t.Helper()
	names, err := fsys.List(testDir)
	if err != nil {
		t.Fatal(err)
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		_, ok := logOf(name)
		return !ok
	})
	slices.Sort(names)
	name := names[rng.IntN(len(names))]
	path := fsys.PathJoin(testDir, name)
	b := read(t, fsys, path)
	if len(b) == 0 || rng.IntN(20) == 0 {
		if err := fsys.Remove(path); err != nil {
			t.Fatal(err)
		}
		return "removed " + name
	}
	at := rng.IntN(len(b))
	var what string
	switch rng.IntN(3) {
	case 0:
		bit := byte(1) << rng.IntN(8)
		b[at] ^= bit
		what = fmt.Sprintf("flipped bit %x of byte %d in %s", bit, at, name)
	case 1:
		b = b[:at]
		what = fmt.Sprintf("cut %s at %d", name, at)
	case 2:
		end := min(len(b), at+1+rng.IntN(8<<10))
		clear(b[at:end])
		what = fmt.Sprintf("zeroed %s from %d to %d", name, at, end)
	}
	write(t, fsys, path, b)
	return what
}

// testDamage damages the databases of killed processes. Damage that changes the content must be
// found, and undamaged databases must not be reported.
func testDamage(t *testing.T, rounds int) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	const roundsEach = 50
	found := 0
	for round := 0; round < rounds; {
		fsys := vfs.NewCrashableMem()
		db := fill(t, fsys, rng, 0, 20+rng.IntN(200))
		killed := fsys.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rng})
		if err := db.Close(); err != nil {
			t.Fatal(err)
		}
		want, err := content(killed)
		if err != nil {
			t.Fatal(err)
		}
		if damages, err := Check(killed, testDir); err != nil || len(damages) > 0 {
			t.Fatalf("seed %d, round %d: nothing was damaged: %v, %v", seed, round, damages, err)
		}
		for range roundsEach {
			round++
			damaged := killed.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rng})
			what := damage(t, damaged, rng)
			damages, err := Check(damaged, testDir)
			if err != nil {
				t.Fatalf("seed %d, round %d: %s: %v", seed, round, what, err)
			}
			if len(damages) > 0 {
				found++
				continue
			}
			if got, err := content(damaged); err != nil || got != want {
				t.Errorf("seed %d, round %d: %s, which was not found: %d bytes of keys instead of %d, %v", seed, round,
					what, len(got), len(want), err)
			}
		}
	}
	if found < rounds/10 {
		t.Errorf("%d of %d damages were found, want more", found, rounds)
	}
}

func TestDamageIsFound(t *testing.T) { testDamage(t, 300) }
func TestLongDamageIsFound(t *testing.T) {
	testutil.Long(t)
	testDamage(t, 10_000)
}

// TestPowerCutIsNoDamage: a power cut must not be reported as damage, whatever unsynced blocks
// survive. The same holds for a power cut right after the next start.
func TestPowerCutIsNoDamage(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	for round := range 60 {
		fsys := vfs.NewCrashableMem()
		next := 0
		for start := range 4 {
			db := fill(t, fsys, rng, next, next+rng.IntN(60))
			next += 100
			for range rng.IntN(5) { // unsynced, so these may be lost
				if err := db.Set(fmt.Appendf(nil, "%06d", next), make([]byte, rng.IntN(9<<10)), pebble.NoSync); err != nil {
					t.Fatal(err)
				}
				next++
			}
			after := fsys.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: []int{0, 50, 100}[rng.IntN(3)], RNG: rng})
			if err := db.Close(); err != nil {
				t.Fatal(err)
			}
			fsys = after
			if damages, err := Check(fsys, testDir); err != nil || len(damages) > 0 {
				t.Fatalf("seed %d, round %d, start %d: %v, %v", seed, round, start, damages, err)
			}
		}
	}
}

// reserving is a file that records up to where blocks were reserved.
type reserving struct {
	vfs.File
	end int64
}

func (r *reserving) Preallocate(offset, length int64) error {
	r.end = max(r.end, offset+length)
	return nil
}

func (r *reserving) Write(b []byte) (int, error) { return len(b), nil }

// TestReserve checks that a log does not reserve much more disk space than it needs.
func TestReserve(t *testing.T) {
	const whole, piece = 70 << 20, 10_000
	disk := &reserving{}
	log := &markedFile{File: disk, log: 1}
	if err := log.Preallocate(0, whole); err != nil || disk.end != 0 {
		t.Errorf("an empty log reserves %d bytes, %v", disk.end, err)
	}
	for written := int64(piece); written < whole; written += piece {
		if _, err := log.Write(make([]byte, piece)); err != nil {
			t.Fatal(err)
		}
		if most := written + max(allocateMin, min(written, allocateMax)); disk.end < written || disk.end > most {
			t.Fatalf("a log of %d bytes reserves %d, want at most %d", written, disk.end, most)
		}
	}
}

// full is a disk that has no room for another log once used is closed.
type full struct {
	vfs.FS
	used chan struct{}
}

func (f *full) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	select {
	case <-f.used:
		if strings.HasSuffix(name, ".log") {
			return nil, syscall.ENOSPC
		}
	default:
	}
	return f.FS.Create(name, category)
}

// fatal is a logger that keeps the goroutine of a fatal error, as the end of the process would.
type fatal struct {
	silent
	texts chan string
}

func (f fatal) Fatalf(format string, args ...any) {
	f.texts <- fmt.Sprintf(format, args...)
	select {}
}

// TestLogNotCreated checks that the store learns why Pebble cannot go on.
func TestLogNotCreated(t *testing.T) {
	disk, logger := &full{vfs.NewMem(), make(chan struct{})}, fatal{texts: make(chan string)}
	db, err := Open("db", &pebble.Options{FS: disk, Logger: logger})
	if err != nil {
		t.Fatal(err)
	}
	close(disk.used)
	go func() { _ = errors.Join(db.Set([]byte("key"), nil, pebble.Sync), db.Flush()) }()
	if text := <-logger.texts; !strings.Contains(text, syscall.ENOSPC.Error()) {
		t.Errorf("the error is %q", text)
	}
}
