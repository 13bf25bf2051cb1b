package unigram

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"
)

// fixture returns a small tokenizer.json. It has a part of the vocabulary of
// paraphrase-multilingual-MiniLM-L12-v2 (Apache-2.0); see testdata/fixture.py.
func fixture(t testing.TB) string {
	t.Helper()
	file, err := os.ReadFile("testdata/tokenizer.json")
	if err != nil {
		t.Fatal(err)
	}
	return string(file)
}

func parse(t testing.TB, file string) *Tokenizer {
	t.Helper()
	tokenizer, err := Parse([]byte(file))
	if err != nil {
		t.Fatal(err)
	}
	return tokenizer
}

func (t *Tokenizer) all(text string) []uint32 {
	return append(t.Append(slices.Clone(t.First), text, 1<<30), t.Last...)
}

// TestTokens compares the tokens of texts in 70 languages with those of Hugging Face's tokenizers.
func TestTokens(t *testing.T) {
	texts, err := os.ReadFile("testdata/texts.txt")
	if err != nil {
		t.Fatal(err)
	}
	file, err := os.ReadFile("testdata/tokens.json")
	if err != nil {
		t.Fatal(err)
	}
	var want [][]uint32
	if err := json.Unmarshal(file, &want); err != nil {
		t.Fatal(err)
	}
	tokenizer, checked := parse(t, fixture(t)), 0
	for line := range strings.Lines(string(texts)) {
		text := strings.TrimSuffix(line, "\n")
		if got := tokenizer.all(text); !slices.Equal(got, want[checked]) {
			t.Errorf("%+q\n got %v\nwant %v", text, got, want[checked])
		}
		checked++
	}
	if checked != len(want) {
		t.Errorf("%d texts, %d have tokens", checked, len(want))
	}
}

const small = `{"added_tokens": [{"id": 0, "content": "<s>"}, {"id": 9, "content": "<mask>", "lstrip": true, "rstrip": true},
	{"id": 10, "content": "Ⅷ", "normalized": true}],
 "normalizer": {"type": "Sequence", "normalizers": [{"type": "Strip", "strip_left": true, "strip_right": true}, {"type": "NFKC"},
	{"type": "Replace", "pattern": {"Regex": " {2,}"}, "content": " "}, {"type": "Replace", "pattern": {"String": "q"}, "content": "a"}]},
 "pre_tokenizer": {"type": "Metaspace", "replacement": "▁", "prepend_scheme": "always", "split": true},
 "post_processor": {"type": "TemplateProcessing", "single": [{"SpecialToken": {"id": "<s>"}}, {"Sequence": {"id": "A"}}],
	"special_tokens": {"<s>": {"ids": [0]}}},
 "model": {"type": "Unigram", "unk_id": 1, "vocab": [["<s>", 0], ["<unk>", 0], ["▁", -3], ["a", -4], ["b", -4], ["ab", -5], ["▁a", -5.5],
	["aba", -6], ["▁▁", -1]]}}`

// TestSmall has a vocabulary of which the most probable pieces are easy to see.
func TestSmall(t *testing.T) {
	f := func(text string, want ...uint32) {
		t.Helper()
		if got := parse(t, small).all(text); !slices.Equal(got, want) {
			t.Errorf("%q: got %v, want %v", text, got, want)
		}
	}
	f("", 0)
	f("  ", 0)
	f("a", 0, 6)
	f("ab", 0, 2, 5)       // -8, and ▁a b is -9.5
	f("aba", 0, 2, 7)      // longer pieces can be better
	f("a  qb", 0, 6, 2, 5) // both replacements
	f("xyz a", 0, 2, 1, 6) // neighbouring unknown characters are one token
	f("x a y", 0, 2, 1, 6, 2, 1)
	f("x\xffy", 0, 2, 1) // not UTF-8
	f("a <mask> b<s>a", 0, 6, 9, 2, 4, 0, 6)
	f("a VIII b", 0, 6, 2, 10, 2, 4) // an added token in the normalized text
}

// TestSpaces has one text and all ways to cut it.
func TestSpaces(t *testing.T) {
	f := func(spaces string, want ...uint32) {
		t.Helper()
		file := strings.Replace(small, `{"type": "Metaspace", "replacement": "▁", "prepend_scheme": "always", "split": true}`, spaces, 1)
		if got := parse(t, file).all("a<s>b a"); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", spaces, got, want)
		}
	}
	f(`{"type": "Metaspace", "replacement": "▁"}`, 0, 6, 0, 2, 4, 6)
	f(`{"type": "Metaspace", "replacement": "▁", "add_prefix_space": false}`, 0, 3, 0, 4, 6)
	f(`{"type": "Metaspace", "replacement": "▁", "prepend_scheme": "first", "split": false}`, 0, 6, 0, 4, 6)
	f(`{"type": "Sequence", "pretokenizers": [{"type": "WhitespaceSplit"}, {"type": "Metaspace", "replacement": "▁", "prepend_scheme": "never"}]}`,
		0, 3, 0, 4, 3)
}

// TestStopsEarly has a long text without spaces, of which few tokens are wanted.
func TestStopsEarly(t *testing.T) {
	tokenizer, text := parse(t, small), strings.Repeat("abb", 100_000)
	whole := tokenizer.Append(nil, text, 1<<30)
	got := tokenizer.Append(nil, text, 10)
	if len(got) <= 10 || len(got) > 20 || !slices.Equal(got, whole[:len(got)]) {
		t.Errorf("%d tokens of %d: %v", len(got), len(whole), got[:min(len(got), 20)])
	}
}

func TestParseRefuses(t *testing.T) {
	f := func(old, replacement, want string) {
		t.Helper()
		file := strings.Replace(small, old, replacement, 1)
		if file == small {
			t.Fatalf("%q is not in the file", old)
		}
		if _, err := Parse([]byte(file)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", replacement, err, want)
		}
	}
	f(`{`, `[`, "invalid character")
	f(`"Unigram"`, `"BPE"`, `a model of type "BPE" is not supported, expected "Unigram"`)
	f(`"unk_id": 1`, `"unk_id": 99`, "unk_id must be the place of one of the 9 tokens")
	f(`"unk_id": 1`, `"unk_id": 1, "byte_fallback": true`, "byte_fallback is not supported")
	f(`["a", -4]`, `["a", "b"]`, "token 3 is [a b], expected a text and a number")
	f(`"Strip"`, `"Lowercase"`, `normalizer "Lowercase" is not supported`)
	f(`{"type": "NFKC"}`, `{"type": "Precompiled", "precompiled_charsmap": "AAAA"}`, "less than 8 bytes")
	f(`{"type": "NFKC"}`, `{"type": "Precompiled", "precompiled_charsmap": "/////wAAAAA="}`, "a trie of 4294967295 bytes in a map of 8")
	f(` {2,}`, `(`, "missing closing )")
	f(`"Metaspace"`, `"ByteLevel"`, `pre_tokenizer "ByteLevel" is not supported`)
	f(`"always"`, `"sometimes"`, `the prepend_scheme "sometimes"`)
	f(`"TemplateProcessing"`, `"ByteLevel"`, `post_processor "ByteLevel" is not supported`)
	f(`"ids": [0]`, `"ids": [11]`, "there is no token 11")
	f(`"<mask>"`, `""`, "the added token with id 9 is empty")
}

// FuzzAppend checks that all rows exist, and that a part of the tokens is the beginning of all.
func FuzzAppend(f *testing.F) {
	tokenizers := []*Tokenizer{parse(f, fixture(f)), parse(f, small)}
	f.Add("Größe <mask> 你好 \u0301 مرحبا", 3)
	f.Add("ａ\r\n\x00 ", 0)
	f.Fuzz(func(t *testing.T, text string, most int) {
		for _, tokenizer := range tokenizers {
			all := tokenizer.Append(nil, text, 1<<30)
			if i := slices.IndexFunc(all, func(row uint32) bool { return int(row) >= tokenizer.Rows() }); i >= 0 {
				t.Fatalf("token %d of %d", all[i], tokenizer.Rows())
			}
			some := tokenizer.Append(nil, text, most)
			if len(some) > len(all) || !slices.Equal(some, all[:len(some)]) || len(some) <= most && len(some) < len(all) {
				t.Fatalf("at most %d: got %v of %v", most, some, all)
			}
		}
	})
}

// FuzzParse checks that damaged files neither panic nor make tokenizers that do.
func FuzzParse(f *testing.F) {
	f.Add([]byte(small), "a b")
	f.Add([]byte(strings.Replace(small, `{"type": "NFKC"}`,
		`{"type": "Precompiled", "precompiled_charsmap": "CAAAAAAEAAAAAAAAYQA="}`, 1)), "a b")
	f.Fuzz(func(_ *testing.T, file []byte, text string) {
		if tokenizer, err := Parse(file); err == nil {
			tokenizer.Append(nil, text, 1000)
		}
	})
}

func BenchmarkAppend(b *testing.B) {
	tokenizer := parse(b, fixture(b))
	for name, text := range map[string]string{"german": "Die Rechnung vom März ist noch offen, bitte überweisen Sie den Betrag.",
		"chinese": "三月份的发票还没有付款，请在周五之前转账。"} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				tokenizer.Append(nil, text, 512)
			}
		})
	}
}
