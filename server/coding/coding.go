// Package coding compresses answers and decompresses bodies by the content codings of HTTP: gzip,
// deflate and zstd. An empty coding means that nothing is compressed.
package coding

import (
	"compress/gzip"
	"compress/zlib"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/klauspost/compress/zstd"
	"github.com/valyala/fasthttp"
)

const (
	gzipped  = "gzip"
	deflated = "deflate"
	zstded   = "zstd"
)

// WindowBytes is how far back a body compressed with zstd may refer to earlier data. The decoder
// keeps this much data in memory. RFC 8878 asks every decoder to support this size.
const WindowBytes = 8 << 20

// reader decompresses the data of the io.Reader that was passed to Reset.
type reader interface {
	io.Reader
	Reset(io.Reader) error
}

// Pooled readers, by coding.
var readers = map[string]*sync.Pool{
	gzipped:  {New: func() any { return new(gzip.Reader) }},
	deflated: {New: func() any { return new(zlibReader) }},
	zstded: {New: func() any {
		z, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
			zstd.WithDecoderMaxWindow(WindowBytes))
		if err != nil {
			panic(err) // the options above are valid
		}
		return z
	}},
}

// zlibReader reads HTTP's "deflate", which is zlib's format.
type zlibReader struct{ io.ReadCloser }

// Reset makes z read from src.
func (z *zlibReader) Reset(src io.Reader) (err error) {
	if z.ReadCloser == nil {
		z.ReadCloser, err = zlib.NewReader(src)
		return err
	}
	return z.ReadCloser.(zlib.Resetter).Reset(src, nil)
}

// Known reports whether Decompress supports the coding.
func Known(coding string) bool { return readers[coding] != nil }

// Decompress calls the function read with a reader that decompresses src. The reader is valid only
// during this call.
func Decompress(coding string, src io.Reader, read func(io.Reader) error) error {
	pool := readers[coding]
	z := pool.Get().(reader)
	defer pool.Put(z)
	if err := z.Reset(src); err != nil {
		return err
	}
	return read(z)
}

// Malformed returns the coding of the malformed data that caused an error of Decompress. If the
// error has another cause, it returns "".
func Malformed(err error) (coding string) {
	for _, known := range []struct {
		err    error
		coding string
	}{{gzip.ErrHeader, gzipped}, {gzip.ErrChecksum, gzipped}, {zlib.ErrHeader, deflated}, {zlib.ErrChecksum, deflated},
		{zstd.ErrMagicMismatch, zstded}, {zstd.ErrCRCMismatch, zstded}, {zstd.ErrWindowSizeExceeded, zstded}} {
		if errors.Is(err, known.err) {
			return known.coding
		}
	}
	return ""
}

// Accepted returns the coding to use for the answer to a request, or "" if the client supports
// none.
func Accepted(request *fasthttp.RequestHeader) string {
	for _, coding := range []string{zstded, gzipped, deflated} {
		if request.HasAcceptEncoding(coding) {
			return coding
		}
	}
	return ""
}

// Compress returns the compressed answer.
func Compress(coding string, answer []byte) []byte {
	switch coding {
	case zstded:
		return fasthttp.AppendZstdBytesLevel(nil, answer, fasthttp.CompressZstdBestSpeed)
	case gzipped:
		return fasthttp.AppendGzipBytesLevel(nil, answer, level(answer))
	case deflated:
		return fasthttp.AppendDeflateBytesLevel(nil, answer, level(answer))
	}
	return answer
}

// Constant is an answer that never changes. All requests share its bytes, so clients that read it
// slowly cost no memory. Its methods may be called concurrently.
type Constant struct {
	mu sync.Mutex        // guards in
	in map[string][]byte // by coding
}

// NewConstant returns a Constant that keeps the given answer.
func NewConstant(answer []byte) *Constant { return &Constant{in: map[string][]byte{"": answer}} }

// In returns the answer in a coding that Accepted has returned. The caller must not change it.
func (c *Constant) In(coding string) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.in[coding] == nil {
		c.in[coding] = Compress(coding, c.in[""])
	}
	return c.in[coding]
}

// plain does not compress.
type plain struct{ io.Writer }

func (plain) Close() error { return nil }

// NewWriter returns a writer that compresses an answer and writes it to w. The parameter "begin" is
// the beginning of the answer, and "window" is how many bytes the compressor may look back.
func NewWriter(coding string, w io.Writer, begin []byte, window int) (io.WriteCloser, error) {
	switch coding {
	case "":
		return plain{w}, nil
	case gzipped:
		return gzip.NewWriterLevel(w, level(begin))
	case deflated:
		return zlib.NewWriterLevel(w, level(begin))
	case zstded:
		return zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
			zstd.WithLowerEncoderMem(true), zstd.WithWindowSize(window))
	}
	return nil, fmt.Errorf("content coding %q of an answer", coding)
}

// level returns the level for compressing an answer with gzip or deflate. If an answer has vectors,
// they are most of its bytes. Their digits look random: searching them for repetitions takes five
// times as long and saves only a tenth. Such answers get Huffman coding only.
func level(answer []byte) int {
	const samples, sampleBytes = 8, 32
	numbers := 0
	for i := range samples {
		at := i * (len(answer) - sampleBytes) / samples
		for _, c := range answer[max(at, 0):][:min(sampleBytes, len(answer))] {
			if c-'0' <= 9 || c == '.' || c == ',' || c == '-' {
				numbers++
			}
		}
	}
	if numbers > samples*sampleBytes*3/4 {
		return fasthttp.CompressHuffmanOnly
	}
	return fasthttp.CompressBestSpeed
}
