package quota_test

import (
	"encoding/json"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/rest"
)

// times returns n copies of an element with commas between them. Each # becomes the copy's number.
func times(n int, element string) string {
	elements := make([]string, n)
	for i := range elements {
		elements[i] = strings.ReplaceAll(element, "#", fmt.Sprint(i))
	}
	return strings.Join(elements, ",")
}

// kept returns how many bytes of the heap the result of decode takes.
func kept(decode func() any) int {
	heap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	before := heap()
	result := decode()
	defer runtime.KeepAlive(result)
	return heap() - before
}

type reader func(body []byte) (any, error)

func readerOf[T any](read func([]byte) (T, error)) reader {
	return func(body []byte) (any, error) { return read(body) }
}

func upsert(body []byte) (any, error) { return rest.ReadOperation(api.OpUpsert, body) }

// searches decodes a batch, and compiles its filters and paths.
func searches(body []byte) (any, error) {
	queries, err := rest.ReadQueryBatch(body)
	all := []any{queries}
	for _, q := range queries {
		filter, err := payload.NewFilter(q.Filter, func(string) payload.Rules { return payload.Rules{} }, nil)
		if err != nil {
			return nil, err
		}
		paths, err := payload.ParsePaths(q.Select.Include)
		if err != nil {
			return nil, err
		}
		all = append(all, filter, paths)
	}
	return all, err
}

func TestJSONCoversTheHeap(t *testing.T) {
	f := func(read reader, text string) {
		t.Helper()
		body := []byte(text)
		used := kept(func() any {
			result, err := read(body)
			if err != nil {
				t.Errorf("%.70s: %v", text, err)
			}
			return result
		})
		if estimate := quota.DecodedBytes(body); estimate < used || estimate > 16*used {
			t.Errorf("%.70s: estimated %d bytes, used %d", text, estimate, used)
		}
	}
	search := func(n int, s string) { t.Helper(); f(searches, `{"searches":[`+times(n, s)+`]}`) }
	must := func(n int, s string) { t.Helper(); search(20, `{"filter":{"must":[`+times(n, s)+`]}}`) }
	search(1000, `{}`)
	search(50, `{"query":{"fusion":"rrf"},"prefetch":[`+times(33, `{}`)+`]}`)
	search(50, `{"query":{"fusion":"rrf"},"pr\u0065fetch":[`+times(33, `{}`)+`]}`)
	search(20, `{"with_payload":[`+times(1000, `"a"`)+`]}`)
	search(20, `{"with_payload":[`+times(100, `"a`+strings.Repeat(".a", 32)+`"`)+`]}`)
	search(20, `{"query":{"recommend":{"positive":[`+times(900, `1`)+`]}}}`)
	search(20, `{"query":{"context":[`+times(400, `{"positive":1,"negative":[1]}`)+`]}}`)
	search(20, `{"prefetch":{},"query":{"formula":{"sum":[`+times(900, `1`)+`]}}}`)
	search(20, `{"prefetch":{},"query":{"formula":1,"defaults":{`+times(900, `"#":1`)+`}}}`)
	search(100, `{"query":[`+times(1536, `1`)+`]}`)
	must(1, `{"has_id":[`+times(3600, `#`)+`]}`)
	must(1, `{"key":"a","match":{"any":[`+times(3600, `"#"`)+`]}}`)
	must(5, `{"key":"a","match":{"text":"`+strings.Repeat("a ", 3600)+`"}}`)
	must(5, `{"key":"a","m\u0061tch":{"phrase":"`+strings.Repeat("a ", 3600)+`"}}`)
	must(900, `{"key":"a","match":{"value":1}}`)
	must(900, `{"key":"a","range":{"gt":1}}`)
	must(900, `{}`)
	f(readerOf(rest.ReadRetrieve), `{"ids":[`+times(100_000, `1`)+`]}`)
	f(upsert, `{"points":[`+times(10_000, `{"id":1,"vector":[1],"payload":{"a":"\\\"]"}}`)+`]}`)
	f(upsert, `{"points":[`+times(100, `{"id":1,"vector":{`+times(130, `"#":[1]`)+`}}`)+`]}`)
	f(upsert, `{"points":[`+times(100, `{"id":1,"vector":[1],"payload":{"a":[`+times(5000, `{}`)+`]}}`)+`]}`)
	f(upsert, `{"batch":{"ids":[`+times(10_000, `1`)+`],"vectors":[`+times(10_000, `[1]`)+`]}}`)
	f(readerOf(rest.ReadOperations), `{"operations":[`+times(10_000, `{"delete":{"points":[]}}`)+`]}`)
	untyped := readerOf(func(body []byte) (tree any, err error) {
		err = json.Unmarshal(body, &tree)
		return tree, err
	})
	for _, part := range []string{`{}`, `{"a":1}`, `1`, `"ab"`, `[]`} { // as package history decodes them
		f(untyped, `{"messages":[{"content":[`+times(20_000, part)+`]}]}`)
		f(untyped, `{"text":[`+times(20_000, part)+`]}`)
	}
	type effects struct {
		Tasks map[string][]api.NewTask `json:"tasks"`
	}
	f(readerOf(rest.ReadOwn[effects]), `{"tasks":{"payload":[`+times(10_000, `{}`)+`]}}`)
}

// TestOrdinaryBodiesFit uses the smallest budget that a server has.
func TestOrdinaryBodiesFit(t *testing.T) {
	const budget, largest = 88 << 20, 32 << 20
	f := func(more bool, start string, n int, element, end string) {
		t.Helper()
		if n == 0 {
			n = largest/(len(element)+1) - 1
		}
		body := []byte(start + strings.Repeat(element+",", n-1) + element + end)
		taken := 0
		err := quota.NewMemory(budget).TakeDecoded(len(body), quota.DecodedBytes(body), func(n int) error { taken = n; return nil })
		if err != nil || taken > 0 != more {
			t.Errorf("%.70s: took %d more bytes, error %v", body, taken, err)
		}
	}
	const payload = `"payload":{"city":"Berlin","tags":["a","b"],"at":{"lat":52.5,"lon":13.4},"sizes":[1,2,3]}`
	floats := func(n int) string { return "[" + times(n, "-0.0123456") + "]" }
	f(false, `{"points":[`, 0, `{"id":123456,"vector":`+floats(128)+`,`+payload+`}`, `]}`)
	f(true, `{"points":[`, 0, `{"id":123456,"vector":[`+times(128, "1")+`],`+payload+`}`, `]}`)
	f(true, `{"points":[`, 0, `{"id":123456,"vector":`+floats(4)+`,`+payload+`}`, `]}`)
	f(false, `{"searches":[`, 1000, `{"query":`+floats(1536)+`,"limit":10}`, `]}`)
	f(false, `{"query":{"recommend":{"positive":[`, 1000, floats(1536), `]}}}`)
	f(true, `{"filter":{"must":[{"has_id":[`, 100_000, `123456`, `]}]}}`)
	f(true, `{"points":[`, 1<<20, `123456`, `]}`)
	f(false, `{"tasks":[`, 1000, `{"type":"a","payload":[`+times(10_000, "{}")+`]}`, `]}`)
}

func FuzzJSON(f *testing.F) {
	for _, s := range []string{`{"a":[1,[2],"\\"]}`, `{"\`, `[`, `[}]]`, `{"\u`, `{"formula":[{`, `[[1}`, ``} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		body := []byte(strings.Repeat(" ", quota.SmallBodyBytes+1) + s)
		if quota.DecodedBytes(body) < 0 || quota.UntypedBytes(body) < 0 {
			t.Error("negative estimate")
		}
	})
}

func BenchmarkJSON(b *testing.B) {
	point := `{"id":#,"vector":[` + times(128, "-0.0123456") + `],"payload":{"city":"Berlin","n":#,"tags":["a","b"]}}`
	body := []byte(`{"points":[` + times(1000, point) + `]}`)
	b.Run("scan", func(b *testing.B) {
		for b.Loop() {
			quota.DecodedBytes(body)
		}
	})
	b.Run("decode", func(b *testing.B) {
		for b.Loop() {
			if _, err := upsert(body); err != nil {
				b.Fatal(err)
			}
		}
	})
}
