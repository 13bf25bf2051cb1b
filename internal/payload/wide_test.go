package payload

import (
	"bytes"
	"encoding/json"
	"runtime"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/vectord/vectord/api"
)

// whenWide returns the result of f while values count as wide from the given size on.
func whenWide[T any](values int, f func() T) T {
	defer func(usual int) { parsedValuesMax = usual }(parsedValuesMax)
	parsedValuesMax = values
	return f()
}

// TestWideValuesReadTheSame compares filters and selections on wide and on parsed values.
func TestWideValuesReadTheSame(test *testing.T) {
	path := rapid.StringMatching(`[ab](\[[01]?\]){0,2}(\.[ab](\[[01]?\])?){0,2}`)
	rapid.Check(test, func(t *rapid.T) {
		parsed, err := api.ParseFilter([]byte(random(t).Filter(2)))
		if err != nil {
			t.Fatal(err)
		}
		filter, err := NewFilter(parsed, nil, unnamedOnly)
		if err != nil {
			t.Fatal(err)
		}
		paths, err := ParsePaths(rapid.SliceOfN(path, 1, 3).Draw(t, "paths"))
		if err != nil {
			t.Fatal(err)
		}
		for range 20 {
			payload := []byte(`{"x\\":"\",:]}",` + `"y":` + random(t).Value(1) + `,"\u0061":` + random(t).Value(3) + "}")
			if rapid.Bool().Draw(t, "plain") {
				payload = []byte(random(t).Object(4))
			}
			var indented bytes.Buffer
			if json.Indent(&indented, payload, "", " ") == nil && rapid.Bool().Draw(t, "indented") {
				payload = indented.Bytes()
			}
			read := func() []byte {
				matches, err := filter.Matches(View{Payload: payload})
				included, err1 := (&Selection{Include: paths}).Of(payload)
				left, err2 := (&Selection{Exclude: paths}).Of(payload)
				all, err3 := json.Marshal([]any{matches, json.RawMessage(included), json.RawMessage(left)})
				if err != nil || err1 != nil || err2 != nil || err3 != nil {
					t.Fatal(string(payload), err, err1, err2, err3)
				}
				return all
			}
			got, want := whenWide(rapid.IntRange(1, 6).Draw(t, "wide"), read), read()
			if !sameJSON(test, got, string(want)) {
				t.Fatalf("%s gives %s, want %s", payload, got, want)
			}
		}
	})
}

// TestWideValuesNeedLittleMemory reads a payload whose parsed values would take 100 MB.
func TestWideValuesNeedLittleMemory(t *testing.T) {
	const values = 250_000
	payload := []byte(`{"n":1,"a":[` + strings.Repeat("0,", values) + `1]}`)
	live := func() int64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := live()
	d, err := Parse(payload)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	found := d.Root.Get("a").anyOfArray(func(e Value) bool {
		n, _ := e.Int()
		if n == 1 && live()-before > int64(len(payload)) {
			t.Errorf("%d bytes are in use for a payload of %d", live()-before, len(payload))
		}
		return n == 1
	})
	if !found {
		t.Error("the last element was not found")
	}
}

// FuzzWide checks that invalid parts of a wide value cause no panic.
func FuzzWide(f *testing.F) {
	f.Add([]byte(`{"a":[{"b":1},,"\`+`]}`), "a[].b")
	f.Add([]byte(`{,:,"a",a:[1],"a":{"b"}}`), "a.b")
	f.Fuzz(func(_ *testing.T, payload []byte, text string) {
		at, err := ParsePath(text)
		if err != nil {
			return
		}
		whenWide(1, func() error {
			if d, err := Parse(payload); err == nil {
				at.Each(d.Root, func(e Value, _ bool) { countOf(e) })
			}
			_, _ = (&Selection{Include: []Path{at}}).Of(payload)
			_, _ = (&Selection{Exclude: []Path{at}}).Of(payload)
			return nil
		})
	})
}
