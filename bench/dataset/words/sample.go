package words

import (
	"bytes"
	"compress/gzip"
	_ "embed"

	"github.com/vectord/vectord/importer/table"
)

// Dimension is the number of components of the sample's vectors.
const Dimension = 100

//go:embed sample.jsonl.gz
var sample []byte

// Sample returns a reader for the embedded sample: SampleWords points with the payload {"word":
// text, "letters": count}. The vectors are meant for api.Cosine.
func Sample() (table.Reader, error) {
	z, err := gzip.NewReader(bytes.NewReader(sample))
	if err != nil {
		return nil, err
	}
	return table.NewJSONLReader(z), nil
}
