package payload

import (
	"math"
	"runtime"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// TestSplicesMeanTheSame edits each payload as text and in parsed form, and compares the results.
func TestSplicesMeanTheSame(test *testing.T) {
	path := rapid.StringMatching(`[abc](\[[01]?\]){0,2}(\.[ab](\[[01]?\])?){0,2}`)
	rapid.Check(test, func(t *rapid.T) {
		object := func() []byte {
			return []byte(` { "x\\":"\",:]}", "b" : ` + random(t).Value(2) + `,"\u0061":` + random(t).Value(3) + " }")
		}
		paths, err := ParsePaths(rapid.SliceOfN(path, 1, 3).Draw(t, "paths"))
		if err != nil {
			t.Fatal(err)
		}
		old, given, at := object(), object(), paths[0]
		if rapid.Bool().Draw(t, "at the top") {
			at = nil
		}
		merged, _ := mergeParsed(old, given, at)
		removed, _ := removeParsed(old, paths)
		whenWide(1, func() bool {
			if got, ok, err := SetKeys(old, given, at, math.MaxInt); !ok || err != nil || !sameJSON(test, got, string(merged)) {
				t.Fatalf("set %s at %s in %s gives %s, expected %s: %v", given, at, old, got, merged, err)
			}
			if got, err := DeleteKeys(old, paths); err != nil || !sameJSON(test, got, string(removed)) {
				t.Fatalf("delete %s in %s gives %s, expected %s: %v", paths, old, got, removed, err)
			}
			return true
		})
	})
}

// TestSplicesNeedLittleMemory edits a payload whose parsed values would take 100 MB.
func TestSplicesNeedLittleMemory(t *testing.T) {
	object := []byte(`{"n":1,"a":[` + strings.Repeat("0,", 250_000) + `1]}`)
	paths, err := ParsePaths([]string{"n", "a[]"})
	if err != nil {
		t.Fatal(err)
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if _, ok, err := SetKeys(object, []byte(`{"n":2}`), nil, 1<<20); !ok || err != nil {
		t.Errorf("one small key does not fit: %v", err)
	}
	if _, ok, err := SetKeys(object, object, paths[1], 1<<20); ok || err != nil {
		t.Errorf("a copy of the payload in each element fits: %v", err)
	}
	if _, err := DeleteKeys(object, paths[:1]); err != nil {
		t.Error(err)
	}
	runtime.ReadMemStats(&after)
	if bytes := int(after.TotalAlloc - before.TotalAlloc); bytes > 20*len(object) {
		t.Errorf("%d bytes were allocated for a payload of %d", bytes, len(object))
	}
}
