package importer

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/lexer"
	"github.com/goccy/go-yaml/parser"
	"github.com/goccy/go-yaml/token"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/models/passages"
)

// frontMatterBytesMax bounds the front matter that becomes metadata, which each passage copies.
const frontMatterBytesMax = 8 << 10

// setMetadata gives the document of a file its metadata: its source, its time, a citation and its
// front matter. If it returns an error, only the front matter is missing.
func setMetadata(d *api.NewDocument, from source, modified time.Time) (err error) {
	fields := map[string]json.RawMessage{}
	if passages.FormatOf(d) == api.FormatMarkdown {
		if err = parseFrontMatter(passages.FrontMatter(d.Text), &fields); err != nil || fields == nil {
			fields = map[string]json.RawMessage{}
		}
	}
	if !hasCitation(fields) {
		fields[api.CitationKey], _ = json.Marshal(d.Name) // every string has a JSON form
	}
	fields[sourceKey] = fmt.Appendf(nil, "%q", from.id())
	fields[api.FileModifiedKey] = modifiedJSON(modified)
	d.Metadata, _ = json.Marshal(fields) // all values are valid JSON
	return err
}

// hasCitation reports whether the user's own metadata name a source.
func hasCitation(fields map[string]json.RawMessage) bool {
	value := string(fields[api.CitationKey])
	return value != "" && value != "null"
}

func modifiedJSON(t time.Time) []byte { return fmt.Appendf(nil, "%q", t.UTC().Format(time.RFC3339)) }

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
		reason, _, _ := strings.Cut(err.Error(), "\n") // the rest quotes the text
		return errors.New("it is not valid YAML: " + reason)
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
