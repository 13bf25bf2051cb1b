package unigram

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode"

	"github.com/clipperhouse/uax29/v2/graphemes"
	"golang.org/x/text/unicode/norm"
)

// normalizer is a normalizer in tokenizer.json.
type normalizer struct {
	Type    string       `json:"type"`
	Parts   []normalizer `json:"normalizers"`
	Map     string       `json:"precompiled_charsmap"`
	Left    bool         `json:"strip_left"`
	Right   bool         `json:"strip_right"`
	Pattern struct {
		Text  string `json:"String"`
		Regex string `json:"Regex"`
	} `json:"pattern"`
	Content string `json:"content"`
}

var forms = map[string]norm.Form{"NFC": norm.NFC, "NFD": norm.NFD, "NFKC": norm.NFKC, "NFKD": norm.NFKD}

// appendTo returns steps with the functions that implement n at the end.
func (n *normalizer) appendTo(steps []func(string) string) ([]func(string) string, error) {
	form, isForm := forms[n.Type]
	switch {
	case isForm:
		return append(steps, form.String), nil
	case n.Type == "Sequence":
		var err error
		for i := range n.Parts {
			if steps, err = n.Parts[i].appendTo(steps); err != nil {
				return nil, err
			}
		}
		return steps, nil
	case n.Type == "Precompiled":
		m, err := parseCharMap(n.Map)
		return append(steps, m.apply), err
	case n.Type == "Strip":
		return append(steps, func(s string) string {
			if n.Left {
				s = strings.TrimLeftFunc(s, unicode.IsSpace)
			}
			if n.Right {
				s = strings.TrimRightFunc(s, unicode.IsSpace)
			}
			return s
		}), nil
	case n.Type == "Replace" && n.Pattern.Text != "":
		return append(steps, func(s string) string { return strings.ReplaceAll(s, n.Pattern.Text, n.Content) }), nil
	case n.Type == "Replace" && n.Pattern.Regex != "":
		pattern, err := regexp.Compile(n.Pattern.Regex)
		if err != nil {
			return nil, fmt.Errorf("normalizer Replace: %w", err)
		}
		return append(steps, func(s string) string { return pattern.ReplaceAllLiteralString(s, n.Content) }), nil
	}
	return nil, fmt.Errorf("normalizer %q is not supported, expected Precompiled, Replace, Strip, NFC, NFD, NFKC, NFKD "+
		"or a Sequence of them", n.Type)
}

// charMap replaces characters by texts. SentencePiece compiles it from its rules, which are mostly
// those of Unicode's form NFKC.
//
// The keys are in a double-array trie (Aoe, 1989). The field units has its nodes. Each node stores
// an offset and a label. The child of node i for the byte b is node i ^ offset ^ b, and its label
// is b. At the end of a key, the child for the byte 0 stores where the replacement of the key
// begins in the field texts.
type charMap struct {
	units []uint32
	texts string // each ends with a 0
}

func parseCharMap(encoded string) (charMap, error) {
	file, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return charMap{}, fmt.Errorf("precompiled_charsmap: %w", err)
	}
	if len(file) < 8 {
		return charMap{}, errors.New("precompiled_charsmap: it has less than 8 bytes")
	}
	size, rest := binary.LittleEndian.Uint32(file), file[4:]
	if size < 4 || size%4 != 0 || uint64(size) > uint64(len(rest)) {
		return charMap{}, fmt.Errorf("precompiled_charsmap: a trie of %d bytes in a map of %d", size, len(file))
	}
	m := charMap{units: make([]uint32, size/4), texts: string(rest[size:])}
	for i := range m.units {
		m.units[i] = binary.LittleEndian.Uint32(rest[4*i:])
	}
	return m, nil
}

// find returns the text that replaces s. It looks for the shortest key with which s begins. The
// text of this key replaces the whole of s, even if s is longer than the key, because users of
// SentencePiece expect this.
func (m charMap) find(s string) (text string, found bool) {
	at := childrenOf(m.units[0])
	for i := 0; i < len(s) && s[i] != 0; i++ {
		at ^= uint32(s[i])
		if at >= uint32(len(m.units)) {
			return "", false
		}
		unit := m.units[at]
		if unit&(1<<31|0xff) != uint32(s[i]) {
			return "", false
		}
		at ^= childrenOf(unit)
		if hasText := unit>>8&1 == 1; hasText && at < uint32(len(m.units)) {
			start := int(m.units[at] &^ (1 << 31))
			if start >= len(m.texts) {
				return "", false
			}
			text, _, _ = strings.Cut(m.texts[start:], "\x00")
			return text, true
		}
	}
	return "", false
}

// childrenOf returns the offset of a unit. Large offsets are multiples of 256.
func childrenOf(unit uint32) uint32 { return unit >> 10 << (unit >> 9 & 1 * 8) }

// graphemeBytesMax is the length of the longest grapheme that is replaced as a whole. In longer
// ones, such as a letter with several accents, each character is replaced on its own.
const graphemeBytesMax = 5

func (m charMap) apply(s string) string {
	var b strings.Builder
	b.Grow(len(s))
	for all := graphemes.FromString(s); all.Next(); {
		grapheme := all.Value()
		if len(grapheme) <= graphemeBytesMax {
			if text, found := m.find(grapheme); found {
				b.WriteString(text)
				continue
			}
		}
		for i, r := range grapheme {
			if text, found := m.find(grapheme[i:][:len(string(r))]); found {
				b.WriteString(text)
			} else {
				b.WriteRune(r)
			}
		}
	}
	return b.String()
}
