package passages

import (
	"context"
	"fmt"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
)

// highWater is a budget that notes the most that was reserved.
type highWater struct{ now, most int }

func (h *highWater) TakeWork(_ context.Context, bytes int) error {
	h.now += bytes
	h.most = max(h.most, h.now)
	return nil
}

// peakOf returns how much the live heap has grown at most during f.
func peakOf(f func()) int {
	live := func() int {
		sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(sample)
		return int(sample[0].Value.Uint64())
	}
	runtime.GC()
	before, done := live(), make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()

	for peak := before; ; {
		select {
		case <-done:
			return peak - before
		default:
			runtime.GC()
			peak = max(peak, live())
		}
	}
}

// TestLongMemoryIsReserved splits texts that consist of the smallest parts of their formats.
func TestLongMemoryIsReserved(t *testing.T) {
	testutil.Long(t)
	defer debug.SetGCPercent(debug.SetGCPercent(5))
	const size, slack = 768 << 10, 3 << 20 // a collection counts as live what is allocated meanwhile
	f := func(name, first, repeated string) {
		t.Helper()
		d := &api.NewDocument{Name: name, Text: first + strings.Repeat(repeated, size/len(repeated))}
		var budget highWater
		peak := peakOf(func() { _, _ = Split(reqctx.WithWorkBudget(t.Context(), &budget), d, nil, api.MaxDocumentPassages) })
		t.Logf("%s %.20q: %.1f times the size, %.1f reserved", name, repeated, float64(peak)/size, float64(budget.most)/size)
		if peak > budget.most+slack {
			t.Errorf("%s of %q takes %d bytes, but reserves %d", name, repeated, peak, budget.most)
		}
	}
	for _, repeated := range []string{"- a\n", "-\n", "a\n", "a\n\n", "# a\n", "a\n=\n", "```\na\n```\n", "|\n-|\n\n", " a",
		strings.Repeat("> ", 30) + "a\n\n"} {
		f("a.md", "# ", repeated)
	}
	for _, repeated := range []string{"<h1>", "<h1>a", "a\n", "<a href=a>a", "<div>", "<table><tr><th>a<tr>", "a"} {
		f("a.html", "", repeated)
	}
	var attributes, deepMarkdown, deepRST string
	for i := range 1000 {
		attributes += fmt.Sprint(" a", i)
	}
	f("a.html", "<a", attributes)

	title := strings.Repeat("t", titleBytesMax)
	for level := range 5 {
		deepMarkdown += strings.Repeat("#", level+1) + " " + title + "\n"
	}
	for _, mark := range "=-`:.'\"~^_*+" {
		deepRST += title + "\n" + strings.Repeat(string(mark), 4) + "\n\n"
	}
	f("a.md", deepMarkdown, "###### a\nb\n")
	f("a.rst", deepRST, "a\n#\nb\n\n")
	f("a.rst", "", "a\n=\n")
	f("a.txt", "", ". ")
	f("a.go", "", "a\n")
}

func TestAttributesOfATag(t *testing.T) {
	f := func(tag string, refused bool) {
		t.Helper()
		got, err := Split(t.Context(), &api.NewDocument{Name: "a.html", Text: "<p>a" + tag + "b"}, nil, 10)
		if (api.KindOf(err) == api.KindTooLarge) != refused || !refused && (len(got) != 1 || got[0].Text != "ab") {
			t.Errorf("%.20s: got %v, %v", tag, got, err)
		}
	}
	many := strings.Repeat(" a", 2*shortTokenBytes)
	f("<b"+many+">", true)
	f(`<b x=">" y=z="`+many+">", true)
	f(`<b d="`+many+`">`, false)
	f("<!--"+many+"-->", false)
}
