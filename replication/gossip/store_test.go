package gossip

import (
	"bytes"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/vectord/vectord/internal/binary"
)

// records draws records of few different nodes and versions, so that they often collide.
func records(t *rapid.T, label string) []recordItem {
	small := rapid.Uint64Range(1, 3)
	return rapid.SliceOfN(rapid.Custom(func(t *rapid.T) recordItem {
		p := published{Record: Record{MemoryBytes: rapid.Uint64Range(0, 2).Draw(t, "memory")}}
		return recordItem{origin: rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "origin"),
			version: Version{small.Draw(t, "incarnation"), small.Draw(t, "sequence")},
			raw:     appendRecord(nil, p), record: p}
	}), 0, 30).Draw(t, label)
}

// text returns the content of a store, to compare stores.
func (s store) text() string {
	var b bytes.Buffer
	for _, id := range slices.Sorted(maps.Keys(s)) {
		fmt.Fprintf(&b, "%s %v %x %v\n", id, s[id].version, s[id].raw, s[id].record)
	}
	return b.String()
}

func storeOf(records []recordItem) store {
	s := store{}
	for _, it := range records {
		s.merge(it)
	}
	return s
}

// state returns a message with all records of the store.
func (s store) state() []byte {
	b := appendHeader(nil, "other", flagBulk)
	for id := range s {
		b = s.appendItem(b, id)
	}
	return b
}

// mergeAll merges the full state of another store after encoding and decoding it.
func (s store) mergeAll(t *rapid.T, other store) {
	m, err := decodeMessage(other.state())
	if err != nil {
		t.Fatal(err)
	}
	for _, it := range m.records {
		s.merge(it)
	}
}

// TestMergeIsALattice checks that the order and repetition of items do not matter, and that merging
// full states gives the same result as merging their items.
func TestMergeIsALattice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b, c := records(t, "a"), records(t, "b"), records(t, "c")
		all := slices.Concat(a, b, c)
		want := storeOf(all).text()
		shuffled := rapid.Permutation(slices.Concat(all, a)).Draw(t, "shuffled")
		if got := storeOf(shuffled).text(); got != want {
			t.Fatalf("in another order:\n%sand in the first:\n%s", got, want)
		}
		merge := func(stores ...store) string {
			for _, s := range stores[1:] {
				stores[0].mergeAll(t, s)
			}
			return stores[0].text()
		}
		if got := merge(storeOf(a), storeOf(b), storeOf(c)); got != want {
			t.Fatalf("(a b) c:\n%sand their items:\n%s", got, want)
		}
		bc := storeOf(b)
		bc.mergeAll(t, storeOf(c))
		if got := merge(storeOf(a), bc, bc); got != want {
			t.Fatalf("a (b c) (b c):\n%sand their items:\n%s", got, want)
		}
		if got := merge(storeOf(c), storeOf(b), storeOf(a)); got != want {
			t.Fatalf("c b a:\n%sand their items:\n%s", got, want)
		}
		s := storeOf(all)
		for _, it := range all {
			if got := s.merge(it); got != outcomeKnown {
				t.Fatalf("%v: outcome %d the second time", it, got)
			}
		}
	})
}

// TestReconciliation checks that two nodes have the same content after a digest, the response to it
// and the response to that.
func TestReconciliation(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		// Only the owner writes its records, so each version has exactly one content.
		unique := func(records []recordItem) []recordItem {
			for i := range records {
				r := &records[i]
				r.record = published{Record: Record{MemoryBytes: r.version.Incarnation<<32 | r.version.Sequence}}
				r.raw = appendRecord(nil, r.record)
			}
			return records
		}
		a := &Gossip{id: "a0", store: storeOf(unique(records(t, "a")))}
		b := &Gossip{id: "b0", store: storeOf(unique(records(t, "b")))}
		want := store{}
		want.mergeAll(t, a.store)
		want.mergeAll(t, b.store)
		for _, g := range []*Gossip{a, b} {
			g.members = map[string]*member{}
			for _, id := range []string{"a", "b", "c"} {
				g.members[id] = &member{}
			}
		}
		message, from, to := a.digest(), a, b
		for i := 0; message != nil; i++ {
			if i == 4 {
				t.Fatal("they do not come to an end")
			}
			m, err := decodeMessage(message)
			if err != nil {
				t.Fatal(err)
			}
			for _, it := range m.records {
				to.store.merge(it)
			}
			message = to.respond(m)
			from, to = to, from
		}
		for _, g := range []*Gossip{a, b} {
			if got := g.store.text(); got != want.text() {
				t.Fatalf("%s has\n%sand not\n%s", g.id, got, want.text())
			}
		}
	})
}

func TestStoreBounds(t *testing.T) {
	s := store{}
	for i := range originsMax {
		if got := s.merge(recordItem{origin: fmt.Sprint(i), version: Version{1, 1}}); got != outcomeNews {
			t.Fatalf("node %d: outcome %d", i, got)
		}
	}
	if got := s.merge(recordItem{origin: "b", version: Version{1, 1}}); got != outcomeFull {
		t.Errorf("a node too many: outcome %d", got)
	}
	if got := s.merge(recordItem{origin: "1", version: Version{1, 2}}); got != outcomeNews {
		t.Errorf("a newer record of a node that is there: outcome %d", got)
	}
}

// TestFullStateFits checks that the full state fits into a message when all nodes are at their
// limits.
func TestFullStateFits(t *testing.T) {
	s := store{}
	raw := make([]byte, 0, recordBytesMax)
	for len(raw)+3+100 < recordBytesMax {
		raw = appendField(raw, 1000, make([]byte, 100))
	}
	for i := range originsMax {
		s.merge(recordItem{origin: fmt.Sprintf("%0*d", IDBytesMax, i), version: Version{versionMax, versionMax}, raw: raw})
	}
	state := s.state()
	m, err := decodeMessage(state)
	if err != nil || len(m.records) != originsMax {
		t.Errorf("%d records in %d bytes, %v", len(m.records), len(state), err)
	}
}

// fullRecord returns a record with every field set.
func fullRecord() published {
	return published{
		Record: Record{
			Addresses:   Addresses{Gossip: "10.0.0.1:7946", Raft: "10.0.0.1:7947"},
			Build:       "1.2.3",
			Commands:    Range{Min: 1, Max: 3},
			MemoryBytes: 1 << 30,
		},
		suspicions: []suspicion{{id: "b", version: Version{2, 3}}},
	}
}

func TestRecordCodec(t *testing.T) {
	f := func(b []byte, want published) {
		t.Helper()
		if got, err := decodeRecord(b); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("decoded %+v, %v, want %+v", got, err, want)
		}
	}
	refused := func(b []byte) {
		t.Helper()
		if got, err := decodeRecord(b); err == nil {
			t.Errorf("%x: decoded %+v", b, got)
		}
	}
	full := appendRecord(nil, fullRecord())
	f(full, fullRecord())
	f(nil, published{})
	later := appendField(nil, 77, []byte("a field of a later version"))
	f(append(later, full...), fullRecord())
	f(append(bytes.Clone(full), later...), fullRecord())
	f(appendField(nil, fieldCommands, appendUvarints(nil, 1, 2, 3, 4)),
		published{Record: Record{Commands: Range{1, 2}}})
	for i := 1; i < len(full); i++ {
		if got, err := decodeRecord(full[:i]); err == nil && reflect.DeepEqual(got, fullRecord()) {
			t.Errorf("%d of %d bytes are all", i, len(full))
		}
	}
	refused([]byte{fieldMemory})
	refused([]byte{fieldMemory, 5, 1})
	refused(appendField(nil, fieldCommands, appendUvarints(nil, 1)))
	refused(appendField(nil, fieldCommands, appendUvarints(nil, 1<<32, 1)))
	refused(appendField(nil, fieldBuild, make([]byte, buildBytesMax+1)))
	refused(appendField(nil, fieldRaft, make([]byte, addressBytesMax+1)))
	refused(appendField(nil, fieldSuspicion, appendUvarints(binary.AppendBytes(nil, "b"), 0, 1)))
	refused(appendField(nil, fieldSuspicion, appendUvarints(binary.AppendBytes(nil, ""), 1, 1)))
	refused(make([]byte, recordBytesMax+1))
	var many []byte
	for range suspicionsMax + 1 {
		many = appendField(many, fieldSuspicion, appendUvarints(binary.AppendBytes(nil, "b"), 1, 1))
	}
	refused(many)
}

func TestMessageCodec(t *testing.T) {
	raw := appendRecord(nil, fullRecord())
	b := appendHeader(nil, "from", flagBulk)
	b = appendField(b, 99, []byte("an item of a later version"))
	b = appendRecordItem(b, recordItem{hops: 3, origin: "a", version: Version{1, 2}, raw: raw})
	b = appendDigestItem(b, []digestEntry{{"a", Version{1, 2}}, {"b", Version{}}})
	b = appendWantItem(b, "a")
	b = appendField(b, itemWant, append(binary.AppendBytes(nil, "b"), 2)) // asks for an unknown part
	got, err := decodeMessage(b)
	want := message{from: "from", bulk: true, asks: true,
		records: []recordItem{{3, "a", Version{1, 2}, raw, fullRecord()}},
		digest:  []digestEntry{{"a", Version{1, 2}}, {"b", Version{}}},
		wants:   []string{"a"}}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("decoded %+v, %v, want %+v", got, err, want)
	}
	refused := func(b []byte) {
		t.Helper()
		if got, err := decodeMessage(b); err == nil {
			t.Errorf("%x: decoded %+v", b, got)
		}
	}
	head := appendHeader(nil, "from", 0)
	refused(nil)
	refused([]byte{messageFormat})
	refused(append([]byte{messageFormat + 1}, head[1:]...))
	refused(appendHeader(nil, "", 0))
	refused(appendRecordItem(bytes.Clone(head), recordItem{origin: "a", version: Version{0, 1}}))
	refused(appendRecordItem(bytes.Clone(head), recordItem{origin: "a", version: Version{1, versionMax + 1}}))
	refused(appendRecordItem(bytes.Clone(head), recordItem{origin: "a", version: Version{1, 1}, raw: []byte{1}}))
	refused(appendDigestItem(appendDigestItem(bytes.Clone(head), nil), nil))
	refused(append(bytes.Clone(head), itemWant, 2, 1, 'a'))
	refused(make([]byte, stateBytesMax+1))
}

// FuzzDecodeRecord checks that decoding never panics, and that a decoded record survives encoding.
func FuzzDecodeRecord(f *testing.F) {
	f.Add(appendRecord(nil, fullRecord()))
	f.Add(appendField(nil, 77, []byte("later")))
	f.Fuzz(func(t *testing.T, b []byte) {
		p, err := decodeRecord(b)
		if err != nil {
			return
		}
		again, err := decodeRecord(appendRecord(nil, p))
		if err != nil || !reflect.DeepEqual(p, again) {
			t.Errorf("%+v became %+v, %v", p, again, err)
		}
	})
}

// FuzzDecodeMessage checks that no message makes a node panic, and that merging a message twice
// changes nothing.
func FuzzDecodeMessage(f *testing.F) {
	b := appendHeader(nil, "from", flagBulk)
	b = appendRecordItem(b, recordItem{hops: 3, origin: "a", version: Version{1, 2},
		raw: appendRecord(nil, fullRecord())})
	b = appendDigestItem(b, []digestEntry{{"a", Version{1, 2}}})
	f.Add(appendWantItem(b, "a"))
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := decodeMessage(b)
		if err != nil {
			return
		}
		s := store{}
		for range 2 {
			for _, it := range m.records {
				s.merge(it)
			}
		}
		for _, it := range m.records {
			if got := s.merge(it); got == outcomeNews {
				t.Errorf("%+v is news again", it)
			}
		}
		g := &Gossip{id: "g", store: s, members: map[string]*member{"a": {}}}
		if reply := g.respond(m); reply != nil {
			if _, err := decodeMessage(reply); err != nil {
				t.Errorf("an answer that others refuse: %v", err)
			}
		}
	})
}

func BenchmarkDecodeMessage(b *testing.B) {
	message := appendRecordItem(appendHeader(nil, "from", 0),
		recordItem{origin: "a", version: Version{1, 2}, raw: appendRecord(nil, fullRecord())})
	b.ReportAllocs()
	for b.Loop() {
		if _, err := decodeMessage(message); err != nil {
			b.Fatal(err)
		}
	}
}
