package embedding

import (
	"context"
	_ "embed" // for the table
	"encoding/binary"
	"hash/crc32"
	"math"
	"sync"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/yield"
)

// StaticModel is the name of the built-in model.
const StaticModel = "vectord/minilm-static-256"

// StaticDim is the number of components of the built-in model's vectors.
const StaticDim = 256

// Static embeds texts with a table that has one vector for each token. The vector of a text is the
// normalised mean of its tokens' vectors. Static ignores word order, grammar and context. Embedding
// a text takes microseconds.
//
// This is the method of model2vec (Tulkens and van Dongen, 2024). tools/distil shows how the table
// was made. The rows remain in the program's read-only pages. Only the vocabulary is loaded into
// the heap, which takes about 2 MiB.
type Static struct {
	name    string
	dim     int
	tokens  wordPiece
	unknown uint32    // the row for texts without any known token
	scales  []float32 // for each row: the factor by which its components are multiplied
	rows    string    // dim signed bytes for each row
}

//go:embed minilm/minilm-static-256.bin
var staticTable string

// StaticMiniLM returns the built-in table. The first call loads it.
var StaticMiniLM = sync.OnceValue(func() *Static {
	s, err := openStatic(StaticModel, staticTable)
	if err != nil {
		panic(err) // the program file is damaged, so nothing in it can be trusted
	}
	return s
})

// The format of a table file, version 1. Numbers are little-endian.
//
//	magic      8 bytes
//	checksum   uint32, CRC-32C of everything after it
//	dim        uint32
//	tokens     uint32
//	unknown    uint32, a row
//	vocabulary uint32, its size in bytes
//	vocabulary for each token, sorted by bytes: how many leading bytes it shares with the previous
//	           token (uint8), how many bytes follow (uint8), and these bytes. Tokens that continue
//	           a word begin with "##".
//	scales     float32 for each token
//	rows       dim signed bytes for each token
const (
	staticMagic      = "vdEmbed\x01"
	staticHeader     = 8 + 5*4
	staticDimMax     = 4096
	staticTokensMax  = 1 << 18
	staticPieceBytes = 255
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// openStatic checks a table file and returns its model, which keeps using the rows in file. It
// returns an error if the file is damaged or has another format.
func openStatic(name, file string) (*Static, error) {
	bad := func(format string, args ...any) (*Static, error) {
		return nil, api.Errorf(api.KindInternal, "model "+name+": "+format, args...)
	}
	if len(file) < staticHeader || file[:8] != staticMagic {
		return bad("not a table of version 1")
	}
	header := []byte(file[8:staticHeader])
	field := func(i int) int { return int(binary.LittleEndian.Uint32(header[4*i:])) }
	sum := crc32.New(castagnoli)
	// The hash needs a byte slice. Converting the whole string would copy it to the heap.
	part := make([]byte, 64<<10)
	for rest := file[12:]; len(rest) > 0; {
		n := copy(part, rest)
		sum.Write(part[:n])
		rest = rest[n:]
	}
	if int(sum.Sum32()) != field(0) {
		return bad("the checksum is %08x, not %08x", sum.Sum32(), field(0))
	}
	dim, count, unknown, vocabulary := field(1), field(2), field(3), field(4)
	switch {
	case dim < 1 || dim > staticDimMax:
		return bad("%d components, at most %d are accepted", dim, staticDimMax)
	case count < 1 || count > staticTokensMax:
		return bad("%d tokens, at most %d are accepted", count, staticTokensMax)
	case unknown >= count:
		return bad("row %d of %d for unknown words", unknown, count)
	case len(file) != staticHeader+vocabulary+count*(4+dim):
		return bad("%d bytes, not %d", len(file), staticHeader+vocabulary+count*(4+dim))
	}
	s := &Static{name: name, dim: dim, unknown: uint32(unknown), scales: make([]float32, count)}
	if !s.tokens.load(file[staticHeader:staticHeader+vocabulary], count) {
		return bad("the vocabulary is not one of %d tokens in order", count)
	}
	scales := file[staticHeader+vocabulary:]
	for i := range s.scales {
		s.scales[i] = math.Float32frombits(binary.LittleEndian.Uint32([]byte(scales[4*i : 4*i+4])))
		if x := s.scales[i]; !(x >= 0 && x <= 1) {
			return bad("the scale of row %d is %g", i, x)
		}
	}
	s.rows = scales[4*count:]
	return s, nil
}

// load reads a vocabulary of count tokens. It returns false if the vocabulary is invalid.
func (w *wordPiece) load(vocabulary string, count int) bool {
	w.first, w.next = make(map[string]uint32, count), make(map[string]uint32)
	last := ""
	for row := range count {
		if len(vocabulary) < 2 {
			return false
		}
		shared, rest := int(vocabulary[0]), int(vocabulary[1])
		if shared > len(last) || len(vocabulary) < 2+rest || shared+rest > staticPieceBytes {
			return false
		}
		token := last[:shared] + vocabulary[2:2+rest]
		vocabulary = vocabulary[2+rest:]
		if token <= last {
			return false // not sorted, duplicate or empty
		}
		last = token
		w.add(token, uint32(row))
	}
	return vocabulary == ""
}

// Name returns the model's name.
func (s *Static) Name() string { return s.name }

// Dim returns the number of components.
func (s *Static) Dim() int { return s.dim }

// Embed returns the vectors of texts. Each vector has length 1 and is the same on every platform.
// Embed ignores words that the vocabulary cannot represent. If a text consists only of such words,
// it gets the vector of an unknown word. Embed returns an error if a text has no words or symbols
// at all.
func (s *Static) Embed(ctx context.Context, texts []string) ([][]float32, error) {
	if err := checkTexts(texts); err != nil {
		return nil, err
	}
	vectors := make([][]float32, len(texts))
	var space [256]uint32
	rows := space[:0]
	var pace yield.Pace
	for i, text := range texts {
		pace.Next()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		var unknown int
		if rows, unknown = s.tokens.appendRows(rows[:0], text, math.MaxInt); len(rows) == 0 {
			if unknown == 0 {
				return nil, nothingToEmbed(i)
			}
			rows = append(rows, s.unknown)
		}
		vectors[i] = make([]float32, s.dim)
		s.mean(vectors[i], rows)
	}
	return vectors, nil
}

// mean sets v to the normalised sum of rows. v must be zero. If the rows cancel each other out, v
// becomes the first unit vector, because searches by cosine need a direction.
func (s *Static) mean(v []float32, rows []uint32) {
	for _, row := range rows {
		scale, components := s.scales[row], s.rows[int(row)*s.dim:][:len(v)]
		for i := range v {
			// Without the conversion, the compiler would fuse the product and the sum on some
			// platforms, and the results would differ between platforms.
			v[i] += float32(scale * float32(int8(components[i])))
		}
	}
	var squares float64
	for _, x := range v {
		squares += float64(float64(x) * float64(x))
	}
	if squares == 0 {
		v[0] = 1
		return
	}
	length := math.Sqrt(squares)
	for i, x := range v {
		v[i] = float32(float64(x) / length)
	}
}
