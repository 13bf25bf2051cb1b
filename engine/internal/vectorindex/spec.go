package vectorindex

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/storage"
)

// Spec contains the settings of a collection for one vector name. It is immutable.
type Spec struct {
	Name        string
	Number      uint16 // stands for the name in storage; no other name of the collection ever gets it
	Kind        api.VectorKind
	Dim         int          // of dense vectors, or of the rows of multivectors
	Distance    api.Distance // sparse vectors are compared by Dot
	OnDisk      bool         // keep the vectors out of the hot set
	CodesOnDisk bool         // page the codes of the graph out, even if there is room for them
	IDF         bool         // weight sparse queries by inverse document frequency
	HNSW        api.HNSWConfig
	Model       string               // embeds the texts that name no other model; "": see schema.Models
	TokensMax   int                  // of Model when the vector name was created; 0: none, or unknown
	Fingerprint api.ModelFingerprint // of Model; nil: no text was stored yet

	// Hidden is true for the vectors that will replace others when their model has changed.
	Hidden bool

	label        string // see api.VectorParams.Label
	datatype     string
	quantization api.Quantization
	thresholdKiB int // no graph is built for fewer KiB of vectors; 0: never
}

// Specs returns the specs of all vector names in a valid configuration, ordered by number.
func Specs(config *api.CollectionConfig, numbers map[string]uint16) ([]*Spec, error) {
	var specs []*Spec
	for _, name := range slices.Sorted(maps.Keys(numbers)) {
		s := &Spec{Name: name, Number: numbers[name]}
		if sparse, ok := config.Params.SparseVectors[name]; ok {
			s.Kind, s.Distance, s.IDF = api.SparseVector, api.Dot, sparse.Modifier == api.ModifierIDF
		} else if v, ok := config.Params.Vectors[name]; ok {
			s.Dim, s.Distance, s.datatype, s.OnDisk = v.Size, v.Distance, v.Datatype, v.Cold()
			s.Model, s.TokensMax, s.Fingerprint = v.Model, v.TokensMax, v.Fingerprint
			s.label = v.Label
			if v.Multi != nil {
				s.Kind = api.MultiVector
			}
			var err error
			if s.HNSW, err = config.HNSWOf(name); err != nil {
				return nil, err
			}
			s.HNSW.M, s.HNSW.EfConstruct = s.HNSW.Links(), s.HNSW.Candidates()
			s.HNSW.InlineStorage = nil // a pointer would make equal settings differ
			if s.quantization, err = config.QuantizationOf(name); err != nil {
				return nil, err
			}
			s.CodesOnDisk = s.quantization.Memory.Cold(s.OnDisk || s.HNSW.Memory.Cold(s.HNSW.OnDisk))
			s.quantization.Memory = "" // it does not change the codes
			if s.Kind == api.DenseVector && s.HNSW.M > 0 {
				s.thresholdKiB = config.Optimizer.IndexingThreshold
			}
		} else {
			return nil, fmt.Errorf("the vector name %q has the number %d and no settings", name, s.Number)
		}
		specs = append(specs, s)
		if next := config.Params.Vectors[name].Next; next != nil {
			hidden := *s
			hidden.Name, hidden.Number, hidden.Hidden, hidden.Dim = hiddenName(name, next.Number), next.Number, true, next.Size
			hidden.Model, hidden.TokensMax, hidden.Fingerprint = next.Model, next.TokensMax, next.Fingerprint
			specs = append(specs, &hidden)
		}
	}
	slices.SortFunc(specs, func(a, b *Spec) int { return int(a.Number) - int(b.Number) })
	return specs, nil
}

// Substitutes reports whether the codes are a substitute, see api.Quantization.Replaces.
func (s *Spec) Substitutes() bool { return s.quantization.Replaces != "" }

// PassageModel returns the name under which the passages of memories are stored and compared, if
// the model with the given name embeds them. All models that match a fingerprint share one name.
func (s *Spec) PassageModel(name string) string {
	if s.Fingerprint == nil {
		return name
	}
	return cmp.Or(s.label, s.Model)
}

// hiddenName returns the name of hidden vectors. The names of clients have no slash.
func hiddenName(name string, number uint16) string { return fmt.Sprintf("%s/%d", name, number) }

// CutHiddenName returns the parts of the name of hidden vectors. ok is false for other names.
func CutHiddenName(hidden string) (name string, number uint16, ok bool) {
	name, digits, ok := strings.Cut(hidden, "/")
	if !ok {
		return "", 0, false
	}
	n, err := strconv.ParseUint(digits, 10, 16)
	return name, uint16(n), err == nil
}

// Compare returns the function that compares a query with stored vectors. The distances are always
// finite.
func (s *Spec) Compare() func(query, stored []float32) float32 {
	if s.Kind != api.MultiVector {
		return index.FiniteDistanceFunc(s.Distance)
	}
	return func(query, stored []float32) float32 { return index.MaxSim(s.Distance, s.Dim, query, stored) }
}

// Prepare converts a vector that Check has accepted to the form in which it is kept. If the
// distance is Cosine, it scales dense vectors and the rows of multivectors to length 1, unless
// keepsLength returns true. Then it rounds the components to the datatype. It changes v.Values in
// place.
func (s *Spec) Prepare(v *api.Vector) {
	if s.Kind == api.SparseVector {
		return
	}
	if s.Distance == api.Cosine && !s.keepsLength() {
		s.Normalize(v.Values)
	}
	roundTo(s.datatype, v.Values)
}

// ForQuery converts a vector that Check has accepted to the form in which it is compared.
func (s *Spec) ForQuery(v api.Vector) api.Vector {
	if s.Distance == api.Cosine || s.datatype != "" {
		v = v.Clone()
		s.Prepare(&v)
		v.Values = s.Compared(v.Values)
	}
	return v
}

// keepsLength reports whether vectors are stored unscaled and only scaled to length 1 when they are
// compared. This is needed for the datatype uint8, whose components are whole numbers: after
// scaling, nearly all of them would be rounded to 0.
func (s *Spec) keepsLength() bool {
	return s.datatype == api.Uint8 && s.Distance == api.Cosine
}

// Normalize scales each row of a dense vector or a multivector to length 1.
func (s *Spec) Normalize(values []float32) {
	for row := 0; row < len(values); row += s.Dim {
		api.Normalize(values[row : row+s.Dim])
	}
}

// Compared converts a stored vector to the form in which it is compared. The result may share
// memory with v.
func (s *Spec) Compared(v []float32) []float32 {
	if !s.keepsLength() {
		return v
	}
	v = slices.Clone(v)
	s.Normalize(v)
	return v
}

// normalizedVectors reads stored vectors in the form in which they are compared. It is used if
// keepsLength is true.
type normalizedVectors struct {
	source
	spec *Spec
}

func (n normalizedVectors) Vectors(set storage.VectorSet, slots []uint32,
	fn func(slot uint32, v []float32) error) error {
	return n.source.Vectors(set, slots, n.normalized(fn))
}

func (n normalizedVectors) ScanVectors(set storage.VectorSet, fn func(slot uint32, v []float32) error) error {
	return n.source.ScanVectors(set, n.normalized(fn))
}

func (n normalizedVectors) normalized(fn func(slot uint32, v []float32) error) func(slot uint32, v []float32) error {
	return func(slot uint32, v []float32) error {
		n.spec.Normalize(v) // v is only valid during fn, so nobody else sees the change
		return fn(slot, v)
	}
}

// Read reads the vector of a slot.
func (s *Spec) Read(r storage.Reader, shard, slot uint32) (v api.Vector, ok bool, err error) {
	set := storage.VectorSet{Shard: shard, Number: s.Number}
	v.Kind = s.Kind
	if s.Kind == api.SparseVector {
		v.Indices, v.Values, ok, err = r.Sparse(set, slot)
		return v, ok, err
	}
	v.Values, ok, err = r.Vector(set, slot, nil)
	if s.Kind == api.MultiVector {
		v.Rows = len(v.Values) / s.Dim
	}
	return v, ok, err
}
