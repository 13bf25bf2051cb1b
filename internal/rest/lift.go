package rest

import (
	"bytes"
	"strconv"
	"unsafe"

	"github.com/vectord/vectord/api"
)

// Most of an upsert is the numbers of its vectors. The JSON decoder would check their syntax before
// ParseFloats reads them, which takes longer than reading. It cannot skip a value unchecked. So
// liftVectors takes the vectors out of the body first, and the decoder gets the rest.

const (
	// liftedBytesMin is the length of the shortest array that is worth lifting.
	liftedBytesMin = 128
	// vectorDepthMax is the number of objects and arrays around the most deeply nested vector of an
	// operation. In a batch of operations, there are batchDepth more.
	vectorDepthMax = 4
	batchDepth     = 3
	// inArray stands for an array in a path of keys. No key without escapes looks like it.
	inArray = `"`
)

// readLifted returns the same operations as read, but faster. outer is the number of objects and
// arrays around the body of an operation: 0 or batchDepth. ok is false if the body is unusual or
// wrong; then only read has the right result or error.
func readLifted(body []byte, outer int, read func([]byte) ([]api.Operation, error)) (ops []api.Operation, ok bool) {
	rest, vectors := liftVectors(body, outer)
	if len(vectors) == 0 {
		return nil, false
	}
	ops, err := read(rest)
	if err != nil {
		return nil, false
	}
	restored := 0
	for i := range ops {
		for _, p := range ops[i].Points {
			for j := range p.Vectors {
				if v := &p.Vectors[j]; v.Kind == api.DenseVector {
					v.Values = vectors[int(v.Values[0])]
					restored++
				}
			}
		}
	}
	return ops, restored == len(vectors) // otherwise some arrays were something else
}

// liftVectors returns the dense vectors of the points in a body, and a copy of the body in which
// the i-th of them is [i]. It returns no vectors unless it can lift all. It does not check the
// syntax of the rest.
func liftVectors(body []byte, outer int) (rest []byte, vectors [][]float32) {
	var path [vectorDepthMax]string // the key in each of the open objects, or inArray
	var text []byte                 // the last string, until a colon has read it
	depth, copied := -outer, 0
	for i := 0; i < len(body); i++ {
		switch c := body[i]; c {
		case '"':
			text = api.JSONString(body[i+1:])
			i += len(text) + 1
		case ':':
			if depth < 1 || depth > vectorDepthMax {
				continue
			}
			// Escapes could hide a key that leads to a vector.
			if bytes.IndexByte(text, '\\') >= 0 && depth < vectorDepthMax {
				return nil, nil
			}
			path[depth-1], text = unsafe.String(unsafe.SliceData(text), len(text)), nil
		case '}', ']':
			depth--
		case '{', '[':
			if c == '{' || depth < 0 || depth > vectorDepthMax || !leadsToVector(path[:depth]) {
				if depth++; depth >= 1 && depth <= vectorDepthMax {
					path[depth-1] = inArray // in an object, the first key replaces it
				}
				continue
			}
			array := body[i : i+1+bytes.IndexByte(body[i:], ']')]
			if len(array) < liftedBytesMin || len(vectors) == api.MaxExactIndex {
				return nil, nil
			}
			v, err := ParseFloats(array)
			if err != nil || len(v) == 0 {
				return nil, nil
			}
			rest = strconv.AppendInt(append(rest, body[copied:i+1]...), int64(len(vectors)), 10)
			vectors = append(vectors, v)
			i += len(array) - 1
			copied = i
		}
	}
	if len(vectors) == 0 {
		return nil, nil
	}
	return append(rest, body[copied:]...), vectors
}

// leadsToVector reports whether an array at a path is a vector, or part of a sparse one.
func leadsToVector(path []string) bool {
	switch {
	case len(path) < 3:
		return false
	case path[0] == "points":
		return path[1] == inArray && path[2] == "vector"
	}
	return path[0] == "batch" && path[1] == "vectors" && path[len(path)-1] == inArray
}
