package scale

import (
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench/dataset"
)

// The payloads.
const (
	tenants    = 5000
	firstYear  = 2000
	years      = 25
	textBytes  = 600
	proseBytes = 4 << 20 // the texts are parts of one text of this size
	proseWords = 20_000  // different words in it
)

// firstQuery is the number of the vector of query 0. No point has such a large number.
const firstQuery = 1 << 40

// A corpus computes points and queries from their numbers, so it stores none of them.
type corpus struct {
	dim       int
	sentences *dataset.Sentences
	prose     []byte
}

func newCorpus(dim int) *corpus {
	rng := rand.New(rand.NewPCG(1, 1))
	words := make([][]byte, proseWords)
	for i := range words {
		for range 3 + rng.IntN(6) {
			words[i] = append(words[i], byte('a'+rng.IntN(26)))
		}
	}
	c := &corpus{dim: dim, sentences: dataset.NewSentences(dim)}
	for zipf := rand.NewZipf(rng, 1.2, 1, proseWords-1); len(c.prose) < proseBytes; {
		c.prose = append(append(c.prose, words[zipf.Uint64()]...), ' ')
	}
	return c
}

// idOf returns a UUID that looks random.
func idOf(row int) api.PointID {
	var id [16]byte
	bits := rand.NewPCG(uint64(row), 1)
	binary.BigEndian.PutUint64(id[:], bits.Uint64())
	binary.BigEndian.PutUint64(id[8:], bits.Uint64())
	return api.UUIDID(id)
}

func tenantOf(row int) int { return row * 31 % tenants }

func yearOf(row int) int { return firstYear + row%years }

// point returns the point in a row. It uses vector as the memory for the point's vector.
func (c *corpus) point(row int, vector []float32) api.Point {
	c.sentences.Vector(vector, uint64(row))
	text := c.prose[row*7919%(proseBytes-textBytes):][:textBytes]
	return api.Point{ID: idOf(row), Vectors: api.Unnamed(vector),
		Payload: fmt.Appendf(nil, `{"n":%d,"tenant":"t%d","year":%d,"text":"%s"}`, row, tenantOf(row), yearOf(row), text)}
}

// query returns the vector of a query.
func (c *corpus) query(n int) []float32 {
	vector := make([]float32, c.dim)
	c.sentences.Vector(vector, firstQuery+uint64(n))
	return vector
}

// A stream is a table.Reader of the rows before end. It shows each of them to truth.
type stream struct {
	corpus   *corpus
	truth    *truth
	row, end int
	vector   []float32
}

// Next implements table.Reader.
func (s *stream) Next() (api.Point, error) {
	if s.row == s.end {
		return api.Point{}, io.EOF
	}
	p := s.corpus.point(s.row, s.vector)
	s.truth.add(s.vector)
	s.row++
	return p, nil
}
