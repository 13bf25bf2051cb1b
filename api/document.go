package api

import (
	"encoding/json"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Limits and defaults of documents.
const (
	MaxDocuments             = 1_000   // in one write or delete; passages in one response
	MaxDocumentList          = 10_000  // documents in one page
	MaxDocumentNameBytes     = 1_024   // of a name, and of a prefix
	MaxDocumentTextBytes     = 8 << 20 // of the texts and pages of one write together
	MaxDocumentPassages      = 20_000  // of the documents of one write together
	MaxDocumentMetadataBytes = 64 << 10
	// MaxCopiedMetadataBytes bounds the metadata of one write, of which each passage has a copy.
	MaxCopiedMetadataBytes = 32 << 20

	DefaultDocumentHits = 10
	DefaultDocumentList = 100
)

// NewDocument is a text to store under a name.
type NewDocument struct {
	Name   string         `json:"name"` // such as the path of a file
	Text   string         `json:"text,omitempty"`
	Pages  []string       `json:"pages,omitempty"`  // instead of Text; hits then name a page, not a line
	Format DocumentFormat `json:"format,omitempty"` // "": the extension of Name decides
	// Metadata is a JSON object. Hits return it, and filters find it under the key "metadata".
	Metadata json.RawMessage `json:"metadata,omitempty"`
}

// DocumentFormat says how a text is split into passages.
type DocumentFormat string

// The formats.
const (
	FormatText     DocumentFormat = "text"
	FormatMarkdown DocumentFormat = "markdown"
	FormatHTML     DocumentFormat = "html"
	FormatCode     DocumentFormat = "code"
)

// Bytes returns the size of the document's text or pages.
func (d *NewDocument) Bytes() int {
	n := len(d.Text)
	for _, page := range d.Pages {
		n += len(page)
	}
	return n
}

// Check returns an error if no collection could store the document.
func (d *NewDocument) Check() error {
	if err := checkDocumentName("name", d.Name); err != nil {
		return err
	}
	switch d.Format {
	case "", FormatText, FormatMarkdown, FormatHTML, FormatCode:
	default:
		return Errorf(KindUnprocessable, "format: expected text, markdown, html or code, got %s", Excerpt(d.Format))
	}
	switch {
	case d.Text != "" && len(d.Pages) > 0:
		return Errorf(KindUnprocessable, "pages: cannot be given together with text")
	case len(d.Pages) > MaxDocumentPassages:
		return Errorf(KindTooLarge, "pages: %d pages, at most %d are accepted", len(d.Pages), MaxDocumentPassages)
	case d.Bytes() > MaxDocumentTextBytes:
		return Errorf(KindTooLarge, "text: %d bytes, at most %d are accepted: store it as several documents",
			d.Bytes(), MaxDocumentTextBytes)
	case len(d.Metadata) > MaxDocumentMetadataBytes:
		return Errorf(KindTooLarge, "metadata: %d bytes, at most %d are accepted", len(d.Metadata), MaxDocumentMetadataBytes)
	case !utf8.ValidString(d.Text):
		return Errorf(KindUnprocessable, "text: is not UTF-8")
	}
	for i, page := range d.Pages {
		if !utf8.ValidString(page) {
			return Errorf(KindUnprocessable, "pages[%d]: is not UTF-8", i)
		}
	}
	return checkMetadata(d.Metadata)
}

// CheckDocuments returns an error unless one write can store the documents.
func CheckDocuments(documents []NewDocument) error {
	if len(documents) == 0 || len(documents) > MaxDocuments {
		return Errorf(KindUnprocessable, "documents: %d documents, expected from 1 to %d", len(documents), MaxDocuments)
	}
	bytes, named := 0, make(map[string]bool, len(documents))
	for i := range documents {
		d := &documents[i]
		if err := d.Check(); err != nil {
			if d.Name == "" {
				return fmt.Errorf("%w (documents[%d])", err, i)
			}
			return fmt.Errorf("%w (documents[%d], %s)", err, i, Excerpt(d.Name))
		}
		if named[d.Name] {
			return Errorf(KindUnprocessable, "documents: the name %q is given twice", d.Name)
		}
		bytes, named[d.Name] = bytes+d.Bytes(), true
	}
	if bytes > MaxDocumentTextBytes {
		return Errorf(KindTooLarge, "documents: %d bytes of text, at most %d are accepted: send fewer at a time",
			bytes, MaxDocumentTextBytes)
	}
	return nil
}

// CheckDocumentNames returns an error unless one request can delete the documents.
func CheckDocumentNames(names []string) error {
	if len(names) == 0 || len(names) > MaxDocuments {
		return Errorf(KindUnprocessable, "names: %d names, expected from 1 to %d", len(names), MaxDocuments)
	}
	for i, name := range names {
		if err := checkDocumentName(fmt.Sprintf("names[%d]", i), name); err != nil {
			return err
		}
	}
	return nil
}

func checkDocumentName(field, name string) error {
	switch {
	case name == "":
		return Errorf(KindUnprocessable, "%s: is empty", field)
	case len(name) > MaxDocumentNameBytes:
		return Errorf(KindUnprocessable, "%s: %d bytes, at most %d are accepted", field, len(name), MaxDocumentNameBytes)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return Errorf(KindUnprocessable, "%s: must be UTF-8 without control characters", field)
	}
	return nil
}

// DocumentResult is the result of storing one document.
type DocumentResult struct {
	Name     string         `json:"name"`
	Status   DocumentStatus `json:"status"`
	Passages int            `json:"passages"`
	Embedded int            `json:"embedded"` // passages whose text the document did not have before
	// Unsearchable counts the passages of which the model makes no vector. They are stored, but no
	// search finds them.
	Unsearchable int `json:"unsearchable,omitempty"`
}

// DocumentStatus says what a write did with a document.
type DocumentStatus string

// The outcomes of a write.
const (
	DocumentCreated   DocumentStatus = "created"
	DocumentUpdated   DocumentStatus = "updated"
	DocumentUnchanged DocumentStatus = "unchanged"
)

// DocumentQuery searches for the passages that fit a text by their meaning and their words.
type DocumentQuery struct {
	Text     string   `json:"text"`
	Limit    int      `json:"limit,omitempty"`  // at most MaxDocuments; 0: DefaultDocumentHits
	Prefix   string   `json:"prefix,omitempty"` // only documents whose names begin with it
	Filter   *Filter  `json:"filter,omitempty"` // on the fields of DocumentHit, such as metadata.author
	MinScore *float64 `json:"min_score,omitempty"`
}

// Check returns an error unless the query is valid.
func (q *DocumentQuery) Check() error {
	switch {
	case q.Text == "":
		return Errorf(KindUnprocessable, "text: is empty")
	case len(q.Text) > MaxDocumentBytes:
		return Errorf(KindUnprocessable, "text: %d bytes, at most %d are accepted", len(q.Text), MaxDocumentBytes)
	case q.MinScore != nil && !finite(*q.MinScore):
		return Errorf(KindUnprocessable, "min_score: value %v invalid, must be finite", *q.MinScore)
	}
	return checkDocumentSelection(q.Prefix, q.Limit, MaxDocuments)
}

func checkDocumentSelection(prefix string, limit, limitMax int) error {
	if limit < 0 || limit > limitMax {
		return Errorf(KindUnprocessable, "limit: value %d invalid, must be from 1 to %d", limit, limitMax)
	}
	if prefix == "" {
		return nil
	}
	return checkDocumentName("prefix", prefix)
}

// DocumentHit is a passage that a query has found.
type DocumentHit struct {
	Document string  `json:"document"` // its name
	Text     string  `json:"text"`
	Score    float64 `json:"score"` // the sum of Meaning and Words in MemoryParts
	// Heading has the headings above the passage, from the outermost, with " > " between them.
	Heading  string          `json:"heading,omitempty"`
	Line     int             `json:"line,omitempty"` // where the passage begins, from 1; 0 if it has a page
	Page     int             `json:"page,omitempty"` // from 1
	Metadata json.RawMessage `json:"metadata,omitempty"`
}

// DocumentList asks for a page of documents.
type DocumentList struct {
	Prefix string `json:"prefix,omitempty"` // only documents whose names begin with it
	After  string `json:"after,omitempty"`  // DocumentPage.Next of the page before; "": the first page
	Limit  int    `json:"limit,omitempty"`  // at most MaxDocumentList; 0: DefaultDocumentList
}

// Check returns an error unless the request is valid.
func (l *DocumentList) Check() error {
	return checkDocumentSelection(l.Prefix, l.Limit, MaxDocumentList)
}

// DocumentPage is a page of documents. Next is empty if there are no further pages.
type DocumentPage struct {
	Documents []DocumentInfo `json:"documents"`
	Next      string         `json:"next_after"`
}

// DocumentInfo describes a stored document.
type DocumentInfo struct {
	Name     string          `json:"name"`
	Format   DocumentFormat  `json:"format"`
	Bytes    int             `json:"bytes"` // of its text or pages
	Passages int             `json:"passages"`
	Updated  Datetime        `json:"updated_at"`
	Metadata json.RawMessage `json:"metadata,omitempty"`
}
