package rest

import (
	"reflect"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

// withVectors replaces V and W in a body by long arrays of numbers, and I by one of indices.
var withVectors = strings.NewReplacer(
	"V", "["+strings.Repeat("0.125, -3e-2,", 12)+"1]",
	"W", "[ "+strings.Repeat("7,", 70)+"8 ]",
	"I", "["+strings.Repeat(" ", liftedBytesMin)+"3,1]").Replace

// liftedBodies tells for some bodies whether their vectors are lifted.
var liftedBodies = map[string]bool{
	`{"points":[{"id":1,"vector":V},{"vector":W,"id":2}]}`:                                      true,
	`{"points":[{"id":1,"payload":{"vector":W,"a\"":"\\","b":"\"vector\":["},"vector":V}]}`:     true,
	`{"points":[{"id":1,"vector":{"b":V,"a":W,"s":{"indices":I,"values":I},"t":{"text":""}}}]}`: true,
	`{"batch":{"ids":[1,2],"vectors":[V,W],"payloads":[{"vector":V},null]}}`:                    true,
	`{"batch":{"ids":[1,2],"vectors":{"a":[V,W],"b":[W,V]}}}`:                                   true,
	`{"batch":{"ids":[1,2],"vectors":[V,{"indices":I,"values":I}]}}`:                            true,

	`{"points":[{"id":1,"vector":V},{"id":2,"vector":[0]}]}`:                false,
	`{"points":[{"id":1,"vector":V},{"id":2,"vect\u006fr":[9]}]}`:           false,
	`{"points":[{"id":1,"vector":V},{"id":2,"vector":[V,V]}]}`:              false,
	`{"points":[{"id":1,"vector":{"indices":I,"values":I}}]}`:               false,
	`{"points":[{"id":1,"vector":V,"vector":W}]}`:                           false,
	`{"points":[{"id":1,"vector":V}`:                                        false,
	`{"points":[{"vector":V}]}`:                                             false,
	`]]{"points":[{"id":1,"vector":V}]}`:                                    false,
	`{"batch":{"ids":[1],"vectors":[[V,V]]}}`:                               false,
	`{"points":[{"id":1,"vector":[01,` + strings.Repeat(" ", 200) + `2]}]}`: false,
}

// checkLifted reports whether a body's vectors are lifted, read as an upsert or as a batch of
// operations. The result must then be the usual one.
func checkLifted(t *testing.T, body string) bool {
	t.Helper()
	f := func(outer int, read func([]byte) ([]api.Operation, error)) bool {
		got, lifted := readLifted([]byte(withVectors(body)), outer, read)
		if want, err := read([]byte(withVectors(body))); lifted && (err != nil || !reflect.DeepEqual(got, want)) {
			t.Errorf("%s: got %+v, want %+v, %v", body, got, want, err)
		}
		return lifted
	}
	return f(0, readerOf(api.OpUpsert)) || f(batchDepth, readOperations)
}

// inBatch puts an upsert among other operations.
func inBatch(upsert string) string {
	return `{"operations":[{"set_payload":{"points":[1],"payload":{"points":[{"vector":W}]}}},{"upsert":` + upsert +
		`},{"update_vectors":{"points":[{"id":1,"vector":{"a":W}}]}}]}`
}

func TestLiftedVectors(t *testing.T) {
	for body, want := range liftedBodies {
		if alone, batched := checkLifted(t, body), checkLifted(t, inBatch(body)); alone != want || batched != want {
			t.Errorf("%s: lifted is %v, and %v in a batch", body, alone, batched)
		}
	}
}

func BenchmarkReadOperations(b *testing.B) {
	point := `{"id":1,"vector":[` + strings.Repeat("-0.012345678,", 767) + `1]}`
	body := []byte(withVectors(inBatch(`{"points":[` + strings.Repeat(point+",", 63) + point + `]}`)))
	f := func(name string, read func([]byte) ([]api.Operation, error)) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if _, err := read(body); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
	f("lifted", ReadOperations)
	f("decoded", readOperations)
}

func FuzzLiftedVectors(f *testing.F) {
	for body := range liftedBodies {
		f.Add(body)
		f.Add(inBatch(body))
	}
	f.Fuzz(func(t *testing.T, body string) { checkLifted(t, body) })
}

// TestLiftingReadsKeysOnce has so many colons that reading the key for each would take hours.
func TestLiftingReadsKeysOnce(t *testing.T) {
	const n = 16 << 20
	if _, vectors := liftVectors([]byte(`{"`+strings.Repeat("a", n)+`"`+strings.Repeat(":", n)), 0); vectors != nil {
		t.Errorf("got %v", vectors)
	}
}
