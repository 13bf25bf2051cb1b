package embedding

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/vectord/vectord/models/embedding/added"
	"github.com/vectord/vectord/models/embedding/bpe"
	"github.com/vectord/vectord/models/embedding/unigram"
)

// tokenizer splits texts into the tokens of a model. It identifies a token by its row in the
// model's table of token vectors.
type tokenizer struct {
	first, last []uint32 // the tokens that are added before and after every text
	rows        int      // the number of rows that the model's table must have
	// appendRows appends the rows of the tokens of a text. It stops soon after the length of dst
	// exceeds most.
	appendRows func(dst []uint32, text string, most int) []uint32
}

// tokenizerConfig has the settings of tokenizer_config.json. The zero value describes an uncased
// vocabulary.
type tokenizerConfig struct {
	class      string
	tokensMax  float64 // 1e30 if there is no limit
	spelling   spelling
	lowerFirst bool // sentence-transformers converts texts to lower case, whatever spelling says
	added      []added.Token

	// The special tokens of a vocab.txt; "": those of BERT.
	first, last, unknown, padding, mask tokenText
}

// tokenText is a token that a file gives as a string, or as an object with that string.
type tokenText string

// UnmarshalJSON implements json.Unmarshaler.
func (t *tokenText) UnmarshalJSON(b []byte) error {
	var token added.Token
	if json.Unmarshal(b, &token) == nil {
		*t = cmp.Or(tokenText(token.Text), *t)
		return nil
	}
	return json.Unmarshal(b, (*string)(t))
}

func readTokenizerConfig(f folder, mpnet bool) (tokenizerConfig, error) {
	c := tokenizerConfig{tokensMax: math.Inf(1)}
	if mpnet {
		c.first, c.last, c.padding, c.mask = "<s>", "</s>", "<pad>", "<mask>"
	}
	lower := true
	var strip *bool
	var tokens map[uint32]added.Token
	s := f.settings("tokenizer_config.json") // it has many left-overs, which the library ignores too
	s.take("tokenizer_class", &c.class)
	s.take("model_max_length", &c.tokensMax)
	s.take("do_lower_case", &lower)
	s.take("strip_accents", &strip)
	s.take("added_tokens_decoder", &tokens)
	s.take("cls_token", &c.first)
	s.take("sep_token", &c.last)
	s.take("unk_token", &c.unknown)
	s.take("pad_token", &c.padding)
	s.take("mask_token", &c.mask)
	s.require("truncation_side", "right")
	s.require("tokenize_chinese_chars", true)
	s.require("split_special_tokens", false)
	c.class, c.spelling = strings.TrimSuffix(c.class, "Fast"), spellingOf(lower, strip)
	for _, row := range slices.Sorted(maps.Keys(tokens)) {
		token := tokens[row]
		token.Row = row
		c.added = append(c.added, token)
	}
	if s.err == nil && !slices.Contains(genericTokenizers, c.class) && !slices.Contains(modelTokenizers, c.class) {
		return c, fmt.Errorf("%s: the tokenizer_class %s is not supported", s.file, c.class)
	}
	return c, s.err
}

// The supported classes of tokenizers. The generic ones take all their rules from tokenizer.json.
// For the others, the spelling in tokenizer_config.json takes precedence.
var (
	genericTokenizers = []string{"PreTrainedTokenizer", "TokenizersBackend"}
	modelTokenizers   = []string{"", "BertTokenizer", "DistilBertTokenizer", "ElectraTokenizer", "MPNetTokenizer",
		"XLMRobertaTokenizer"}
)

// spellingOf converts Hugging Face's settings. If stripAccents is nil, it is the same as lower.
func spellingOf(lower bool, stripAccents *bool) spelling {
	return spelling{cased: !lower, accents: !*cmp.Or(stripAccents, &lower)}
}

// open reads tokenizer.json, or else vocab.txt. If a folder has both, only the first has the words
// that were added later.
func (c tokenizerConfig) open(f folder) (tokenizer, error) {
	file, err := f.read("tokenizer.json")
	if errors.Is(err, fs.ErrNotExist) {
		return c.openVocabulary(f)
	}
	if err != nil {
		return tokenizer{}, err
	}
	t, err := c.parse(file)
	if err != nil {
		return t, fmt.Errorf("%s: %w", f.name("tokenizer.json"), err)
	}
	return t, nil
}

func (c tokenizerConfig) openVocabulary(f folder) (tokenizer, error) {
	vocabulary, err := f.read("vocab.txt")
	if errors.Is(err, fs.ErrNotExist) {
		return tokenizer{}, fmt.Errorf("the vocabulary must be in tokenizer.json or vocab.txt: %w", fs.ErrNotExist)
	}
	var words map[string]uint32
	if err := errors.Join(err, optional(f.readJSON("added_tokens.json", &words))); err != nil {
		return tokenizer{}, err
	}
	for _, word := range slices.Sorted(maps.Keys(words)) {
		c.added = append(c.added, added.Token{Text: word, Row: words[word], Normalized: true})
	}
	return c.fromVocabulary(string(vocabulary))
}

// fromVocabulary returns the tokenizer of a vocabulary that has a word piece in each line, in the
// order of the model's rows.
func (c tokenizerConfig) fromVocabulary(vocabulary string) (tokenizer, error) {
	w, rows := &wordPiece{spelling: c.spelling}, 0
	for line := range strings.Lines(vocabulary) {
		w.add(strings.TrimRight(line, "\r\n"), uint32(rows)) // some pieces of LaBSE end in a no-break space
		rows++
	}
	required := []tokenText{cmp.Or(c.first, "[CLS]"), cmp.Or(c.last, "[SEP]"), cmp.Or(c.unknown, "[UNK]")}
	for i, text := range append(required, cmp.Or(c.padding, "[PAD]"), cmp.Or(c.mask, "[MASK]")) {
		if row, found := w.first[string(text)]; found {
			c.added = append(c.added, added.Token{Text: string(text), Row: row})
		} else if i < len(required) {
			return tokenizer{}, fmt.Errorf("vocab.txt has no token %s", text)
		}
	}
	first, last, unknown := w.first[string(required[0])], w.first[string(required[1])], w.first[string(required[2])]
	w.unknown = &unknown
	t, err := c.fromPieces(w, rows)
	t.first, t.last = []uint32{first}, []uint32{last}
	return t, err
}

// parse reads a tokenizer.json.
func (c tokenizerConfig) parse(file []byte) (tokenizer, error) {
	var kind struct {
		Model struct {
			Type   string           `json:"type"`
			Prefix *string          `json:"continuing_subword_prefix"`
			Merges *json.RawMessage `json:"merges"`
		} `json:"model"`
	}
	if err := json.Unmarshal(file, &kind); err != nil {
		return tokenizer{}, err
	}
	switch m := kind.Model; {
	case m.Type == "WordPiece", m.Type == "" && m.Prefix != nil && m.Merges == nil: // old files name no type
		return c.parseWordPiece(file)
	case m.Type != "Unigram" && m.Type != "BPE":
		return tokenizer{}, fmt.Errorf("a model of type %q is not supported, expected WordPiece, Unigram or BPE", m.Type)
	case c.lowerFirst:
		return tokenizer{}, fmt.Errorf("do_lower_case in sentence_bert_config.json is not supported for the type %s", m.Type)
	case m.Type == "BPE":
		return c.parseBPE(file)
	}
	t, err := unigram.Parse(file)
	if err != nil {
		return tokenizer{}, err
	}
	return tokenizer{first: t.First, last: t.Last, rows: t.Rows(), appendRows: t.Append}, nil
}

func (c tokenizerConfig) parseBPE(file []byte) (tokenizer, error) {
	if c.class != "" && !slices.Contains(genericTokenizers, c.class) {
		return tokenizer{}, fmt.Errorf("the type BPE is not supported with the tokenizer_class %s", c.class)
	}
	t, err := bpe.Parse(file, c.added)
	if err != nil {
		return tokenizer{}, err
	}
	return tokenizer{first: t.First, last: t.Last, rows: t.Rows(), appendRows: t.Append}, nil
}

// wordPieceFile is a tokenizer.json with a model of type WordPiece.
type wordPieceFile struct {
	Added      []added.Token `json:"added_tokens"`
	Normalizer struct {
		Type       string `json:"type"`
		Clean      bool   `json:"clean_text"`
		Ideographs bool   `json:"handle_chinese_chars"`
		Strip      *bool  `json:"strip_accents"`
		Lower      bool   `json:"lowercase"`
	} `json:"normalizer"`
	Words struct {
		Type string `json:"type"`
	} `json:"pre_tokenizer"`
	Around *added.Around `json:"post_processor"`
	Model  struct {
		Unknown  string            `json:"unk_token"`
		Prefix   string            `json:"continuing_subword_prefix"`
		RunesMax int               `json:"max_input_chars_per_word"`
		Pieces   map[string]uint32 `json:"vocab"`
	} `json:"model"`
}

func (c tokenizerConfig) parseWordPiece(file []byte) (t tokenizer, err error) {
	var f wordPieceFile
	if err := json.Unmarshal(file, &f); err != nil {
		return t, err
	}
	unknown, hasUnknown := f.Model.Pieces[f.Model.Unknown]
	switch n := f.Normalizer; {
	case n.Type != "BertNormalizer" || !n.Clean || !n.Ideographs:
		return t, fmt.Errorf("the normalizer %q is not supported, expected BertNormalizer with clean_text and handle_chinese_chars",
			n.Type)
	case f.Words.Type != "BertPreTokenizer":
		return t, fmt.Errorf("the pre_tokenizer %q is not supported, expected BertPreTokenizer", f.Words.Type)
	case f.Model.Prefix != "##" || f.Model.RunesMax != wordRunesMax:
		return t, fmt.Errorf("continuing_subword_prefix is %q and max_input_chars_per_word is %d, expected \"##\" and %d",
			f.Model.Prefix, f.Model.RunesMax, wordRunesMax)
	case !hasUnknown:
		return t, fmt.Errorf("the vocabulary has no unk_token %q", f.Model.Unknown)
	}
	w, rows := &wordPiece{spelling: c.spelling, unknown: &unknown}, 0
	if slices.Contains(genericTokenizers, c.class) {
		w.spelling = spellingOf(f.Normalizer.Lower, f.Normalizer.Strip)
	}
	for piece, row := range f.Model.Pieces {
		w.add(piece, row)
		rows = max(rows, int(row)+1)
	}
	c.added = append(c.added, f.Added...)
	if t, err = c.fromPieces(w, rows); err != nil {
		return t, err
	}
	t.first, t.last, err = f.Around.Rows(t.rows)
	return t, err
}

// fromPieces returns a tokenizer that looks for the added tokens, and splits the rest into pieces.
func (c tokenizerConfig) fromPieces(w *wordPiece, rows int) (tokenizer, error) {
	w.cased = w.cased && !c.lowerFirst
	var normalize func(string) string // w needs no separate pass, only some added tokens do
	if slices.ContainsFunc(c.added, func(t added.Token) bool { return t.Normalized }) {
		normalize = w.normalize
	}
	splitter, err := added.NewSplitter(c.added, normalize)
	if err != nil {
		return tokenizer{}, err
	}
	appendRows := func(dst []uint32, text string, most int) []uint32 {
		return splitter.Append(dst, text, most, func(dst []uint32, part string, _ bool) []uint32 {
			dst, _ = w.appendRows(dst, part, most)
			return dst
		})
	}
	return tokenizer{rows: max(rows, splitter.Rows()), appendRows: appendRows}, nil
}
