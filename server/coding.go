package server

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

// This file compresses responses and decompresses bodies by the content codings of HTTP: gzip,
// deflate and zstd. An empty coding means that nothing is compressed.

const (
	codingGzip    = "gzip"
	codingDeflate = "deflate"
	codingZstd    = "zstd"
)

// zstdWindowBytes is how far back a body compressed with zstd may refer to earlier data. The
// decoder keeps this much data in memory. RFC 8878 asks every decoder to support this size.
const zstdWindowBytes = 8 << 20

// decompressor decompresses the data of the io.Reader that was passed to Reset.
type decompressor interface {
	io.Reader
	Reset(io.Reader) error
}

// Pooled readers, by coding.
var decompressors = map[string]*sync.Pool{
	codingGzip:    {New: func() any { return new(gzip.Reader) }},
	codingDeflate: {New: func() any { return new(zlibReader) }},
	codingZstd: {New: func() any {
		z, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
			zstd.WithDecoderMaxWindow(zstdWindowBytes))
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

// knownCoding reports whether decompress supports the coding.
func knownCoding(coding string) bool { return decompressors[coding] != nil }

// decompress calls the function read with a reader that decompresses src. The reader is valid only
// during this call.
func decompress(coding string, src io.Reader, read func(io.Reader) error) error {
	pool := decompressors[coding]
	z := pool.Get().(decompressor)
	defer pool.Put(z)
	if err := z.Reset(src); err != nil {
		return err
	}
	return read(z)
}

// malformedCoding returns the coding of the malformed data that caused an error of decompress. If
// the error has another cause, it returns "".
func malformedCoding(err error) (coding string) {
	for _, known := range []struct {
		err    error
		coding string
	}{{gzip.ErrHeader, codingGzip}, {gzip.ErrChecksum, codingGzip}, {zlib.ErrHeader, codingDeflate}, {zlib.ErrChecksum, codingDeflate},
		{zstd.ErrMagicMismatch, codingZstd}, {zstd.ErrCRCMismatch, codingZstd}, {zstd.ErrWindowSizeExceeded, codingZstd}} {
		if errors.Is(err, known.err) {
			return known.coding
		}
	}
	return ""
}

// acceptedCoding returns the coding to use for the response to a request, or "" if the client
// supports none.
func acceptedCoding(request *fasthttp.RequestHeader) string {
	for _, coding := range []string{codingZstd, codingGzip, codingDeflate} {
		if request.HasAcceptEncoding(coding) {
			return coding
		}
	}
	return ""
}

// compress returns the compressed response.
func compress(coding string, response []byte) []byte {
	switch coding {
	case codingZstd:
		return fasthttp.AppendZstdBytesLevel(nil, response, fasthttp.CompressZstdBestSpeed)
	case codingGzip:
		return fasthttp.AppendGzipBytesLevel(nil, response, compressionLevel(response))
	case codingDeflate:
		return fasthttp.AppendDeflateBytesLevel(nil, response, compressionLevel(response))
	}
	return response
}

// constantResponse is a response that never changes. All requests share its bytes, so clients that
// read it slowly cost no memory. Its methods may be called concurrently.
type constantResponse struct {
	mu sync.Mutex        // guards in
	in map[string][]byte // by coding
}

// newConstantResponse returns a constantResponse that keeps the given response.
func newConstantResponse(response []byte) *constantResponse {
	return &constantResponse{in: map[string][]byte{"": response}}
}

// encoded returns the response in a coding that acceptedCoding has returned. The caller must not
// change it.
func (c *constantResponse) encoded(coding string) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.in[coding] == nil {
		c.in[coding] = compress(coding, c.in[""])
	}
	return c.in[coding]
}

// uncompressed does not compress.
type uncompressed struct{ io.Writer }

func (uncompressed) Close() error { return nil }

// newCompressor returns a writer that compresses a response and writes it to w. begin is
// the beginning of the response, and "window" is how many bytes the compressor may look back.
func newCompressor(coding string, w io.Writer, begin []byte, window int) (io.WriteCloser, error) {
	switch coding {
	case "":
		return uncompressed{w}, nil
	case codingGzip:
		return gzip.NewWriterLevel(w, compressionLevel(begin))
	case codingDeflate:
		return zlib.NewWriterLevel(w, compressionLevel(begin))
	case codingZstd:
		return zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
			zstd.WithLowerEncoderMem(true), zstd.WithWindowSize(window))
	}
	return nil, fmt.Errorf("content coding %q of a response", coding)
}

// compressionLevel returns the level for compressing a response with gzip or deflate. If a response
// has vectors, they are most of its bytes. Their digits look random: searching them for repetitions
// takes five times as long and saves only a tenth. Such responses get Huffman coding only.
func compressionLevel(response []byte) int {
	const samples, sampleBytes = 8, 32
	numbers := 0
	for i := range samples {
		at := i * (len(response) - sampleBytes) / samples
		for _, c := range response[max(at, 0):][:min(sampleBytes, len(response))] {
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
