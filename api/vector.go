package api

import (
	"cmp"
	"encoding/json"
	"slices"
	"unicode/utf8"
)

// VectorKind is the kind of a Vector.
type VectorKind uint8

// The kinds of vectors. The numbers are part of the log's format.
const (
	DenseVector  VectorKind = 0 // with the number of components that the collection defines
	SparseVector VectorKind = 1 // few components out of very many
	MultiVector  VectorKind = 2 // several dense vectors
	TextVector   VectorKind = 3 // a text that the server turns into a vector before it stores or compares it
)

// String returns the name of the kind.
func (k VectorKind) String() string {
	names := [...]string{"dense vector", "sparse vector", "multivector", "text"}
	if int(k) < len(names) {
		return names[k]
	}
	return "vector of unknown kind"
}

// Vector is one vector of a point or of a query.
type Vector struct {
	Kind    VectorKind
	Values  []float32 // dense: the components; sparse: the components at Indices; multi: all rows, one after the other
	Indices []uint32  // sparse: ascending, without duplicates; multi: usually nil, see Check
	Rows    int       // multi: number of rows, at least 1
	Text    *Document // text: the text
}

// Document is a text that the server embeds. Options is a JSON object for the model, or nil.
type Document struct {
	Text    string
	Model   string // empty: the one that fits the collection
	Options json.RawMessage
}

// Dense returns a dense vector. The vector uses the slice values without copying it.
func Dense(values []float32) Vector { return Vector{Values: values} }

// Sparse returns a sparse vector. The vector uses both slices without copying them. Sparse sorts
// both by index in place.
func Sparse(indices []uint32, values []float32) Vector {
	if !slices.IsSorted(indices) {
		order := make([]int, len(indices))
		for i := range order {
			order[i] = i
		}
		slices.SortFunc(order, func(a, b int) int { return cmp.Compare(indices[a], indices[b]) })
		i, v := slices.Clone(indices), slices.Clone(values)
		for to, from := range order {
			indices[to], values[to] = i[from], v[from]
		}
	}
	return Vector{Kind: SparseVector, Indices: indices, Values: values}
}

// Clone returns a copy that can be changed without changing v.
func (v Vector) Clone() Vector {
	v.Values, v.Indices = slices.Clone(v.Values), slices.Clone(v.Indices)
	return v
}

// Equal reports whether v and w are the same vector. Zeros of different sign are equal.
func (v Vector) Equal(w Vector) bool {
	return v.Kind == w.Kind && v.Rows == w.Rows && slices.Equal(v.Values, w.Values) && slices.Equal(v.Indices, w.Indices)
}

// NamedVector is one vector of a point. The name of the default vector is empty.
type NamedVector struct {
	Name string
	Vector
}

// Vectors are the vectors of a point. Each name occurs once.
type Vectors []NamedVector

// Unnamed returns the vectors of a point whose only vector is the default one.
func Unnamed(values []float32) Vectors { return Vectors{{Vector: Dense(values)}} }

// Get returns the vector with a name.
func (v Vectors) Get(name string) (Vector, bool) {
	for i := range v {
		if v[i].Name == name {
			return v[i].Vector, true
		}
	}
	return Vector{}, false
}

// Unnamed returns the components of the default vector, or nil if there is none.
func (v Vectors) Unnamed() []float32 {
	u, _ := v.Get("")
	return u.Values
}

// VectorParams describe the vectors of one name. If a setting is nil, the collection's setting
// applies.
type VectorParams struct {
	Size         int             `json:"size"`
	Distance     Distance        `json:"distance"`
	OnDisk       *bool           `json:"on_disk,omitempty"` // keep neither full vectors nor codes in memory
	Memory       Residency       `json:"memory,omitempty"`  // overrides OnDisk
	Datatype     string          `json:"datatype,omitempty"`
	Multi        *MultiParams    `json:"multivector_config,omitempty"`  // nil: each point has one vector
	HNSW         json.RawMessage `json:"hnsw_config,omitempty"`         // settings that differ from the collection's
	Quantization json.RawMessage `json:"quantization_config,omitempty"` // see ParseQuantization
	// Model embeds the texts that name no other model. Unless a new collection names it, the server
	// chooses it when the vector name is created. It shows it only in CollectionInfo.Models. "": at
	// that time, no model of the server made vectors of this size.
	Model     string `json:"model,omitempty"`
	TokensMax int    `json:"max_tokens,omitempty"` // of Model at that time, see TextModel
	// Fingerprint identifies Model. The server sets it before it stores the first text, and does not
	// show it. nil: the model is known only by its name.
	Fingerprint ModelFingerprint `json:"fingerprint,omitempty"`
	// The server does not show these two fields. Label marks the passages of memories that Model has
	// embedded; "": its name does, and the server has never had to add or replace passages. Next is
	// nil unless the vectors are being embedded again.
	Label string     `json:"label,omitempty"`
	Next  *NextModel `json:"next,omitempty"`
}

// Cold reports whether the full vectors are kept out of memory.
func (v *VectorParams) Cold() bool { return v.Memory.Cold(v.OnDisk != nil && *v.OnDisk) }

// Turbo reports whether the datatype is one of TurboQuant.
func (v *VectorParams) Turbo() bool { return slices.Contains(turboDatatypes, v.Datatype) }

// MultiParams describe how multivectors are compared.
type MultiParams struct {
	Comparator string `json:"comparator"`
}

// MaxSim compares multivectors: it adds up, for each row of the query, the similarity of the
// point's nearest row.
const MaxSim = "max_sim"

// The datatypes of components. Components are always kept as float32, but rounded to what the
// datatype can hold. vectord does not have the codes of TurboQuant, so these datatypes round
// nothing.
const (
	Float32 = "float32"
	Float16 = "float16"
	Uint8   = "uint8"
	Turbo4  = "turbo4"
	Turbo8  = "turbo8"
	Turbo16 = "turbo16"
)

var (
	turboDatatypes = []string{Turbo4, Turbo8, Turbo16}
	datatypes      = append([]string{Float32, Float16, Uint8}, turboDatatypes...)
)

// SparseParams describe the sparse vectors of one name.
type SparseParams struct {
	Index    json.RawMessage `json:"index,omitempty"` // no effect; stored for clients that read it back
	Modifier string          `json:"modifier,omitempty"`
}

// NewVectors describe vectors that are added to a collection. Exactly one field is set. Its JSON
// form is part of the log's format.
type NewVectors struct {
	Dense  *VectorParams `json:"dense,omitempty"`
	Sparse *SparseParams `json:"sparse,omitempty"`
}

// ModifierIDF weights each component of a query by its rarity among the points: ln((n - df + 0.5) /
// (df + 0.5) + 1). Here n is the number of points, and df is the number of points that have the
// component.
const ModifierIDF = "idf"

// VectorsParams are the parameters of a collection's dense vectors and multivectors, by name. If
// there is only the default vector, the JSON form is just its parameters.
type VectorsParams map[string]VectorParams

// MarshalJSON implements json.Marshaler.
func (v VectorsParams) MarshalJSON() ([]byte, error) {
	if unnamed, ok := v[""]; ok && len(v) == 1 {
		return json.Marshal(unnamed)
	}
	if v == nil {
		return []byte("{}"), nil
	}
	return json.Marshal(map[string]VectorParams(v))
}

// UnmarshalJSON implements json.Unmarshaler.
func (v *VectorsParams) UnmarshalJSON(b []byte) error {
	var object map[string]json.RawMessage
	if err := json.Unmarshal(b, &object); err != nil {
		return err
	}
	*v = VectorsParams{}
	if size, ok := object["size"]; ok && (len(size) == 0 || size[0] != '{') {
		var unnamed VectorParams
		if err := json.Unmarshal(b, &unnamed); err != nil {
			return err
		}
		(*v)[""] = unnamed
		return nil
	}
	return json.Unmarshal(b, (*map[string]VectorParams)(v))
}

// Limits of the vectors of one collection.
const (
	MaxVectorNames      = 256     // dense and sparse together
	MaxVectorNameSize   = 200     // bytes
	MaxMultiVectorRows  = 8192    // rows of one multivector
	MaxMultiVectorBytes = 4 << 20 // bytes of all rows of one multivector, as float32
	MaxSparseComponents = 1 << 20 // of one sparse vector
	MaxDocumentBytes    = 1 << 20
)

// CheckVectorName returns an error unless name is valid for vectors.
func CheckVectorName(name string) error {
	switch {
	case len(name) > MaxVectorNameSize:
		return Errorf(KindUnprocessable, "vector name: %d bytes, at most %d are accepted", len(name), MaxVectorNameSize)
	case !utf8.ValidString(name):
		return Errorf(KindUnprocessable, "vector name: %q is not valid UTF-8", name)
	}
	return checkCharacters("vector name", name)
}

// Check returns an error unless a collection can store the vector or use it in a query. The
// collection defines the kind and the size for the vector name. If the kind is MultiVector, Check
// turns a dense vector into a multivector with one row.
//
// A sparse vector may be written as a pair of lists, the indices and the values. Only the
// collection can tell this from a multivector. So if the kind is SparseVector, Check converts a
// multivector with two rows. An index above MaxExactIndex does not fit into a float32, so such a
// multivector has its first row in Indices too.
func (v *Vector) Check(name string, kind VectorKind, size int) error {
	switch {
	case v.Kind == DenseVector && kind == MultiVector && len(v.Values) > 0:
		*v = Vector{Kind: MultiVector, Values: v.Values, Rows: 1}
	case v.Kind == MultiVector && kind == SparseVector && v.Rows == 2:
		v.fromPair()
	case v.Kind == MultiVector && v.Indices != nil:
		v.Indices = nil
	}
	if v.Kind != kind {
		return Errorf(KindInvalid, "Wrong vector kind: %s expected for vector name %q, got a %s", kind, name, v.Kind)
	}
	for i, x := range v.Values {
		if x-x != 0 { // NaN or infinite
			return Errorf(KindInvalid, "vector: component %d is %v, expected a finite number", i, x)
		}
	}
	switch kind {
	case DenseVector:
		return checkDimension(size, len(v.Values))
	case MultiVector:
		switch {
		case v.Rows < 1 || v.Rows > MaxMultiVectorRows:
			return Errorf(KindUnprocessable, "vector: %d rows, must be from 1 to %d", v.Rows, MaxMultiVectorRows)
		case len(v.Values)*4 > MaxMultiVectorBytes:
			return Errorf(KindUnprocessable,
				"vector: %d components in all rows, at most %d are accepted", len(v.Values), MaxMultiVectorBytes/4)
		case len(v.Values)%v.Rows != 0:
			return Errorf(KindInvalid, "vector: %d components in %d rows", len(v.Values), v.Rows)
		}
		return checkDimension(size, len(v.Values)/v.Rows)
	case SparseVector:
		return v.checkSparse()
	}
	return nil
}

// MaxExactIndex is the greatest whole number to which no other whole number rounds as a float32.
const MaxExactIndex = 1<<24 - 1

// fromPair turns a multivector with two rows into a sparse vector, if its first row has indices.
func (v *Vector) fromPair() {
	n, indices := len(v.Values)/2, slices.Clone(v.Indices)
	if indices == nil {
		for _, x := range v.Values[:n] {
			if !(x >= 0 && x <= MaxExactIndex) || x != float32(uint32(x)) {
				return
			}
			indices = append(indices, uint32(x))
		}
	}
	if values := v.Values[n:]; len(values) == len(indices) {
		*v = Sparse(indices, slices.Clone(values))
	}
}

func (v *Vector) checkSparse() error {
	switch {
	case len(v.Indices) != len(v.Values):
		return Errorf(KindUnprocessable,
			"vector: must be the same length as indices, got %d values and %d indices", len(v.Values), len(v.Indices))
	case len(v.Indices) > MaxSparseComponents:
		return Errorf(KindUnprocessable, "vector: %d indices, at most %d are accepted", len(v.Indices), MaxSparseComponents)
	}
	for i := 1; i < len(v.Indices); i++ {
		if v.Indices[i] <= v.Indices[i-1] {
			return Errorf(KindUnprocessable,
				"vector: indices must be unique and ascending, %d follows %d", v.Indices[i], v.Indices[i-1])
		}
	}
	return nil
}

func checkDimension(want, got int) error {
	if want != got {
		return Errorf(KindInvalid, "Vector dimension error: expected dim: %d, got %d", want, got)
	}
	return nil
}

// AllZeros reports whether a vector has no direction: all of its components are 0, or it has none.
func AllZeros(v []float32) bool {
	return !slices.ContainsFunc(v, func(x float32) bool { return x != 0 })
}
