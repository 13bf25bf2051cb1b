package grpcserver

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/qdrant/go-client/qdrant"

	"github.com/vectord/vectord/api"
)

// vectorOf decodes a vector. In the older form of the message, the field data has the components of
// every kind of vector.
func vectorOf(v *qdrant.Vector) (api.Vector, error) {
	switch kind := v.GetVector().(type) {
	case *qdrant.Vector_Dense:
		return denseVector(kind.Dense.GetData())
	case *qdrant.Vector_Sparse:
		return sparseVector(kind.Sparse.GetIndices(), kind.Sparse.GetValues())
	case *qdrant.Vector_MultiDense:
		return multiVector(kind.MultiDense.GetVectors())
	case *qdrant.Vector_Document:
		return textVector(kind.Document)
	case nil:
	default:
		return api.Vector{}, noInference()
	}
	data, indices, rows := v.GetData(), v.GetIndices(), int(v.GetVectorsCount())
	switch {
	case indices != nil:
		return sparseVector(indices.GetData(), data)
	case rows == 0:
		return denseVector(data)
	case len(data)%rows != 0:
		return api.Vector{}, api.Errorf(api.KindInvalid, "vector: %d components in %d rows", len(data), rows)
	}
	return api.Vector{Kind: api.MultiVector, Values: data, Rows: rows}, nil
}

func noInference() error {
	return api.Errorf(api.KindUnsupported, "inference from an image or an object is not offered by this server")
}

func denseVector(values []float32) (api.Vector, error) {
	if len(values) == 0 {
		return api.Vector{}, api.Errorf(api.KindUnprocessable, "dense vector must not be empty")
	}
	return api.Dense(values), nil
}

func sparseVector(indices []uint32, values []float32) (v api.Vector, err error) {
	if len(indices) != len(values) {
		return v, api.Errorf(api.KindUnprocessable,
			"values: must be the same length as indices, got %d values and %d indices", len(values), len(indices))
	}
	v = api.Sparse(indices, values)
	for i := 1; i < len(v.Indices); i++ {
		if v.Indices[i] == v.Indices[i-1] {
			return v, api.Errorf(api.KindUnprocessable, "indices: must be unique, %d occurs twice", v.Indices[i])
		}
	}
	return v, nil
}

func multiVector(rows []*qdrant.DenseVector) (api.Vector, error) {
	v := api.Vector{Kind: api.MultiVector, Rows: len(rows)}
	for i, row := range rows {
		switch values := row.GetData(); {
		case len(values) == 0:
			return v, api.Errorf(api.KindUnprocessable, "all vectors must be non-empty, but row %d of the multivector is empty", i)
		case len(values)*i != len(v.Values):
			return v, api.Errorf(api.KindUnprocessable,
				"all vectors must have the same dimension, but row %d of the multivector has %d and those before it %d",
				i, len(values), len(v.Values)/i)
		default:
			v.Values = append(v.Values, values...)
		}
	}
	return v, nil
}

func textVector(d *qdrant.Document) (api.Vector, error) {
	options, err := payloadJSON("options", d.GetOptions())
	if err != nil {
		return api.Vector{}, err
	}
	return api.Vector{Kind: api.TextVector,
		Text: &api.Document{Text: d.GetText(), Model: d.GetModel(), Options: json.RawMessage(options)}}, nil
}

// vectorsOf decodes the vectors of a point: a single vector, which is the default one, or several
// by name.
func vectorsOf(v *qdrant.Vectors) (api.Vectors, error) {
	switch kind := v.GetVectorsOptions().(type) {
	case *qdrant.Vectors_Vector:
		one, err := vectorOf(kind.Vector)
		return api.Vectors{{Vector: one}}, err
	case *qdrant.Vectors_Vectors:
		named := kind.Vectors.GetVectors()
		if len(named) > api.MaxVectorNames {
			return nil, api.Errorf(api.KindUnprocessable, "%d vectors of one point, at most %d are accepted",
				len(named), api.MaxVectorNames)
		}
		out := make(api.Vectors, 0, len(named))
		for _, name := range slices.Sorted(maps.Keys(named)) {
			one, err := vectorOf(named[name])
			if err != nil {
				return nil, fmt.Errorf("%.60q: %w", name, err)
			}
			out = append(out, api.NamedVector{Name: name, Vector: one})
		}
		return out, nil
	}
	return nil, missing("vectors")
}

// exampleOf decodes an example of a query: a vector, or the id of a point.
func exampleOf(field string, in *qdrant.VectorInput) (out api.Example, err error) {
	switch kind := in.GetVariant().(type) {
	case *qdrant.VectorInput_Id:
		var id api.PointID
		id, err = idOf(field, kind.Id)
		return api.Example{ID: &id}, err
	case *qdrant.VectorInput_Dense:
		out.Vector, err = denseVector(kind.Dense.GetData())
	case *qdrant.VectorInput_Sparse:
		out.Vector, err = sparseVector(kind.Sparse.GetIndices(), kind.Sparse.GetValues())
	case *qdrant.VectorInput_MultiDense:
		out.Vector, err = multiVector(kind.MultiDense.GetVectors())
	case *qdrant.VectorInput_Document:
		out.Vector, err = textVector(kind.Document)
	case nil:
		err = missing(field)
	default:
		err = noInference()
	}
	if err != nil {
		return out, fmt.Errorf("%s: %w", field, err)
	}
	return out, nil
}

func examplesOf(field string, in []*qdrant.VectorInput) ([]api.Example, error) {
	out := make([]api.Example, len(in))
	for i := range in {
		var err error
		if out[i], err = exampleOf(fmt.Sprintf("%s[%d]", field, i), in[i]); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// vectorsOutput returns the vectors of a point: a bare vector if it only has the default one,
// otherwise by name.
func vectorsOutput(vectors api.Vectors) *qdrant.VectorsOutput {
	if len(vectors) == 1 && vectors[0].Name == "" {
		return &qdrant.VectorsOutput{VectorsOptions: &qdrant.VectorsOutput_Vector{Vector: vectorOutput(&vectors[0].Vector)}}
	}
	named := make(map[string]*qdrant.VectorOutput, len(vectors))
	for i := range vectors {
		named[vectors[i].Name] = vectorOutput(&vectors[i].Vector)
	}
	return &qdrant.VectorsOutput{VectorsOptions: &qdrant.VectorsOutput_Vectors{Vectors: &qdrant.NamedVectorsOutput{Vectors: named}}}
}

func vectorOutput(v *api.Vector) *qdrant.VectorOutput {
	switch v.Kind {
	case api.SparseVector:
		return &qdrant.VectorOutput{Vector: &qdrant.VectorOutput_Sparse{Sparse: &qdrant.SparseVector{Indices: v.Indices,
			Values: v.Values}}}
	case api.MultiVector:
		rows := make([]*qdrant.DenseVector, v.Rows)
		size := len(v.Values) / max(v.Rows, 1)
		for i := range rows {
			rows[i] = &qdrant.DenseVector{Data: v.Values[i*size : (i+1)*size]}
		}
		return &qdrant.VectorOutput{Vector: &qdrant.VectorOutput_MultiDense{MultiDense: &qdrant.MultiDenseVector{Vectors: rows}}}
	}
	return &qdrant.VectorOutput{Vector: &qdrant.VectorOutput_Dense{Dense: &qdrant.DenseVector{Data: v.Values}}}
}
