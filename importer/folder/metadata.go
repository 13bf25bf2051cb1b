package folder

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/lexer"
	"github.com/goccy/go-yaml/parser"
	"github.com/goccy/go-yaml/token"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/models/passages"
)

// frontMatterBytesMax bounds the front matter that becomes metadata, which each passage copies.
const frontMatterBytesMax = 8 << 10

// MetadataOf returns the metadata that follow from the document of a file: its front matter, and
// its name as api.CitationKey unless the front matter has that key. If it also returns an error,
// only the front matter is missing.
func MetadataOf(d *api.NewDocument) (fields map[string]json.RawMessage, err error) {
	if passages.FormatOf(d) == api.FormatMarkdown {
		err = parseFrontMatter(passages.FrontMatter(d.Text), &fields)
	}
	if err != nil || fields == nil {
		fields = map[string]json.RawMessage{}
	}

	if own := string(fields[api.CitationKey]); own == "" || own == "null" {
		fields[api.CitationKey], _ = json.Marshal(d.Name) // every string has a JSON form
	}
	return fields, err
}

// MetadataBytes returns how much memory MetadataOf may take. The parser of YAML gives each value a
// copy of its whole path, so that grows with the square of the size.
func MetadataBytes(d *api.NewDocument) int {
	if passages.FormatOf(d) != api.FormatMarkdown {
		return 0
	}
	size := len(passages.FrontMatter(d.Text))
	if size > frontMatterBytesMax {
		return 0
	}
	return size * size * 5 / 4
}

var leadingZero = regexp.MustCompile(`^0\d+$`)

func parseFrontMatter(text string, fields *map[string]json.RawMessage) error {
	if len(text) > frontMatterBytesMax {
		return fmt.Errorf("it has more than %d bytes", frontMatterBytesMax)
	}
	tokens := lexer.Tokenize(text)
	for _, t := range tokens {
		switch {
		case t.Type == token.AliasType:
			return errors.New("it has an alias") // aliases can multiply its size
		case leadingZero.MatchString(t.Value) && t.Type != token.CommentType && t.Indicator == token.NotIndicator:
			t.Type = token.StringType // the parser would take a postcode for an octal number
		}
	}
	var value any
	file, err := parser.Parse(tokens, 0)
	if err == nil && len(file.Docs) > 0 && file.Docs[0].Body != nil {
		err = yaml.NodeToValue(file.Docs[0].Body, &value)
	}
	if err != nil {
		return errors.New("it is not valid YAML: " + yaml.FormatError(err, false, false)) // without a quote of the text
	}
	object, err := json.Marshal(value)
	if err != nil || value == nil {
		return err
	}
	if json.Unmarshal(object, fields) != nil || (&api.NewDocument{Name: "-", Metadata: object}).Check() != nil {
		return errors.New("it is no list of keys and values")
	}
	return nil
}
