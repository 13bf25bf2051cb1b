package affinity

import (
	"context"
	"encoding/binary"
	"math"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
)

// summaryBytesMax is how much of an agent's first text stands for its trade.
const summaryBytesMax = 200

// Description is what an agent says about its work. It is immutable.
type Description struct {
	Trade   api.TradeID
	Summary string // the beginning of the first text

	texts  []string
	exact  [][]float32 // of length 1
	codes  []code
	center []float32 // the mean direction of exact; nil: there is none
	hash   uint64    // of exact
}

// Describe returns the description of an agent whose vectors come from VectorsOf.
//
// Trade and Summary are stored with examples, so all versions of the program must compute the same.
func Describe(config *api.AgentConfig) *Description {
	d := &Description{texts: config.Texts, exact: config.Vectors, codes: encode(config.Vectors)}
	if len(d.exact) == 0 {
		return d
	}
	var bytes []byte
	sum := make([]float32, SizeOf(d.exact))
	for _, v := range d.exact {
		for i, x := range v[:min(len(v), len(sum))] {
			sum[i] += x
			bytes = binary.LittleEndian.AppendUint32(bytes, math.Float32bits(x))
		}
	}
	d.center, _ = Normalize(sum)
	d.hash = xxh3.Hash(bytes)
	trade := d.hash
	if len(d.texts) > 0 {
		d.Summary = strings.ToValidUTF8(d.texts[0][:min(len(d.texts[0]), summaryBytesMax)], "")
		trade = xxh3.HashString(strings.Join(slices.Sorted(slices.Values(d.texts)), "\x00"))
	}
	d.Trade = api.TradeID(max(trade, 1))
	return d
}

// Embed makes vectors with size components. queries is true for requests,
// and false for descriptions.
type Embed = func(ctx context.Context, texts []string, size int, queries bool) ([][]float32, error)

var errNoModel = api.Errorf(api.KindInvalid, "texts: there is no model that makes vectors of them")

// VectorsOf returns all vectors of an agent, including its embedded texts, with length 1.
// If embed is nil, there is no model.
func VectorsOf(ctx context.Context, config *api.AgentConfig, size int, embed Embed) ([][]float32, error) {
	vectors := slices.Clone(config.Vectors)
	if len(config.Texts) > 0 {
		if embed == nil {
			return nil, errNoModel
		}
		texts := Phrases(config.Texts)
		embedded, err := embed(ctx, slices.Concat(texts...), size, false)
		if err != nil {
			return nil, err
		}
		vague, err := embed(ctx, VagueRequests, size, true)
		if err != nil {
			return nil, err
		}
		vectors = append(vectors, Blend(texts, embedded, vague)...)
	}
	for i := range vectors {
		v, ok := Normalize(vectors[i])
		if !ok {
			return nil, api.Errorf(api.KindUnprocessable, "vectors[%d]: has no direction", i)
		}
		vectors[i] = v
	}
	return vectors, nil
}
