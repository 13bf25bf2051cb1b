package payloadindex

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/RoaringBitmap/roaring/v2"
	"pgregory.net/rapid"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/payload/payloadtest"
	"github.com/vectord/vectord/internal/postings"
	"github.com/vectord/vectord/storage"
)

var fieldTypes = []api.FieldType{api.FieldKeyword, api.FieldInteger, api.FieldFloat, api.FieldBool,
	api.FieldDatetime, api.FieldUUID, api.FieldGeo, api.FieldText}

func mustSpec(t interface{ Fatal(...any) }, m Meta) *Spec {
	d, err := NewSpec(m)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// newIndexes returns the ready indexes of a shard without points.
func newIndexes(specs Specs) *Indexes {
	f := &Indexes{}
	f.Follow(specs)
	f.Release()
	return f
}

// put adds a point to the indexes.
func (xs *Indexes) put(t interface{ Fatal(...any) }, specs Specs, slot uint32, object []byte) {
	steps, err := specs.AppendSteps(nil, nil, &storage.PointRow{Slot: slot, Payload: object}, TermsMax)
	if err != nil {
		t.Fatal(err)
	}
	xs.Add(slot, 0)
	xs.Apply(steps)
}

// slotsAsIDs implements Question.ByID for points whose ids are their slots. It is wrong for all
// slots that need not be right.
func slotsAsIDs(c *api.Condition, among *roaring.Bitmap, _ bool) (*roaring.Bitmap, error) {
	m, err := payload.NewFilter(&api.Filter{Must: []api.Condition{*c}}, nil, nil)
	slots := roaring.New()
	for slot := range uint32(16) {
		if m.MatchesParsed(payload.View{ID: api.NumberID(uint64(slot))}, payload.Value{}) == among.Contains(slot) {
			slots.Add(slot)
		}
	}
	return slots, err
}

// TestFieldBounds compares the results of payload indexes for random filters with the payloads.
// Slots that the indexes report as sure must match. Each matching slot must be reported either as
// sure or as one to check.
func TestFieldBounds(t *testing.T) {
	t.Parallel()
	exact, vectors := 0, map[string]uint16{"": 0, "unused": 1}
	rapid.Check(t, func(t *rapid.T) {
		random := payloadtest.Random{Choose: func(n int) int { return rapid.IntRange(0, n-1).Draw(t, "choice") }}
		var specs Specs
		for _, name := range rapid.SliceOfNDistinct(rapid.SampledFrom(payloadtest.Paths), 1, 8, func(s string) string { return strings.ReplaceAll(s, `"`, "") }).Draw(t, "fields") {
			m := Meta{Number: uint16(len(specs)), Name: name, Ready: true}
			m.Schema.Type = rapid.SampledFrom(fieldTypes).Draw(t, "type")
			if m.Schema.Type == api.FieldText {
				m.Schema.Params = []byte(rapid.SampledFrom([]string{``, `{"tokenizer":"prefix"}`, `{"tokenizer":"whitespace","min_token_len":2}`}).Draw(t, "params"))
				if len(m.Schema.Params) == 0 {
					m.Schema.Params = nil
				}
			}
			specs = append(specs, mustSpec(t, m))
		}
		f := newIndexes(specs)
		var payloads []string
		for slot := range uint32(rapid.IntRange(1, 12).Draw(t, "points")) {
			object := random.Object(3)
			payloads = append(payloads, object)
			f.put(t, specs, slot, []byte(object))
		}
		for range 4 {
			text := random.Filter(2)
			if rapid.IntRange(0, 3).Draw(t, "tokens") == 0 {
				text = fmt.Sprintf(`{"must":{"key":%q,"match":%s}}`, strings.ReplaceAll(rapid.SampledFrom(payloadtest.Paths).Draw(t, "path"), `"`, ""),
					rapid.SampledFrom([]string{`{"text":"y x"}`, `{"phrase":"x y"}`, `{"text":"x y z"}`, `{"any":["x y",true]}`, `{"except":["x","2026-08-04"]}`}).Draw(t, "match"))
			}
			filter, err := api.ParseFilter([]byte(text))
			if err != nil {
				t.Fatalf("filter %s: %v", text, err)
			}
			m, err := payload.NewFilter(filter, specs.Rules, vectors)
			if err != nil {
				t.Fatalf("filter %s: %v", text, err)
			}
			if m == nil {
				continue
			}
			b, err := f.Evaluate(Question{Filter: filter, Known: specs, Vectors: vectors, ByID: slotsAsIDs})
			if err != nil {
				t.Fatalf("filter %s: %v", text, err)
			}
			if b.Unsure() == 0 {
				exact++
			}
			for slot, object := range payloads {
				want, err := m.Matches(payload.View{ID: api.NumberID(uint64(slot)), Payload: []byte(object), Vectors: []uint16{0}})
				if err != nil {
					t.Fatal(err)
				}
				isSure, isAsked := b.Sure.Contains(uint32(slot)), b.Maybe == nil || b.Maybe.Contains(uint32(slot))
				if isSure && !want || want && !isAsked {
					var fields []string
					for _, d := range specs {
						fields = append(fields, fmt.Sprintf("%s %s %s", d.Name, d.Schema.Type, d.Schema.Params))
					}
					t.Fatalf("%s on %s is %v; by indexes on %q it is sure: %v, asked: %v", text, object, want,
						fields, isSure, isAsked)
				}
			}
		}
	})
	if exact == 0 {
		t.Error("no filter was decided by indexes alone")
	}
}

// TestSlowEvaluationEnds checks that a long list stops holding up writers, and that its bounds stay
// right. Each condition on ids takes a tenth of the time for all.
func TestSlowEvaluationEnds(t *testing.T) {
	specs := Specs{mustSpec(t, Meta{Name: "a", Ready: true, Schema: api.FieldSchema{Type: api.FieldKeyword}})}
	f := newIndexes(specs)
	f.put(t, specs, 0, []byte(`{"a":"x"}`))
	f.put(t, specs, 1, []byte(`{"a":"y"}`))

	list := strings.Repeat(`{"has_id":[9]},`, 1000) + `{"key":"a","match":{"value":"x"}}`
	for clause, matching := range map[string]uint32{"should": 0, "must_not": 1} {
		filter, err := api.ParseFilter(fmt.Appendf(nil, `{%q:[%s]}`, clause, list))
		if err != nil {
			t.Fatal(err)
		}

		synctest.Test(t, func(t *testing.T) {
			asked := 0
			slowly := func(c *api.Condition, among *roaring.Bitmap, negated bool) (*roaring.Bitmap, error) {
				asked++
				time.Sleep(evaluationTimeMax / 10)
				return slotsAsIDs(c, among, negated)
			}

			b, err := f.Evaluate(Question{Filter: filter, Known: specs, ByID: slowly})
			if err != nil || asked > conditionsPerClock {
				t.Errorf("%s: %d conditions were evaluated (%v), want at most %d", clause, asked, err, conditionsPerClock)
			}
			if b.Sure.Contains(1-matching) || b.Maybe != nil && !b.Maybe.Contains(matching) {
				t.Errorf("%s: sure %v and maybe %v, but only slot %d matches", clause, b.Sure, b.Maybe, matching)
			}
		})
	}
}

// TestBoundsOfRuns is like TestFieldBounds, for texts without spaces between their words.
func TestBoundsOfRuns(t *testing.T) {
	t.Parallel()
	schema := api.FieldSchema{Type: api.FieldText, Params: []byte(`{"tokenizer":"multilingual","min_token_len":2}`)}
	specs := Specs{mustSpec(t, Meta{Name: "t", Schema: schema, Ready: true})}
	letters := rapid.RuneFrom([]rune("東京都タワの "))

	rapid.Check(t, func(t *rapid.T) {
		object := fmt.Appendf(nil, `{"t":[%q,%q]}`,
			rapid.StringOfN(letters, 0, 40, -1).Draw(t, "first"), rapid.StringOfN(letters, 0, 40, -1).Draw(t, "second"))
		indexes := newIndexes(specs)
		indexes.put(t, specs, 0, object)

		for range 20 {
			query := rapid.StringOfN(letters, 1, 5, -1).Draw(t, "query")
			match := rapid.SampledFrom([]api.Match{{Text: &query}, {TextAny: &query}, {Phrase: &query}}).Draw(t, "match")
			filter := &api.Filter{Must: []api.Condition{{Field: &api.FieldCondition{Key: "t", Match: &match}}}}

			compiled, err := payload.NewFilter(filter, specs.Rules, nil)
			if err != nil {
				t.Fatal(err)
			}
			want, err := compiled.Matches(payload.View{Payload: object})
			if err != nil {
				t.Fatal(err)
			}
			b, err := indexes.Evaluate(Question{Filter: filter, Known: specs})
			if err != nil {
				t.Fatal(err)
			}

			if b.Sure.Contains(0) && !want || want && b.Possible() == 0 {
				t.Fatalf("%q on %s is %v, but the index has the bounds %v and %v", query, object, want, b.Sure, b.Maybe)
			}
			if match.Text != nil && len([]rune(query)) <= 2 && b.Unsure() > 0 {
				t.Fatalf("the index alone does not decide %q", query)
			}
		}
	})
}

// TestUnknownMatch checks that a kind of match which the indexes do not know may hold for every
// slot.
func TestUnknownMatch(t *testing.T) {
	specs := Specs{mustSpec(t, Meta{Name: "k", Schema: api.FieldSchema{Type: api.FieldKeyword}, Ready: true})}
	f := newIndexes(specs)
	f.put(t, specs, 0, []byte(`{"k":"a"}`))
	f.put(t, specs, 1, []byte(`{}`))
	filter := &api.Filter{Must: []api.Condition{{Field: &api.FieldCondition{Key: "k", Match: &api.Match{}}}}}
	if b, err := f.Evaluate(Question{Filter: filter, Known: specs}); err != nil || b.Unsure() != 2 {
		t.Errorf("%d slots are unsure: %v", b.Unsure(), err)
	}
}

// TestPlaceBounds compares the results of a geo index with the locations themselves. It includes
// areas across the antimeridian and at the poles, where the bounding boxes of circles are special
// cases.
func TestPlaceBounds(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	rng := rand.New(rand.NewPCG(seed, 1))
	f := newIndexes(Specs{mustSpec(t, Meta{Name: "p", Schema: api.FieldSchema{Type: api.FieldGeo}, Ready: true})})
	somewhere := func() api.GeoPoint {
		centers := []api.GeoPoint{{Lon: 0, Lat: 0}, {Lon: 180, Lat: 10}, {Lon: -179.9, Lat: -80},
			{Lon: 13.4, Lat: 52.5}, {Lon: 30, Lat: 89.9}, {Lon: -70, Lat: -89.9}}
		p := centers[rng.IntN(len(centers))]
		scale := []float64{0.0001, 0.1, 10, 60}[rng.IntN(4)]
		p.Lon, p.Lat = p.Lon+rng.NormFloat64()*scale, p.Lat+rng.NormFloat64()*scale
		if p.Lon > 180 {
			p.Lon -= 360
		}
		if p.Lon < -180 {
			p.Lon += 360
		}
		return api.GeoPoint{Lon: min(max(p.Lon, -180), 180), Lat: min(max(p.Lat, -90), 90)}
	}
	places := make([]api.GeoPoint, 3000)
	objects := make([]payload.Value, len(places))
	for slot := range places {
		p := somewhere()
		places[slot] = p
		object, err := payload.Parse(fmt.Appendf(nil, `{"p":{"lon":%v,"lat":%v}}`, p.Lon, p.Lat))
		if err != nil {
			t.Fatal(err)
		}
		objects[slot] = object.Root
		f.Add(uint32(slot))
		f.step(&Step{slot: uint32(slot), added: []string{postings.Place(p.Lon, p.Lat)}, present: true})
	}
	found := 0
	for range 500 {
		condition := &api.FieldCondition{Key: "p"}
		switch a, b := somewhere(), somewhere(); rng.IntN(3) {
		case 0:
			condition.GeoBox = &api.GeoBox{TopLeft: api.GeoPoint{Lon: a.Lon, Lat: max(a.Lat, b.Lat)},
				BottomRight: api.GeoPoint{Lon: b.Lon, Lat: min(a.Lat, b.Lat)}}
		case 1:
			condition.GeoRadius = &api.GeoRadius{Center: a,
				Radius: []float64{10, 1e4, 1e6, 1e7, 2.1e7}[rng.IntN(5)] * rng.Float64()}
		default:
			condition.GeoPolygon = &api.GeoPolygon{Exterior: api.GeoRing{a, b, somewhere(), somewhere(), a}}
		}
		filter, err := payload.NewFilter(&api.Filter{Must: []api.Condition{{Field: condition}}}, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		e := evaluation{live: &f.live, none: roaring.New()}
		got := e.field(f.indexes[0], condition)
		for slot, p := range places {
			want := filter.MatchesParsed(payload.View{}, objects[slot])
			if want {
				found++
			}
			if sure, maybe := got.sure.Contains(uint32(slot)), got.maybe.Contains(uint32(slot)); sure &&
				!want || want && !maybe {
				t.Fatalf("seed %d: place %v in %+v %+v %+v: %v, by the index sure %v, maybe %v", seed, p, condition.GeoBox, condition.GeoRadius,
					condition.GeoPolygon, want, sure, maybe)
			}
		}
	}
	if found == 0 {
		t.Errorf("seed %d: no place was in an area", seed)
	}
}

func BenchmarkTermsOf(b *testing.B) {
	var specs Specs
	for i, m := range []Meta{{Name: "city", Schema: api.FieldSchema{Type: api.FieldKeyword}}, {Name: "price", Schema: api.FieldSchema{Type: api.FieldFloat}},
		{Name: "tags", Schema: api.FieldSchema{Type: api.FieldKeyword}}} {
		m.Number = uint16(i)
		specs = append(specs, mustSpec(b, m))
	}
	row := &storage.PointRow{Payload: []byte(`{"city":"Berlin","price":12.5,"tags":["a","b","c"],"text":"some words that nobody indexes"}`)}
	b.ReportAllocs()
	for b.Loop() {
		if _, err := specs.terms(row, TermsMax); err != nil {
			b.Fatal(err)
		}
	}
}

// FuzzTerms checks that the terms of any payload are sorted, unique and short enough for a posting.
func FuzzTerms(f *testing.F) {
	f.Add(`{"a":["x",1,null,{"lon":1,"lat":2}]}`)
	f.Add(`{"a":"` + strings.Repeat("x", 300) + `"}`)
	f.Fuzz(func(t *testing.T, object string) {
		if payload.Check("payload", []byte(object)) != nil {
			return
		}
		parsed, err := payload.Parse([]byte(object))
		if err != nil {
			return
		}
		defer parsed.Close()
		for _, of := range fieldTypes {
			d := mustSpec(t, Meta{Name: "a", Schema: api.FieldSchema{Type: of}})
			terms := d.terms(parsed.Root, TermsMax)
			for i, term := range terms {
				if term == "" || len(term) > storage.TermBytesMax || i > 0 && terms[i-1] >= term {
					t.Errorf("%s: terms %q of %s", of, terms, object)
				}
			}
		}
	})
}
