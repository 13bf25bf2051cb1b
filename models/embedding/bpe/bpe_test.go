package bpe

import (
	"math"
	"slices"
	"strings"
	"testing"
)

// The expected words and tokens of these tests come from the Python package tokenizers 0.23.3.

func TestWords(t *testing.T) {
	f := func(pattern, want string) {
		t.Helper()
		tokenizer, words := Tokenizer{word: compile(pattern)}, []string{}
		for text := strings.ReplaceAll(want, "|", ""); text != ""; {
			word := tokenizer.firstWord(text)
			words, text = append(words, word), text[len(word):]
		}
		if got := strings.Join(words, "|"); got != want {
			t.Errorf("got %+q, want %+q", got, want)
		}
	}
	f(gpt2Words, "I|'ll| pay| 20417|,| DON|'|T|'s")
	f(gpt2Words, "a|  | b|\n|\n|c|\t|d|  ")
	f(gpt2Words, "a|\u00a0|\u3000|b|!|\v|\u0085|!\u200b")
	f(gpt2Words, "ह|ि|न|्|द|ी| 火车|。")
	f(o200kWords, "I'll| pay| |204|17|,| DON'T|'s")
	f(o200kWords, "load|HTTPServer|_id|();\n/|a")
	f(o200kWords, "a| \r\n\n| | b|\u00a0|\u3000c|  ")
	f(o200kWords, "हिन्दी| ภาษาที่|。火车")
}

const small = `{"added_tokens": [{"id": 13, "content": "<s>"}, {"id": 14, "content": "   ", "normalized": true},
	{"id": 15, "content": "<m>", "lstrip": true}, {"id": 16, "content": "<w>", "single_word": true}],
 "normalizer": {"type": "NFC"},
 "pre_tokenizer": {"type": "ByteLevel", "add_prefix_space": false},
 "post_processor": {"type": "RobertaProcessing", "cls": ["<s>", 13], "sep": ["<m>", 15]},
 "model": {"type": "BPE", "dropout": null, "ignore_merges": false,
	"vocab": {"a": 0, "b": 1, "c": 2, "Ġ": 3, "Ã": 4, "Ń": 5, "bc": 6, "ab": 7, "aa": 8, "Ġab": 9, "abc": 10, "aaaa": 11, "Ċ": 12,
		"aab": 17},
	"merges": [["b", "c"], ["a", "b"], "a a", ["Ġ", "ab"], ["aa", "aa"], ["a", "ab"]]}}`

func parse(t testing.TB, file string) *Tokenizer {
	t.Helper()
	tokenizer, err := Parse([]byte(file), nil)
	if err != nil {
		t.Fatal(err)
	}
	return tokenizer
}

func TestTokens(t *testing.T) {
	f := func(file, text string, want ...uint32) {
		t.Helper()
		if got := parse(t, file).Append(nil, text, math.MaxInt); !slices.Equal(got, want) {
			t.Errorf("%+q: got %v, want %v", text, got, want)
		}
	}
	f(small, "abc", 0, 6)     // the rank decides, not the place
	f(small, "aaa", 8, 0)     // then the place
	f(small, "aaaaab", 11, 7) // merged tokens merge again
	f(small, "aab", 17)       // the queued merge of a and a is out of date
	f(small, "b ab\n", 1, 9, 12)
	f(small, "i\u0301", 4, 5) // NFC, and the bytes of í
	f(small, "axb", 7)        // x has no token
	f(small, "a    ab", 0, 14, 9)
	f(small, "a  <m><s>", 0, 15, 13)
	f(small, "<w> a<w> <w>b <w>", 16, 3, 0, 3, 1, 3, 16)
	f(strings.Replace(small, `"ignore_merges": false`, `"ignore_merges": true`, 1), "abc abc", 10, 3, 0, 6)
}

func TestLargeTextsAreNotReadToTheEnd(t *testing.T) {
	for _, repeated := range []string{"ab ", "ab"} {
		got := parse(t, small).Append(nil, strings.Repeat(repeated, 4*wordBytesMax), 10)
		if len(got) <= 10 || len(got) > wordBytesMax {
			t.Errorf("%q: got %d tokens", repeated, len(got))
		}
	}
}

func TestParseRefuses(t *testing.T) {
	f := func(old, with, want string) {
		t.Helper()
		if _, err := Parse([]byte(strings.Replace(small, old, with, 1)), nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", with, err, want)
		}
	}
	const words = `{"type": "ByteLevel", "add_prefix_space": false}`
	split := func(settings, splitsAgain string) string {
		return `{"type": "Sequence", "pretokenizers": [{"type": "Split", "pattern": {"Regex": "\\w+"}, ` + settings +
			`}, {"type": "ByteLevel", "use_regex": ` + splitsAgain + `}]}`
	}
	f("NFC", "Lowercase", `normalizer "Lowercase"`)
	f("ByteLevel", "Metaspace", `pre_tokenizer "Metaspace"`)
	f(`"add_prefix_space": false`, `"add_prefix_space": true`, "add_prefix_space")
	f(`"add_prefix_space": false`, `"use_regex": false`, "either use_regex or a Split")
	f(words, split(`"behavior": "Isolated"`, "true"), "either use_regex or a Split")
	f(words, split(`"behavior": "Removed"`, "false"), "the behavior Isolated")
	f(words, split(`"behavior": "Isolated", "invert": true`, "false"), "without invert")
	f(words, split(`"behavior": "Isolated"`, "false"), "the pattern `\\w+`")
	f(`"dropout": null`, `"dropout": 0.1`, "dropout")
	f(`"dropout": null`, `"byte_fallback": true`, "byte_fallback")
	f(`"dropout": null`, `"unk_token": "a"`, "unk_token")
	f(`"dropout": null`, `"continuing_subword_prefix": "##"`, "continuing_subword_prefix")
	f(`"dropout": null`, `"end_of_word_suffix": "</w>"`, "end_of_word_suffix")
	f(`"a a"`, `"c c"`, `lacks a token of the merge ["c" "c"]`)
	f(`"abc": 10`, `"abc": 4294967295`, "too large")
}

// FuzzAppend compares the heap with a plain search for the next merge.
func FuzzAppend(f *testing.F) {
	f.Add("aaaaabc ab  aaaaaaaa\n\u00a0 í'll\xff")
	tokenizer, o200k := parse(f, small), parse(f, small)
	o200k.word = compile(o200kWords)
	f.Fuzz(func(t *testing.T, text string) {
		tokenizer.Append(nil, text, math.MaxInt)
		o200k.Append(nil, text, math.MaxInt)

		word := text[:min(len(text), 200)]
		var want []uint32
		for _, b := range []byte(word) {
			if row := tokenizer.bytes[b]; row != none {
				want = append(want, row)
			}
		}
		for {
			best, at := merge{rank: none}, -1
			for i := range len(want) - 1 {
				if m, found := tokenizer.merges[[2]uint32(want[i:])]; found && m.rank < best.rank {
					best, at = m, i
				}
			}
			if at < 0 {
				break
			}
			want = slices.Replace(want, at, at+2, best.row)
		}
		if got := (&merger{Tokenizer: tokenizer}).appendMerged(nil, word); !slices.Equal(got, want) {
			t.Errorf("%+q: got %v, want %v", word, got, want)
		}
	})
}

func FuzzParse(f *testing.F) {
	f.Add(small, "aaaaabc <m> ab")
	f.Fuzz(func(t *testing.T, file, text string) {
		tokenizer, err := Parse([]byte(file), nil)
		if err != nil {
			return
		}
		for _, row := range slices.Concat(tokenizer.Append(tokenizer.First, text, math.MaxInt), tokenizer.Last) {
			if int(row) >= tokenizer.Rows() {
				t.Errorf("%+q has the token %d of %d", text, row, tokenizer.Rows())
			}
		}
	})
}
