package api

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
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
	MaxSourceVersionBytes    = 256
	MaxPassageCopies         = 10 // in one hit
	// MaxCopiedMetadataBytes bounds the metadata of one write, of which each passage has a copy.
	MaxCopiedMetadataBytes = 32 << 20

	MaxDocumentFileBytes = 256 << 20       // of a file that is imported or uploaded
	DocumentFileTimeout  = 5 * time.Minute // for reading such a file, and for sending it
	DocumentFileWait     = time.Minute     // how long an uploaded file waits for other ones

	DefaultDocumentHits = 10
	DefaultDocumentList = 100
)

// These keys of a document's metadata describe its file, and vectord import sets them. A write that
// changes only their texts keeps the passages of the document.
const (
	FileModifiedKey = "file_modified"  // the time at which the file last changed
	FileSourceKey   = "vectord_source" // a hash of the folder that it was imported from
)

// CitationKey is the key of the metadata by which applications cite a passage that they read as a
// point, as Open WebUI does. Imports and uploads set it to the document's name by default.
const CitationKey = "source"

// NewDocument is a text to store under a name.
type NewDocument struct {
	Name   string         `json:"name"` // such as the path of a file
	Text   string         `json:"text,omitempty"`
	Pages  []string       `json:"pages,omitempty"`  // instead of Text; hits then name a page, not a line
	Format DocumentFormat `json:"format,omitempty"` // "": the extension of Name decides
	// Metadata is a JSON object. Hits return it, and filters find it under the key "metadata".
	Metadata  json.RawMessage `json:"metadata,omitempty"`
	ExpiresAt Timestamp       `json:"expires_at,omitzero"` // 0: never
	// SourceVersion identifies the version of the text's source, like an ETag. The list returns it, so
	// that a client can skip a source that has not changed.
	SourceVersion string `json:"source_version,omitempty"`
}

// DocumentFile is a file from which a server takes the text of a document.
type DocumentFile struct {
	Name     string          // of the document; its extension tells the format
	Content  []byte          // at most MaxDocumentFileBytes
	Metadata json.RawMessage // as in NewDocument; it is added to the file's front matter
}

// Check returns an error if the name or the metadata are invalid.
func (f *DocumentFile) Check() error {
	return (&NewDocument{Name: f.Name, Metadata: f.Metadata}).Check()
}

// DocumentFormat says how a text is split into passages.
type DocumentFormat string

// The formats.
const (
	FormatText     DocumentFormat = "text"
	FormatMarkdown DocumentFormat = "markdown"
	FormatRST      DocumentFormat = "rst" // reStructuredText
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
	case "", FormatText, FormatMarkdown, FormatRST, FormatHTML, FormatCode:
	default:
		return Errorf(KindUnprocessable, "format: expected text, markdown, rst, html or code, got %s", Excerpt(d.Format))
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
	case len(d.SourceVersion) > MaxSourceVersionBytes || !utf8.ValidString(d.SourceVersion):
		return Errorf(KindUnprocessable, "source_version: must be UTF-8 with at most %d bytes", MaxSourceVersionBytes)
	case !utf8.ValidString(d.Text):
		return Errorf(KindUnprocessable, "text: is not UTF-8")
	}
	for i, page := range d.Pages {
		if !utf8.ValidString(page) {
			return Errorf(KindUnprocessable, "pages[%d]: is not UTF-8", i)
		}
	}
	return cmp.Or(checkOptionalTime("expires_at", d.ExpiresAt), checkMetadata(d.Metadata))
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

// DocumentOptions are the options of a write of documents.
type DocumentOptions struct {
	// NoWait makes the write return as soon as the documents are durable and found by their words.
	// Otherwise it also waits for their vectors, until two thirds of its time have passed.
	NoWait bool
	// NoCreate makes the write fail with KindNotFound if the collection does not exist.
	NoCreate bool
}

// DocumentResult is the result of storing one document.
type DocumentResult struct {
	Name     string         `json:"name"`
	Status   DocumentStatus `json:"status"`
	Passages int            `json:"passages"`
	// Embedded counts the passages that this write has given to the model, because the collection
	// had no vector of their text.
	Embedded int `json:"embedded"`
	// Waiting counts the passages that have no vector yet. The server embeds them in the background.
	Waiting int `json:"waiting,omitempty"`
	// UnknownScript is the script of most of the text, such as "Thai", if the model cannot read it.
	UnknownScript string `json:"unknown_script,omitempty"`
}

// EmbeddingProgress says how far the server has embedded the passages of documents.
type EmbeddingProgress struct {
	Embedded int `json:"embedded"`
	Waiting  int `json:"waiting"` // searches find these only by their words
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

// FoundPassages is the result of a DocumentQuery.
type FoundPassages struct {
	Passages []DocumentHit `json:"passages"` // the best first
	// Embedding counts the passages that were searched. It is nil if none of them is waiting.
	Embedding *EmbeddingProgress `json:"embedding,omitempty"`
}

// PassagePlace says where a passage is.
type PassagePlace struct {
	Document string `json:"document"` // its name
	Revision string `json:"revision"` // identifies the version of the document
	Position int    `json:"position"` // among the passages of the document, from 1
	// Heading has the headings above the passage, from the outermost, with " > " between them.
	Heading string `json:"heading,omitempty"`
	Line    int    `json:"line,omitempty"` // where the passage begins, from 1; 0 if it has a page
	Page    int    `json:"page,omitempty"` // from 1
}

// Location returns the document with the page or the line, such as "a.md:3". Terminals and editors
// open that form.
func (p *PassagePlace) Location() string {
	switch {
	case p.Page > 0:
		return fmt.Sprintf("%s, page %d", p.Document, p.Page)
	case p.Line > 0:
		return fmt.Sprintf("%s:%d", p.Document, p.Line)
	}
	return p.Document
}

// DocumentHit is a passage that a query has found.
type DocumentHit struct {
	PassagePlace
	Text     string          `json:"text"`
	Score    float64         `json:"score"` // the sum of Meaning, Words and Neighbors in MemoryParts
	Metadata json.RawMessage `json:"metadata,omitempty"`
	// Copies has up to MaxPassageCopies other places with the same text. They are no hits.
	Copies []PassagePlace `json:"copies,omitempty"`
}

// AlsoIn names the locations of up to n copies, for people to read.
func (h *DocumentHit) AlsoIn(n int) string {
	var locations []string
	for _, c := range h.Copies {
		locations = append(locations, c.Location())
	}
	if locations = slices.Compact(locations); len(locations) > n {
		locations = append(locations[:n], "…")
	}
	return "also in " + strings.Join(locations, "; ")
}

// DocumentRange selects consecutive passages of a document by their positions.
type DocumentRange struct {
	Name string `json:"name"`
	From int    `json:"from,omitempty"` // the first position; 0: from the beginning
	To   int    `json:"to,omitempty"`   // the last position; 0, or beyond the end: to the end
	// Revision, if given, must be the current one. Positions of another version mean other passages.
	Revision string `json:"revision,omitempty"`
}

// Around returns the range with the passage and up to n passages on each side of it.
func (p *PassagePlace) Around(n int) DocumentRange {
	return DocumentRange{Name: p.Document, From: max(p.Position-n, 1), To: p.Position + n, Revision: p.Revision}
}

// Check returns an error unless the range is valid.
func (r *DocumentRange) Check() error {
	switch {
	case r.From < 0:
		return Errorf(KindUnprocessable, "from: value %d invalid, must be 1 or larger", r.From)
	case r.To < 0 || r.To > 0 && r.To < r.From:
		return Errorf(KindUnprocessable, "to: value %d invalid, must be %d or larger", r.To, max(r.From, 1))
	}
	return checkDocumentName("name", r.Name)
}

// DocumentText is the text of a DocumentRange. It lacks what no passage has, such as tags, Base64
// and navigation.
type DocumentText struct {
	PassagePlace                 // of the first passage
	Text         string          `json:"text"`
	To           int             `json:"to"`       // the position of the last passage
	Passages     int             `json:"passages"` // of the whole document
	Metadata     json.RawMessage `json:"metadata,omitempty"`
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
	Name      string          `json:"name"`
	Format    DocumentFormat  `json:"format"`
	Bytes     int             `json:"bytes"` // of its text or pages
	Passages  int             `json:"passages"`
	Updated   Datetime        `json:"updated_at"`
	ExpiresAt Timestamp       `json:"expires_at,omitzero"`
	Metadata  json.RawMessage `json:"metadata,omitempty"`
	// SourceVersion comes from NewDocument. It is "" if the document should be stored again, because
	// the model has changed, or because passages are missing or left over.
	SourceVersion string `json:"source_version,omitempty"`
}
