package query

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/reqctx"
)

// Vectors without a fingerprint come from a client or another server. Before a text meets them, the
// Reader compares the model with the first points of the collection. The first write of a text
// stores the result in the fingerprint, see engine/models.go.
//
// A tenant's text meets only the tenant's vectors, so only these are compared. The fingerprint then
// says nothing about the vectors that others have already, and their comparisons go on.

// ProbeText is the text to embed if any text would do.
const ProbeText = "garden"

const (
	examinedPointsMax = 8
	examinedBytesMax  = 1 << 20
	// Clients store vectors of zeros as placeholders, which say nothing about a model. The search
	// for other vectors gives up after placeholdersMax of them.
	placeholdersMax = 4096

	// A stored vector comes from a model if their cosine and the ratio of their lengths are within
	// these limits. Fingerprints allow less, but here the datatype rounds too.
	sameCosineMin      = 0.98
	sameLengthRatioMax = 1.1
	// unitErrorMax is how far the length of a normalized vector may be from 1.
	unitErrorMax = 0.01

	findingsKept  = 4096
	findingAgeMax = 30 * time.Second

	keepVectorsAdvice = "If that model did make the stored vectors, say so with vectord change-model --keep-vectors"
)

// Finding is what the vectors of a collection say about a model.
type Finding struct {
	Empty     bool // there are no vectors
	Confirmed bool // the model makes the vector of a point from the point's text
	// Normalized is set if the stored vectors have length 1, the model's do not, and the distance
	// depends on that. It is the spec with which the model's vectors get length 1 too.
	Normalized *vectorindex.Spec
	// Mismatch says why the model does not fit. A client may have embedded other texts than the
	// payloads have, so api.ModelChange.KeepVectors overrules it.
	Mismatch error

	at time.Time
}

// Findings caches the results of Reader.Examine.
type Findings = lru.Cache[findingKey, Finding]

type findingKey struct {
	collection uint32
	number     uint16
	model      string

	tenant         string
	withoutTenants bool
}

type withoutTenantsKey struct{}

// WithoutTenants returns the context for a request about memories or documents. Unless it has a
// tenant, its texts meet only the points without one.
func WithoutTenants(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutTenantsKey{}, true)
}

// examinedPart returns the points whose vectors the texts of a request meet: a collection or a
// tenant's view, and a further filter or nil.
func examinedPart(ctx context.Context, col *catalog.Collection) (*catalog.Collection, *api.Filter) {
	switch {
	case col.Tenant != "":
		return col, nil
	case ctx.Value(withoutTenantsKey{}) != nil:
		return col.Whole(), col.WithoutTenants()
	}
	return col.Whole(), nil
}

func keyOf(ctx context.Context, col *catalog.Collection, spec *vectorindex.Spec, e schema.Embedder) findingKey {
	_, filter := examinedPart(ctx, col)
	return findingKey{col.ID, spec.Number, e.Name(), col.Tenant, filter != nil}
}

// OthersHaveVectors reports whether a spec has vectors that Examine leaves out for a request.
func (rd *Reader) OthersHaveVectors(ctx context.Context, col *catalog.Collection, spec *vectorindex.Spec) (bool, error) {
	part, filter := examinedPart(ctx, col)
	if part.Tenant == "" && filter == nil {
		return false, nil
	}

	own, err := rd.CountIn(ctx, part, schema.Both(WithVector(spec), filter))
	if err != nil {
		return false, err
	}
	all, err := rd.CountIn(ctx, col.Whole(), WithVector(spec))
	return all > own, err
}

// WithVector selects the points that have a vector of a spec.
func WithVector(spec *vectorindex.Spec) *api.Filter {
	return &api.Filter{Must: []api.Condition{{HasVector: &spec.Name}}}
}

// NewFindings returns an empty cache.
func NewFindings() *Findings {
	c, err := lru.New[findingKey, Finding](findingsKept)
	if err != nil {
		panic(err) // New only fails if the size is not positive
	}
	return c
}

// ModelFor is schema.Models.For with the result of SpecFor.
func (rd *Reader) ModelFor(ctx context.Context, col *catalog.Collection, spec *vectorindex.Spec,
	d *api.Document) (schema.Embedder, error) {
	spec, err := rd.SpecFor(ctx, col, spec, d)
	if err != nil {
		return nil, err
	}
	return rd.Models.For(d, spec)
}

// SpecFor returns the spec with which to embed a text for the dense vectors of a collection. It
// returns an error if these vectors come from another model.
func (rd *Reader) SpecFor(ctx context.Context, col *catalog.Collection, spec *vectorindex.Spec,
	d *api.Document) (*vectorindex.Spec, error) {
	if spec = rd.recorded(col, spec); rd.trusts(col, spec) {
		return spec, nil
	}
	e, err := rd.Models.For(d, spec)
	if err != nil {
		return nil, err
	}
	f, ok := rd.Findings.Get(keyOf(ctx, col, spec, e))
	if !ok || f.Empty || f.Mismatch != nil || time.Since(f.at) > findingAgeMax {
		ctx, _ := reqctx.AllowMissingShards(ctx)
		if f, err = rd.Examine(ctx, col, spec, e); err != nil {
			return nil, err
		}
	}
	switch spec = rd.recorded(col, spec); {
	case rd.trusts(col, spec):
	case f.Mismatch != nil:
		return nil, f.Mismatch
	case f.Normalized != nil && spec.Fingerprint == nil:
		return f.Normalized, nil
	}
	return spec, nil
}

// trusts reports whether the spec has a fingerprint that holds for the vectors of all tenants.
func (rd *Reader) trusts(col *catalog.Collection, spec *vectorindex.Spec) bool {
	if spec.Fingerprint == nil {
		return false
	}
	now := cmp.Or(rd.Catalog.Get(col.ID), col) // the fingerprint may be newer than col
	return !slices.Contains(now.Switches.Unexamined, spec.Number)
}

// recorded returns the latest form of a spec if that has got a fingerprint, and otherwise the spec.
func (rd *Reader) recorded(col *catalog.Collection, spec *vectorindex.Spec) *vectorindex.Spec {
	if spec.Fingerprint != nil {
		return spec
	}
	if now := rd.Catalog.Get(col.ID); now != nil {
		if latest := now.SpecOf(spec.Number); latest != nil && latest.Fingerprint != nil {
			return latest
		}
	}
	return spec
}

// LastMismatch returns why the collection refuses texts for its own model, as far as that is known
// without calling a model. The spec has no fingerprint.
func (rd *Reader) LastMismatch(col *catalog.Collection, spec *vectorindex.Spec) error {
	e, err := rd.Models.For(&api.Document{}, spec)
	if err == nil {
		f, _ := rd.Findings.Peek(findingKey{collection: col.ID, number: spec.Number, model: e.Name()})
		return f.Mismatch
	} else if spec.Model == "" {
		return nil // the collection never had a model
	}
	return err
}

// Examine compares a model with the stored vectors that the texts of a request meet.
func (rd *Reader) Examine(ctx context.Context, col *catalog.Collection, spec *vectorindex.Spec,
	e schema.Embedder) (Finding, error) {
	points, placeholders, err := rd.firstPoints(ctx, col, spec)
	if err != nil {
		return Finding{}, fmt.Errorf("compare model %q with the stored vectors: %w", e.Name(), err)
	}
	f, err := examine(ctx, spec, e, points)
	if err != nil {
		return f, fmt.Errorf("model %q: %w", e.Name(), err)
	}
	switch f.Empty = len(points)+placeholders == 0; {
	case f.Empty || f.Confirmed || f.Mismatch != nil || !rd.RecordsModels:
	case !strings.EqualFold(e.Name(), cmp.Or(spec.Model, e.Name())):
		f.Mismatch = api.Refuse(api.KindUnsupported, api.CodeModelMismatch,
			"the collection has vectors for model %q, not for %q: name no model, or change the model of the collection. %s",
			spec.Model, e.Name(), keepVectorsAdvice)
	case len(points) == 0 && placeholders >= placeholdersMax:
		f.Mismatch = api.Refuse(api.KindUnsupported, api.CodeModelMismatch,
			"the first %d vectors of the collection have only zeros, so they do not show whether model %q fits the others: "+
				"change the model of the collection. %s", placeholders, e.Name(), keepVectorsAdvice)
	}
	if rd.recorded(col, spec) != spec { // the points may be from a write that has just recorded the model
		return Finding{}, nil
	}
	f.at = time.Now()
	rd.Findings.Add(keyOf(ctx, col, spec, e), f)
	return f, nil
}

// examined is the vector of a point, with the texts of which a model may have made it.
type examined struct {
	vector []float32
	texts  []string
}

// firstPoints returns the points to examine, and how many placeholders it has skipped.
func (rd *Reader) firstPoints(ctx context.Context, col *catalog.Collection,
	spec *vectorindex.Spec) (points []examined, placeholders int, err error) {
	col, filter := examinedPart(ctx, col)
	of := rd.Of(col)
	r := of.Request(nil)
	r.Selection.Selection = api.Selection{Vectors: true, VectorNames: []string{spec.Name}}
	r.Selection.Payload = rd.RecordsModels
	if r.Filter, err = col.CompileFilter(schema.Both(WithVector(spec), filter)); err != nil {
		return nil, 0, err
	}
	for offset := (*api.PointID)(nil); ; {
		page, err := of.scroll(ctx, r, api.ScrollRequest{Offset: offset, Limit: examinedPointsMax + placeholders, MaxBytes: examinedBytesMax})
		for _, p := range page.Points {
			if v, _ := p.Vectors.Get(spec.Name); api.AllZeros(v.Values) {
				placeholders++
			} else if len(points) < examinedPointsMax {
				points = append(points, examined{v.Values, textsAt(p.Payload, "text", "page_content", spec.Name)})
			}
		}
		if offset = page.Next; err != nil || offset == nil || len(points) == examinedPointsMax || placeholders >= placeholdersMax {
			return points, placeholders, err
		}
	}
}

// textsAt returns the strings that a payload has under some keys.
func textsAt(object []byte, keys ...string) (texts []string) {
	parsed, err := payload.Parse(object)
	if err != nil {
		return nil
	}
	defer parsed.Close()
	for _, key := range keys {
		if s, _ := parsed.Root.Get(key).Text(); len(s) > 0 && len(s) <= api.MaxDocumentBytes {
			texts = append(texts, string(s))
		}
	}
	return texts
}

func examine(ctx context.Context, spec *vectorindex.Spec, e schema.Embedder, points []examined) (f Finding, err error) {
	unit := len(points) > 0 && spec.Distance != api.Cosine &&
		!slices.ContainsFunc(points, func(p examined) bool { return !isUnit(p.vector) })
	if !unit && !spec.Rounds() && !slices.ContainsFunc(points, func(p examined) bool { return p.texts != nil }) {
		return f, nil
	}
	fingerprint, err := e.Fingerprint(ctx, false)
	if api.KindOf(err) == api.KindUnprocessable {
		return f, nil // the model knows no word of the fixed texts, so the collection cannot record it
	} else if err != nil {
		return f, err
	}
	if f.Mismatch = spec.CheckModel(e.Name(), fingerprint); f.Mismatch != nil {
		return f, nil
	}
	if unit { // the source of the vectors may have normalized them, although the model does not
		v, err := embedOne(ctx, e, ProbeText) // a fingerprint has too few components to tell the length
		if err != nil {
			return f, err
		} else if v != nil && !isUnit(v) {
			with := *spec
			with.Model, with.TokensMax, with.Fingerprint = e.Name(), e.TokensMax(), fingerprint.Normalized()
			f.Normalized = &with
		}
	}
	for _, p := range points {
		for _, text := range p.texts {
			v, err := embedOne(ctx, e, text)
			switch {
			case err != nil:
				return f, err
			case v == nil:
			case sameVector(v, p.vector, !unit && spec.Distance != api.Cosine):
				f.Confirmed, f.Mismatch = true, nil
				return f, nil
			default:
				f.Mismatch = api.Refuse(api.KindUnsupported, api.CodeModelMismatch,
					"model %q computes other vectors of the payloads' texts than the collection has: send vectors, start the "+
						"server with the model that has made them, or change the model of the collection. %s",
					e.Name(), keepVectorsAdvice)
			}
		}
	}
	return f, nil
}

// embedOne returns nil if the model refuses the text. A search may wait for it, so it goes first.
func embedOne(ctx context.Context, e schema.Embedder, text string) ([]float32, error) {
	made, err := e.Embed(admission.AsQuery(ctx), []string{text})
	if err == nil {
		return made[0], nil
	} else if api.KindOf(err) == api.KindUnprocessable {
		return nil, nil
	}
	return nil, err
}

func sameVector(a, b []float32, withLengths bool) bool {
	lengthA, lengthB := vek32.Norm(a), vek32.Norm(b)
	return vek32.Dot(a, b) > sameCosineMin*lengthA*lengthB &&
		(!withLengths || max(lengthA, lengthB) <= sameLengthRatioMax*min(lengthA, lengthB))
}

func isUnit(v []float32) bool { return math.Abs(float64(vek32.Norm(v))-1) <= unitErrorMax }
