package passages

import (
	"io"
	"regexp"

	"github.com/vectord/vectord/api"
)

// The tokenizer of HTML keeps all attributes of a tag, in about 30 times their size.
const (
	attributesMax = 10_000
	// shortTokenBytes is the size up to which a token is not checked.
	shortTokenBytes = 64 << 10
)

// The start of a tag and an attribute, as the HTML standard reads them.
var (
	tagName      = regexp.MustCompile(`\A</?[a-zA-Z][^\s/>]*`)
	tagAttribute = regexp.MustCompile(`\A[\s/]*[^\s/>][^\s/>=]*(?:\s*=\s*(?:"[^"]*"|'[^']*'|[^\s>]*))?`)
)

// tagReader passes HTML to the tokenizer, and fails within a tag that has too many attributes.
type tagReader struct {
	source  string
	read    int
	token   int  // where the present token begins
	checked bool // the present token
}

// endToken notes that the tokenizer has returned a token of so many bytes.
func (r *tagReader) endToken(bytes int) { r.token, r.checked = r.token+bytes, false }

// Read implements io.Reader.
func (r *tagReader) Read(p []byte) (int, error) {
	if r.read-r.token > shortTokenBytes && !r.checked {
		r.checked = true
		if hasTooManyAttributes(r.source[r.token:]) {
			return 0, api.Errorf(api.KindTooLarge, "text: a tag of HTML has more than %d attributes", attributesMax)
		}
	}
	if r.read == len(r.source) {
		return 0, io.EOF
	}

	n := copy(p[:min(len(p), shortTokenBytes)], r.source[r.read:])
	r.read += n
	return n, nil
}

func hasTooManyAttributes(token string) bool {
	part := tagName.FindString(token)
	for range attributesMax + 1 {
		if part == "" {
			return false
		}
		token = token[len(part):]
		part = tagAttribute.FindString(token)
	}
	return part != ""
}
