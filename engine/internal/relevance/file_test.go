package relevance

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"reflect"
	"strings"
	"testing"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/index"
)

// sampleIndex has each kind of entry.
func sampleIndex() *Index {
	const created = "2026-03-11T15:00:00Z"
	long := strings.Repeat("Ada paints the doors of her house in Zürich. ", 40) + "\n\nThe end."
	x := new(Index)

	for slot, payload := range []map[string]any{
		{"color": "no text"},
		{"kind": "semantic", "created_at": created, "text": "Dentist tomorrow, party on 7 May, moved in June 2019, last week"},
		{"kind": "message", "created_at": "1960-01-01T00:00:00Z", "text": "time.perf_counter HTTPServer2 OPS-4711 doesn't",
			"scope": map[string]string{"user_id": "ada", "session_id": "s"}},
		{"kind": "semantic", "text": "我住在北京 книгами βιβλιοθήκη 도서관에서 المكتبات สวัสดี ｆｕｌｌ"},
		{"kind": "semantic", "text": long},
		{"kind": "semantic", "text": "red green blue",
			"_passages": NewPassages("m", "red green blue", []int{4, 10}, [][]float32{{1, -1}, nil}, 2)},
		{"kind": "passage", "revision": "r", "position": 2, "document": "notes/trains.md", "heading": "Fares", "text": "Cheaper at night."},
	} {
		put(x, uint32(2*slot), payload)
	}
	return x
}

func TestLoadedIndexIsEqual(t *testing.T) {
	x := sampleIndex()
	loaded := reloaded(t, x)

	for slot := range x.Slots() {
		got, want := loaded.entry(slot), x.entry(slot)
		if got.stamp != want.stamp || got.hash != want.hash || got.turn != want.turn {
			t.Errorf("slot %d: got %+v, want %+v", slot, got, want)
		}
		if !reflect.DeepEqual(got.long(), want.long()) {
			t.Errorf("slot %d: got the passages %+v, want %+v", slot, got.long(), want.long())
		}
		if len(want.mentions()) > 0 && !reflect.DeepEqual(got.mentions(), want.mentions()) {
			t.Errorf("slot %d: got the mentions %+v, want %+v", slot, got.mentions(), want.mentions())
		}
	}

	if !loaded.long.Equals(&x.long) || !loaded.dated.Equals(&x.dated) || !reflect.DeepEqual(loaded.created, x.created) {
		t.Error("the long texts, the dated texts or the times differ")
	}
	if !bytes.Equal(saved(t, loaded), saved(t, x)) {
		t.Error("the loaded index has another file")
	}
}

// TestAnalysisVersion fails if the entries or the words of a text have changed. Files with the old
// ones must not be used.
func TestAnalysisVersion(t *testing.T) {
	const version, want = 2, 0x94fbee0da00cd11c
	const headerBytes = len(fileMagic) + 8

	file := saved(t, sampleIndex())
	if got := xxh3.Hash(file[headerBytes : len(file)-4]); got != want || analysisVersion != version {
		t.Errorf("version %d has the hash %#x: raise analysisVersion, and update this test", analysisVersion, got)
	}
}

func withChecksum(content []byte) []byte {
	return binary.LittleEndian.AppendUint32(bytes.Clone(content), crc32.Checksum(content, castagnoli))
}

func TestLoadRefuses(t *testing.T) {
	file := saved(t, sampleIndex())
	for i := range file {
		flipped := bytes.Clone(file)
		flipped[i] ^= 4
		for _, damaged := range [][]byte{flipped, file[:i]} {
			if _, _, err := Load(damaged); err == nil || errors.Is(err, ErrOtherVersion) {
				t.Fatalf("damage at byte %d: got %v, want an error about damage", i, err)
			}
		}
	}

	other := bytes.Clone(file[:len(file)-4])
	other[len(fileMagic)]++
	if _, _, err := Load(withChecksum(other)); !errors.Is(err, ErrOtherVersion) {
		t.Errorf("another analysis: got %v, want ErrOtherVersion", err)
	}
}

// FuzzLoad uses indexes from files that have the right checksum, but any content.
func FuzzLoad(f *testing.F) {
	file := saved(f, sampleIndex())
	f.Add(file[:len(file)-4])

	f.Fuzz(func(t *testing.T, content []byte) {
		x, _, err := Load(withChecksum(content))
		if err != nil {
			return
		}

		all := &index.Filter{Slots: index.Bitset{1<<64 - 1}, Count: 64}
		p := probeOf(x, "blue doors on 7 May")
		p.Scope = all
		slots, _ := p.Candidates()
		p.Dated()
		for _, slot := range slots {
			p.Around = append(p.Around, p.Evidence(slot, 0).Turn)
		}
		p.Counts.Having = make([]int, len(p.Words))
		p.Neighbors()

		for slot := range x.Slots() {
			put(x, slot, map[string]any{"kind": "message", "text": "blue"})
		}
		saved(t, x)
	})
}
