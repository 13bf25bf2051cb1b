package text

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
)

// Tokenizer selects how a text is cut into tokens.
type Tokenizer string

// The tokenizers. An empty Tokenizer means Word.
const (
	Word         Tokenizer = "word"         // runs of letters and digits
	Whitespace   Tokenizer = "whitespace"   // runs of characters other than white space
	Prefix       Tokenizer = "prefix"       // all prefixes of words
	Multilingual Tokenizer = "multilingual" // Unicode words without accents; in some scripts, letters and pairs
	Code         Tokenizer = "code"         // the words in identifiers such as getUserName and max_size
)

var tokenizers = []string{string(Word), string(Whitespace), string(Prefix), string(Multilingual), string(Code)}

// Params describe how texts become tokens. The zero value selects the Word tokenizer and converts
// to lower case. The JSON form is the part of the API's TextIndexParams that concerns the analysis.
type Params struct {
	Tokenizer      Tokenizer  `json:"tokenizer,omitempty"`
	Lowercase      *bool      `json:"lowercase,omitempty"`     // nil means true
	ASCIIFolding   bool       `json:"ascii_folding,omitempty"` // é becomes e
	MinTokenLen    int        `json:"min_token_len,omitempty"` // in characters
	MaxTokenLen    int        `json:"max_token_len,omitempty"` // in characters; 0 means no limit
	Stopwords      *Stopwords `json:"stopwords,omitempty"`
	Stemmer        *Stemmer   `json:"stemmer,omitempty"`
	PhraseMatching bool       `json:"phrase_matching,omitempty"` // for the index; does not change tokens
}

// Stopwords are tokens to ignore. In JSON they are either the name of a language, or an object with
// languages and custom words.
type Stopwords struct {
	Languages []string
	Custom    []string
}

// Stemmer reduces tokens to their stems.
type Stemmer struct {
	Type     string `json:"type"`               // StemmerSnowball or StemmerNone
	Language string `json:"language,omitempty"` // only for StemmerSnowball
}

// The types of stemmers.
const (
	StemmerSnowball = "snowball"
	StemmerNone     = "none"
)

// Limits of Params.
const (
	customStopwordsMax = 10_000
	stopwordBytesMax   = 256
	tokenLenMax        = 1 << 16 // for both MinTokenLen and MaxTokenLen
)

// Validate returns an error that names the first invalid value. Its kind is KindInvalid for unknown
// names, KindUnprocessable for values out of range, and KindUnsupported for values that the API
// allows but this package does not support.
func (p *Params) Validate() error {
	if p.Tokenizer != "" && !slices.Contains(tokenizers, string(p.Tokenizer)) {
		return unknown("tokenizer", string(p.Tokenizer), tokenizers)
	}
	for _, l := range []struct {
		name  string
		value int
	}{{"min_token_len", p.MinTokenLen}, {"max_token_len", p.MaxTokenLen}} {
		if l.value < 0 || l.value > tokenLenMax {
			return api.Errorf(api.KindUnprocessable, "%s: value %d invalid, must be from 0 to %d",
				l.name, l.value, tokenLenMax)
		}
	}
	if p.MaxTokenLen > 0 && p.MinTokenLen > p.MaxTokenLen {
		return api.Errorf(api.KindUnprocessable,
			"min_token_len: value %d invalid, must not exceed max_token_len, which is %d",
			p.MinTokenLen, p.MaxTokenLen)
	}
	if p.Tokenizer == Prefix && p.MinTokenLen > prefixLenMax {
		return api.Errorf(api.KindUnprocessable,
			"min_token_len: value %d invalid, must be at most %d with the tokenizer prefix",
			p.MinTokenLen, prefixLenMax)
	}
	if err := p.Stopwords.validate(); err != nil {
		return err
	}
	return p.Stemmer.validate()
}

func (s *Stopwords) validate() error {
	if s == nil {
		return nil
	}

	for _, l := range s.Languages {
		if slices.Contains(languagesUnlicensed, l) {
			return api.Errorf(api.KindUnsupported,
				"stopwords: this server has no list for %s, because none has a license: "+
					"leave the language out, and give its words in stopwords.custom", l)
		}
		if !slices.Contains(languages, l) {
			return unknown("stopwords", l, languages)
		}
	}

	if len(s.Custom) > customStopwordsMax {
		return api.Errorf(api.KindUnprocessable, "stopwords.custom: %d words, must be at most %d",
			len(s.Custom), customStopwordsMax)
	}
	for _, w := range s.Custom {
		if len(w) > stopwordBytesMax {
			return api.Errorf(api.KindUnprocessable, "stopwords.custom: %s has %d bytes, must have at most %d",
				excerpt(w), len(w), stopwordBytesMax)
		}
	}
	return nil
}

func (s *Stemmer) validate() error {
	if s == nil || s.Type == StemmerNone {
		return nil
	}
	if s.Type != StemmerSnowball {
		return unknown("stemmer.type", s.Type, []string{StemmerSnowball, StemmerNone})
	}
	if _, ok := stemmers[s.Language]; ok {
		return nil
	}
	if slices.Contains(stemmersMissing, s.Language) {
		return api.Errorf(api.KindUnsupported, "stemmer.language: this server has no stemmer for %s", s.Language)
	}
	return unknown("stemmer.language", s.Language, stemmerLanguages())
}

// UnmarshalJSON reads the name of a language or an object.
func (s *Stopwords) UnmarshalJSON(b []byte) error {
	*s = Stopwords{}
	switch b = bytes.TrimSpace(b); {
	case string(b) == "null":
		return nil
	case len(b) > 0 && b[0] == '"':
		s.Languages = make([]string, 1)
		return json.Unmarshal(b, &s.Languages[0])
	}
	var set struct {
		Languages []string `json:"languages"`
		Custom    []string `json:"custom"`
	}
	if err := json.Unmarshal(b, &set); err != nil {
		return api.Errorf(api.KindInvalid,
			"stopwords: %v, expected a language or an object of languages and custom", err)
	}
	s.Languages, s.Custom = set.Languages, set.Custom
	return nil
}

// MarshalJSON writes a single language as its name, and everything else as an object.
func (s Stopwords) MarshalJSON() ([]byte, error) {
	if len(s.Languages) == 1 && len(s.Custom) == 0 {
		return json.Marshal(s.Languages[0])
	}
	return json.Marshal(struct {
		Languages []string `json:"languages,omitempty"`
		Custom    []string `json:"custom,omitempty"`
	}{s.Languages, s.Custom})
}

func unknown(field, value string, known []string) error {
	return api.Errorf(api.KindInvalid, "%s: unknown %s, must be one of %s",
		field, excerpt(value), strings.Join(known, ", "))
}

// excerpt quotes the beginning of a text from a client.
func excerpt(s string) string {
	const most = 64
	if len(s) > most {
		return fmt.Sprintf("%q…", s[:most])
	}
	return fmt.Sprintf("%q", s)
}
