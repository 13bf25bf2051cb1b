// Package schema describes the points of a collection, and compiles requests for them. That
// includes turning their texts into vectors.
package schema

import (
	"encoding/json"
	"errors"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/vectorindex"
)

// Schema says which vectors and payload indexes the points of a collection have. It is immutable.
type Schema struct {
	*Shape
	NextNumber uint16 // number of the next vector name
	Fields     payloadindex.Specs
	NextField  uint32 // number of the next payload index
}

// Spec returns the spec of a vector name.
func (sc *Schema) Spec(name string) (*vectorindex.Spec, error) {
	for _, s := range sc.Specs {
		if s.Name == name {
			return s, nil
		}
	}
	return nil, api.NoVectorName(name)
}

// SpecOf returns the spec with the given number, or nil if its vector name was dropped.
func (sc *Schema) SpecOf(number uint16) *vectorindex.Spec {
	for _, s := range sc.Specs {
		if s.Number == number {
			return s
		}
	}
	return nil
}

// Shape is the configuration of a collection, with data derived from it. Collections with equal
// configurations share one shape. It is immutable.
type Shape struct {
	Config  api.CollectionConfig
	Numbers map[string]uint16   // vector names to the numbers that stand for them in storage
	Specs   []*vectorindex.Spec // by ascending number
	Change  *Change             // nil: no vectors are being embedded again
}

func newShape(config api.CollectionConfig, numbers map[string]uint16) (*Shape, error) {
	s := &Shape{Config: config, Numbers: numbers}
	var err error
	if s.Specs, err = vectorindex.Specs(&s.Config, numbers); err != nil {
		return nil, err
	}
	s.Change, err = newChange(s)
	return s, err
}

// shapesKept is how many shapes are cached so that collections can share them.
const shapesKept = 256

// Shapes caches shapes, so that collections with equal configurations share one shape. This saves
// memory if there are many collections.
type Shapes struct {
	mu     sync.Mutex // guards recent
	recent *simplelru.LRU[string, *Shape]
}

// NewShapes returns an empty cache.
func NewShapes() *Shapes {
	recent, err := simplelru.NewLRU[string, *Shape](shapesKept, nil)
	if err != nil {
		panic(err) // NewLRU fails only for a size that is not positive
	}
	return &Shapes{recent: recent}
}

// Decode returns the shape for a configuration and vector numbers that are encoded as JSON.
func (s *Shapes) Decode(config, numbers []byte) (*Shape, error) {
	key := string(config) + string(numbers)
	s.mu.Lock()
	defer s.mu.Unlock()
	if found, ok := s.recent.Get(key); ok {
		return found, nil
	}
	var made Shape
	if err := errors.Join(json.Unmarshal(config, &made.Config), json.Unmarshal(numbers, &made.Numbers)); err != nil {
		return nil, err
	}
	found, err := newShape(made.Config, made.Numbers)
	if err == nil {
		s.recent.Add(key, found)
	}
	return found, err
}

// Of returns the shape for a configuration and vector numbers.
func (s *Shapes) Of(config api.CollectionConfig, numbers map[string]uint16) (*Shape, error) {
	c, err := json.Marshal(config)
	if err != nil {
		return nil, err
	}
	n, err := json.Marshal(numbers)
	if err != nil {
		return nil, err
	}
	return s.Decode(c, n)
}

// CheckVectors returns an error unless the collection can store the vectors.
func (sc *Schema) CheckVectors(vectors api.Vectors) error {
	for i := range vectors {
		v := &vectors[i]
		spec, err := sc.Spec(v.Name)
		if err != nil {
			return err
		}
		if v.Kind == api.TextVector && spec.Kind == api.DenseVector {
			continue // embedded later, after the cheap checks
		}
		if err := v.Check(v.Name, spec.Kind, spec.Dim); err != nil {
			return err
		}
	}
	return nil
}

// NumbersOf returns the numbers of vector names.
func (sc *Schema) NumbersOf(names []string) ([]uint16, error) {
	numbers := make([]uint16, len(names))
	for i, name := range names {
		spec, err := sc.Spec(name)
		if err != nil {
			return nil, err
		}
		numbers[i] = spec.Number
	}
	return numbers, nil
}
