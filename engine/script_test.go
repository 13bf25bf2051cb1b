package engine

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/RoaringBitmap/roaring/v2"
	"github.com/cockroachdb/datadriven"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
)

// TestScripts runs the scripts in testdata, which explain by examples how filters and searches are
// planned. A script consists of blocks: a command with its input, a line with ----, and the result.
// After a change of the plans, run the test with -rewrite and look at the difference.
func TestScripts(t *testing.T) {
	paths, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(paths) == 0 {
		t.Fatalf("found %d scripts: %v", len(paths), err)
	}
	for _, path := range paths {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".txt"), func(t *testing.T) {
			s := newScript(t)
			defer s.stop()
			datadriven.RunTest(t, path, s.run)
		})
	}
}

// script runs the commands of a script on a collection with one shard.
type script struct {
	*fieldBench
	rng  *rand.Rand
	last uint64 // id of the last point
}

func newScript(t *testing.T) *script {
	s := &script{fieldBench: &fieldBench{replica: newReplica(t)}, rng: rand.New(rand.NewPCG(1, 0))}
	s.start()
	config := api.DefaultCollectionConfig(16, api.Euclid)
	config.HNSW.M = 4
	if err := s.engine.CreateCollection(context.Background(), "c", config); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *script) run(t *testing.T, d *datadriven.TestData) string {
	s.t = t
	var out strings.Builder
	switch d.Cmd {
	case "indexes": // create payload indexes; each line has a field and its type
		for line := range strings.Lines(d.Input) {
			name, kind, _ := strings.Cut(strings.TrimSpace(line), " ")
			s.index(name, api.FieldSchema{Type: api.FieldType(kind)}, true)
		}
	case "points": // add points with these payloads; the first one has id 1
		for line := range strings.Lines(d.Input) {
			s.upsert(line)
		}
	case "many": // NUMBER: add points with payloads {"n": 1}, {"n": 2} and so on
		n, err := strconv.Atoi(d.CmdArgs[0].Key)
		if err != nil {
			t.Fatal(err)
		}
		payloads := make([]string, n)
		for i := range payloads {
			payloads[i] = fmt.Sprintf(`{"n":%d}`, i+1)
		}
		s.upsert(payloads...)
	case "graph": // move all vectors into a graph
		threshold := api.CollectionUpdate{Optimizer: []byte(`{"indexing_threshold": 1}`)}
		if err := s.engine.UpdateCollection(context.Background(), "c", threshold); err != nil {
			t.Fatal(err)
		}
		s.collection().Shards[0].Indexes()[0].Settle()
	case "conditions": // say what the indexes know about each condition
		for line := range strings.Lines(d.Input) {
			fmt.Fprintln(&out, s.bounds(line))
		}
	case "search": // [limit=N] [below=N] [hnsw_ef=N] [exact=true]: say how a search finds its candidates
		return s.search(d)
	default:
		t.Fatalf("there is no command %q", d.Cmd)
	}
	return out.String()
}

func (s *script) upsert(payloads ...string) {
	op := api.Operation{Kind: api.OpUpsert}
	for _, payload := range payloads {
		v := make([]float32, 16)
		for i := range v {
			v[i] = float32(s.rng.NormFloat64())
		}
		s.last++
		op.Points = append(op.Points, api.Point{ID: api.NumberID(s.last), Payload: []byte(payload), Vectors: api.Unnamed(v)})
	}
	s.write(op)
}

func (s *script) filter(condition string) *api.Filter {
	s.t.Helper()
	filter, err := api.ParseFilter([]byte(`{"must":` + condition + `}`))
	if err != nil {
		s.t.Fatal(err)
	}
	return filter
}

// bounds says which indexes help with a condition, which points match it for sure, and which may
// match.
func (s *script) bounds(condition string) string {
	s.t.Helper()
	c := s.collection()
	filter := s.filter(condition)
	evaluate := func(known payloadindex.Specs) (sure, perhaps string) {
		b, err := c.Shards[0].Fields.Evaluate(payloadindex.Question{Filter: filter, Known: known})
		if err != nil {
			s.t.Fatal(err)
		}
		if b.Maybe == nil { // no point was deleted, so the first slots are in use
			b.Maybe = roaring.Flip(b.Sure, 0, uint64(b.Live))
		}
		return s.points(b.Sure.ToArray()), s.points(roaring.AndNot(b.Maybe, b.Sure).ToArray())
	}
	sure, perhaps := evaluate(c.Fields)
	var used []string
	for i, d := range c.Fields { // it is used if the others know less
		others := slices.Delete(slices.Clone(c.Fields), i, i+1)
		if a, b := evaluate(others); a != sure || b != perhaps {
			used = append(used, d.Name)
		}
	}
	text := ""
	if sure != "" {
		text = " sure" + sure
	}
	if perhaps != "" {
		text += " perhaps" + perhaps
	}
	return cmp.Or(strings.Join(used, ", "), "no index") + ":" + cmp.Or(text, " none")
}

// points returns the ids of the points in the slots.
func (s *script) points(slots []uint32) (ids string) {
	for _, slot := range slots {
		row, _, err := s.store.Slot(s.collection().Shards[0].ID, slot)
		if err != nil {
			s.t.Fatal(err)
		}
		ids += " " + row.ID.String()
	}
	return ids
}

func (s *script) search(d *datadriven.TestData) string {
	s.t.Helper()
	q := api.Query{Nearest: api.Near(make([]float32, 16)), Limit: 10, Explain: &api.Explanation{}}
	for _, a := range d.CmdArgs {
		n, _ := strconv.Atoi(a.Vals[0])
		switch a.Key {
		case "limit":
			q.Limit = n
		case "below": // only points with a smaller n
			q.Filter = s.filter(fmt.Sprintf(`{"key":"n","range":{"lt":%d}}`, n))
		case "hnsw_ef":
			q.Params.HNSWEf = n
		case "exact":
			q.Params.Exact = true
		}
	}
	hits, err := s.engine.Search(context.Background(), "c", q)
	if err != nil {
		s.t.Fatal(err)
	}
	return fmt.Sprintf("%s: %d hits of %d matching points", strings.Join(q.Explain.Plans, ", "), len(hits), q.Explain.Matching)
}
