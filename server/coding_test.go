package server

import (
	"bytes"
	"io"
	"strconv"
	"testing"

	"github.com/valyala/fasthttp"
)

func TestVectorsGetHuffmanCodingOnly(t *testing.T) {
	f := func(response []byte, want int) {
		t.Helper()
		if got := compressionLevel(response); got != want {
			t.Errorf("level %d for %.60q, want %d", got, response, want)
		}
	}
	vector := []byte{'['}
	for i := range 2000 {
		vector = append(strconv.AppendFloat(vector, float64(float32(i*i%1009)/1009), 'g', -1, 32), ',')
	}
	f(nil, fasthttp.CompressBestSpeed)
	f([]byte(`{"id":1}`), fasthttp.CompressBestSpeed)
	f(bytes.Repeat([]byte(`{"id":17,"payload":{"city":"Berlin","text":"a few words"}},`), 100),
		fasthttp.CompressBestSpeed)
	f(vector, fasthttp.CompressHuffmanOnly)
	f(append([]byte(`{"result":[{"id":1,"payload":{"city":"Berlin"},"vector":`), vector...),
		fasthttp.CompressHuffmanOnly)
}

// TestCodingsRoundTrip compresses texts in both ways, decompresses them, and finds damage.
func TestCodingsRoundTrip(t *testing.T) {
	text := bytes.Repeat([]byte("a text that compresses well, "), 1000)
	for _, coding := range []string{codingGzip, codingDeflate, codingZstd} {
		var streamed bytes.Buffer
		w, err := newCompressor(coding, &streamed, text, 256<<10)
		if err == nil {
			_, err = w.Write(text)
		}
		if err == nil {
			err = w.Close()
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, compressed := range [][]byte{compress(coding, text), streamed.Bytes()} {
			var got []byte
			read := func(r io.Reader) (err error) {
				got, err = io.ReadAll(r)
				return err
			}
			if err := decompress(coding, bytes.NewReader(compressed), read); err != nil || !bytes.Equal(got, text) || len(compressed) > len(text)/4 {
				t.Errorf("%s: %d of %d bytes came back from %d (%v)", coding, len(got), len(text), len(compressed), err)
			}
			if err := decompress(coding, bytes.NewReader(text), read); malformedCoding(err) != coding {
				t.Errorf("%s: a plain text: %v", coding, err)
			}
		}
	}
}
