package durable

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestDamagedTables damages tables at random places, among them a small one that spans all keys.
// All rows outside the damaged blocks must be readable, and the others must be listed.
func TestDamagedTables(t *testing.T) {
	for range 20 {
		seed := rand.Uint64()
		rng := rand.New(rand.NewPCG(seed, 0))
		fsys := vfs.NewMem()
		fillTables(t, fsys, rng)
		o := options(fsys)
		o.EnsureDefaults()

		before, _, err := OpenDamaged(testDir, "", o)
		if err != nil {
			t.Fatal(err)
		}
		want := rows(t, before)
		levels, err := before.SSTables()
		if err != nil {
			t.Fatal(err)
		}
		if err := before.Close(); err != nil {
			t.Fatal(err)
		}
		var tables []*victim
		for _, table := range slices.Concat(levels...) {
			path := fsys.PathJoin(testDir, table.BackingSSTNum.String()+TableSuffix)
			tables = append(tables, newVictim(t, path, read(t, fsys, path), o))
		}
		hit := map[string]bool{} // keys that have a version in a damaged block
		tables[0].damage(rng, hit)
		for range rng.IntN(3) {
			tables[rng.IntN(len(tables))].damage(rng, hit)
		}
		for _, v := range tables {
			write(t, fsys, v.path, v.b)
			if v.rowsHit && v.indexHit {
				v.hitAll(hit) // the rows behind damaged ones can only be found by the index
			}
		}

		db, damages, err := OpenDamaged(testDir, "scratch", o)
		if err != nil || len(damages) > 0 {
			t.Fatalf("seed %d: %v, %v", seed, damages, err)
		}
		lost, err := db.Damages(t.Context())
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		got := rows(t, db)
		for i := range keysOfTables {
			key := keyOfTables(i)
			if got[key] == want[key] {
				continue
			}
			if want[key] != "" && !hit[key] {
				t.Errorf("seed %d: row %s is outside the damaged blocks, but lost: %v", seed, key, lost)
			}
			if !slices.ContainsFunc(lost, func(d *Damage) bool { return string(d.Rows.First) <= key && key <= string(d.Rows.Last) }) {
				t.Errorf("seed %d: row %s is lost or old, but not listed: %v", seed, key, lost)
			}
		}
		if err := db.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

const keysOfTables = 1000

func keyOfTables(i int) string { return fmt.Sprintf("%03d", i) }

// fillTables creates a database with several levels of tables. The newest one is small and spans
// all keys.
func fillTables(t *testing.T, fsys vfs.FS, rng *rand.Rand) {
	t.Helper()
	write := func(o *pebble.Options, writes int) {
		t.Helper()
		db, err := Open(testDir, o)
		if err != nil {
			t.Fatal(err)
		}
		for range writes {
			key := []byte(keyOfTables(rng.IntN(keysOfTables)))
			switch rng.IntN(100) {
			default:
				err = db.Set(key, fmt.Appendf(nil, "%0*d", rng.IntN(300), rng.Int()), pebble.NoSync)
			case 0, 1, 2, 3, 4:
				err = db.Delete(key, pebble.NoSync)
			case 5:
				err = db.DeleteRange(key, append(bytes.Clone(key), 'x'), pebble.NoSync)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		for _, i := range []int{0, keysOfTables - 1} {
			if err := db.Set([]byte(keyOfTables(i)), []byte("end"), pebble.NoSync); err != nil {
				t.Fatal(err)
			}
		}
		if err := db.Flush(); err != nil {
			t.Fatal(err)
		}
		if err := db.Close(); err != nil {
			t.Fatal(err)
		}
	}
	write(options(fsys), 4000)
	o := options(fsys)
	o.DisableAutomaticCompactions = true
	write(o, 100)
}

// victim is a table that the test damages.
type victim struct {
	path              string
	b                 []byte
	blocks            []rowBlock
	rowsHit, indexHit bool
}

type rowBlock struct {
	start, end int
	keys       []string
}

func newVictim(t *testing.T, path string, b []byte, o *pebble.Options) *victim {
	t.Helper()
	v := &victim{path: path, b: b}
	c := tableCopy{path: path, options: o, b: b}
	r, err := openTable(vfs.NewMemFile(slices.Clone(b)), o)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	layout, err := r.Layout()
	if err != nil {
		t.Fatal(err)
	}
	for _, at := range layout.Data {
		it, err := c.block(at.Handle)
		if err != nil {
			t.Fatal(err)
		}
		rows := rowBlock{start: int(at.Offset), end: int(at.Offset+at.Length) + block.TrailerLen}
		for kv := it.First(); kv != nil; kv = it.Next() {
			rows.keys = append(rows.keys, string(kv.K.UserKey))
		}
		v.blocks = append(v.blocks, rows)
	}
	return v
}

// damage changes up to 8 KiB, and adds the keys of the damaged blocks to hit.
func (v *victim) damage(rng *rand.Rand, hit map[string]bool) {
	start := rng.IntN(len(v.b))
	end := min(len(v.b), start+1+rng.IntN(8<<10)*rng.IntN(2))
	for i := start; i < end; i++ {
		v.b[i] ^= byte(1 + rng.IntN(255))
	}
	for _, rows := range v.blocks {
		if start < rows.end && rows.start < end {
			v.rowsHit = true
			for _, key := range rows.keys {
				hit[key] = true
			}
		}
	}
	v.indexHit = v.indexHit || len(v.blocks) == 0 || end > v.blocks[len(v.blocks)-1].end
}

func (v *victim) hitAll(hit map[string]bool) {
	for _, rows := range v.blocks {
		for _, key := range rows.keys {
			hit[key] = true
		}
	}
}

// TestMissingTable: without one of its tables, Pebble does not open a database. The rows of the
// others must be readable all the same, even if one of them has a damaged block.
func TestMissingTable(t *testing.T) {
	seed := rand.Uint64()
	fsys := vfs.NewMem()
	fillTables(t, fsys, rand.New(rand.NewPCG(seed, 0)))
	names, err := fsys.List(testDir)
	if err != nil {
		t.Fatal(err)
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, TableSuffix) })
	if err := fsys.Remove(fsys.PathJoin(testDir, slices.Max(names))); err != nil { // the small one
		t.Fatal(err)
	}
	damaged := fsys.PathJoin(testDir, slices.Min(names))
	b := read(t, fsys, damaged)
	b[100] ^= 1
	write(t, fsys, damaged, b)
	o := options(fsys)
	o.EnsureDefaults()
	db, damages, err := OpenDamaged(testDir, "scratch", o)
	if err != nil || len(damages) != 2 || damages[1].Path != damaged || damages[1].Rows.Last == nil || !strings.Contains(damages[0].Error(), "does not exist") {
		t.Fatalf("seed %d: %v, %v", seed, damages, err)
	}
	if got := rows(t, db); len(got) < keysOfTables/2 {
		t.Errorf("seed %d: only %d rows are left", seed, len(got))
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
}
