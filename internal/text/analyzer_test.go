package text

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/vectord/vectord/api"
)

// parse returns an analyzer with the given parameters.
func parse(t testing.TB, params string) *Analyzer {
	t.Helper()
	var p Params
	if err := json.Unmarshal([]byte(params), &p); err != nil {
		t.Fatalf("%s: %v", params, err)
	}
	a, err := New(p)
	if err != nil {
		t.Fatalf("%s: %v", params, err)
	}
	return a
}

func TestTokens(t *testing.T) {
	f := func(params, text, want string) {
		t.Helper()
		if got := strings.Join(parse(t, params).Tokens(nil, text), "|"); got != want {
			t.Errorf("%s of %q: got %s, want %s", params, text, got, want)
		}
	}
	f(`{}`, "Hello, World! it's 3.14 ½", "hello|world|it|s|3|14|½")
	f(`{}`, "", "")
	f(`{}`, " .,- ", "")
	f(`{"tokenizer":"word","lowercase":null,"stopwords":null,"stemmer":null,"ascii_folding":null,"max_token_len":null}`, "A b", "a|b")
	f(`{"lowercase":false}`, "Hello World", "Hello|World")
	f(`{}`, "ΌΣΟΣ İstanbul हिन्दी", "όσος|i̇stanbul|हिन|दी")
	f(`{}`, "a\u0378b \U0001c000", "a|b") // characters that are not assigned in the Unicode version used for tokens
	f(`{"ascii_folding":true}`, "Ação Ǿre Straße ﬁn Ⅻ Жуй ½ １２", "acao|ore|strasse|fin|xii|жуй|½|12")
	f(`{"ascii_folding":true,"lowercase":false}`, "Ærø Łódź ẞ Œuvre", "AEro|Lodz|SS|OEuvre")
	f(`{"tokenizer":"whitespace"}`, "Hello, World!\tit's\n3.14\u3000x", "hello,|world!|it's|3.14|x")
	f(`{"tokenizer":"whitespace","min_token_len":2,"max_token_len":3}`, "a bc def ghij öäü", "bc|def|öäü")
	f(`{"tokenizer":"whitespace"}`, "a\xffb", "a\uFFFDb")
	f(`{"tokenizer":"prefix"}`, "Robot go", "r|ro|rob|robo|robot|g|go")
	f(`{"tokenizer":"prefix","min_token_len":2,"max_token_len":4}`, "Überall go a", "üb|übe|über|go")
	f(`{"tokenizer":"multilingual"}`, "It’s Qdrant's 3.14, 東京タワー é", "it's|qdrant's|3.14|東|東京|京|京タ|タ|タワ|ワ|ワー|ー|e")
	f(`{"tokenizer":"multilingual"}`, "ＡＢＣ ﬁ e\u0301 한국어 ?!", "abc|fi|e|한|한국|국|국어|어")
	f(`{"tokenizer":"multilingual","min_token_len":4}`, "CUDA를 GPU น้ำ๑๒๓๔", "cuda|를|น้ํ|น้ํา|า|๑๒๓๔")
	f(`{"tokenizer":"multilingual"}`, "葛\U000E0100城\u200b市 ｶﾞｽ", "葛|葛城|城|城市|市|ガ|ガス|ス")
	f(`{"tokenizer":"multilingual","stopwords":"chinese"}`, "我们，目的", "目|目的|的")
	f(`{"tokenizer":"multilingual"}`, "Ação Größe Ärger Ώρα שָׁלוֹם Чайка", "acao|große|arger|ωρα|שלום|чайка")
	f(`{"tokenizer":"multilingual","stopwords":"french"}`, "été café", "cafe")
	f(`{"tokenizer":"code"}`, "getUserName(__max_size) std::Vec<T>", "get|user|name|max|size|std|vec|t")
	f(`{"tokenizer":"code"}`, "XMLHttpRequest2 utf8Decode PDFsToText ABsc ÄpfelÖl", "xml|http|request2|utf8|decode|pdfs|to|text|a|bsc|äpfel|öl")
	f(`{"tokenizer":"code","lowercase":false}`, "0xFF_aB 1_000.5 a_1aB _ AB中 AB2", "0xFFaB|1000|5|a|1a|B|A|B中|AB2")
	f(`{"stopwords":"english"}`, "The cat and THE hat", "cat|hat")
	f(`{"stopwords":{"languages":["english","german"],"custom":["Cat"]}}`, "The cat und der Hut", "hut")
	f(`{"stopwords":{"custom":["The"]},"lowercase":false}`, "The the", "the")
	// The list contains "été", and is applied before folding.
	f(`{"stopwords":"french","ascii_folding":true}`, "été café", "cafe")
	f(`{"stopwords":{}}`, "the", "the")
	f(`{"stopwords":"english","tokenizer":"multilingual"}`, "they don’t run", "run")
	f(`{"stemmer":{"type":"snowball","language":"english"}}`, "running Runs easily", "run|run|easili")
	f(`{"stemmer":{"type":"snowball","language":"german"},"ascii_folding":true}`, "Häuser", "haus")
	f(`{"stemmer":{"type":"none"}}`, "running", "running")
	f(`{"stemmer":{"type":"snowball","language":"english"},"stopwords":{"custom":["runs"]}}`, "runs running", "run")
	f(`{"stemmer":{"type":"snowball","language":"english"},"max_token_len":3}`, "running walking", "run")
}

func TestQueryTokens(t *testing.T) {
	f := func(params, text, want string) {
		t.Helper()
		if got := strings.Join(parse(t, params).QueryTokens(nil, text), "|"); got != want {
			t.Errorf("%s of %q: got %s, want %s", params, text, got, want)
		}
	}
	f(`{"stopwords":"english"}`, "The cats", "cats")
	f(`{"tokenizer":"multilingual"}`, "東京タワー 물 ไทย", "東|東京|京|京タ|タワ|ワー|물|ไท|ทย")
	f(`{"tokenizer":"multilingual","stopwords":"chinese"}`, "我们的猫", "们的|的猫|猫")
	f(`{"tokenizer":"prefix"}`, "Rob g", "rob|g")
	f(`{"tokenizer":"prefix","stopwords":"english"}`, "the", "the")
	f(`{"tokenizer":"prefix","min_token_len":2,"max_token_len":4}`, "überall x go", "über|go")
	f(`{"tokenizer":"prefix"}`, strings.Repeat("é", 70), strings.Repeat("é", prefixLenMax))
}

// TestPrefixesFindWords checks that every prefix of a word, used as a query, gives one of the
// word's tokens.
func TestPrefixesFindWords(t *testing.T) {
	a := parse(t, `{"tokenizer":"prefix","ascii_folding":true}`)
	word := "Ǿ" + strings.Repeat("übergrößen", 12)
	tokens := a.Tokens(nil, word)
	if len(tokens) != prefixLenMax {
		t.Errorf("%d prefixes, want %d", len(tokens), prefixLenMax)
	}
	for i := range word {
		if i == 0 {
			continue
		}
		if q := a.QueryTokens(nil, word[:i]); len(q) != 1 || !slices.Contains(tokens, q[0]) {
			t.Fatalf("%q gives %q, which is not among the tokens", word[:i], q)
		}
	}
}

func TestValidate(t *testing.T) {
	f := func(params string, kind api.Kind, want string) {
		t.Helper()
		var p Params
		err := json.Unmarshal([]byte(params), &p)
		if err == nil {
			_, err = New(p)
		}
		if err == nil || api.KindOf(err) != kind || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v of kind %v, want %q of kind %v", params, err, api.KindOf(err), want, kind)
		}
	}
	f(`{"tokenizer":"letters"}`, api.KindInvalid, `tokenizer: unknown "letters"`)
	f(`{"min_token_len":-1}`, api.KindUnprocessable, "min_token_len: value -1")
	f(`{"max_token_len":65537}`, api.KindUnprocessable, "max_token_len: value 65537")
	f(`{"min_token_len":3,"max_token_len":2}`, api.KindUnprocessable, "min_token_len: value 3")
	f(`{"tokenizer":"prefix","min_token_len":65}`, api.KindUnprocessable, "min_token_len: value 65")
	f(`{"stopwords":"klingon"}`, api.KindInvalid, `stopwords: unknown "klingon"`)
	f(`{"stopwords":{"languages":["english","x"]}}`, api.KindInvalid, `unknown "x"`)
	for _, l := range []string{"azerbaijani", "hinglish", "kazakh", "nepali", "tajik"} {
		f(`{"stopwords":"`+l+`"}`, api.KindUnsupported, "stopwords.custom")
		f(`{"stopwords":{"languages":["english","`+l+`"],"custom":["a"]}}`, api.KindUnsupported, l)
	}
	f(`{"stopwords":7}`, api.KindInvalid, "expected a language")
	f(`{"stopwords":{"custom":["`+strings.Repeat("a", 257)+`"]}}`, api.KindUnprocessable, "257 bytes")
	f(`{"stopwords":{"custom":["a"`+strings.Repeat(`,"a"`, 10_000)+`]}}`, api.KindUnprocessable, "10001 words")
	f(`{"stemmer":{"type":"porter"}}`, api.KindInvalid, `stemmer.type: unknown "porter"`)
	f(`{"stemmer":{"type":"snowball"}}`, api.KindInvalid, `stemmer.language: unknown ""`)
	f(`{"stemmer":{"type":"snowball","language":"greek"}}`, api.KindUnsupported, "no stemmer for greek")
}

func TestParamsJSON(t *testing.T) {
	for _, s := range []string{
		`{}`,
		`{"tokenizer":"prefix","lowercase":false,"ascii_folding":true,"min_token_len":2,"max_token_len":9,"phrase_matching":true}`,
		`{"stopwords":"english","stemmer":{"type":"none"}}`,
		`{"stopwords":{},"stemmer":{"type":"snowball","language":"english"}}`,
		`{"stopwords":{"languages":["english","german"]}}`,
		`{"stopwords":{"languages":["english"],"custom":["a"]}}`,
	} {
		var p Params
		if err := json.Unmarshal([]byte(s), &p); err != nil {
			t.Fatal(err)
		}
		if got, err := json.Marshal(p); err != nil || string(got) != s {
			t.Errorf("got %s, %v, want %s", got, err, s)
		}
	}
}

// TestLanguages checks that each listed language has the files that it needs.
func TestLanguages(t *testing.T) {
	if !slices.IsSorted(languages) {
		t.Error("languages are not sorted")
	}
	for _, l := range languages {
		if len(stopwordList{language: l}.words()) < 40 {
			t.Errorf("%s has hardly any stop words", l)
		}
	}
	files, err := stopwordFiles.ReadDir("stopwords")
	if err != nil || len(files) != len(languages) {
		t.Errorf("%d files of stop words for %d languages, %v", len(files), len(languages), err)
	}
}

// These digests cover the tokens of every character, and all stop words and their stems. Stored
// indexes and vectors contain such tokens. If a digest changes because of a new module, toolchain
// or change of this package, queries no longer find all stored texts. Then either keep the old
// tokens, or rebuild indexes and vectors; see TokensVersion.
const (
	charactersDigest = "849eeb6cfecc097c71bde186057a85bf7116cb9accd2e513c75bf002983d8752"
	runsDigest       = "6888a99b45498753a6cb3ab0e7c14d232bac97562a295dbe93fb491d93a56906"
	stemsDigest      = "9cf62ffaf91a33843ac72edf7a63e0b5aea015ce54548dfa0a1b951fe6063e6d"
)

func TestTokensStayTheSame(t *testing.T) {
	eachCharacter := func(digest io.Writer, tokenize func(dst []string, s string) []string) {
		var tokens []string
		for r := rune(0); r <= unicode.MaxRune; r++ {
			if r >= 0x3400 && r < 0x4e00 || r >= 0x4e80 && r < 0x9f00 || r >= 0xac80 && r < 0xd700 ||
				r >= 0x20000 && r != 0xe0100 {
				continue // similar to others, or not assigned
			}
			if unicode.Is(assigned, r) {
				tokens = tokenize(tokens[:0], "Ab"+string(r)+"Cd "+string(r))
				fmt.Fprintf(digest, "%d %q\n", r, tokens)
			}
		}
	}

	characters, runs := sha256.New(), sha256.New()
	for _, params := range []string{`{}`, `{"lowercase":false,"ascii_folding":true}`, `{"tokenizer":"whitespace"}`} {
		eachCharacter(characters, parse(t, params).Tokens)
	}
	multilingual := parse(t, `{"tokenizer":"multilingual"}`)
	eachCharacter(characters, func(dst []string, s string) []string { return slices.AppendSeq(dst, multilingual.Words(s)) })
	eachCharacter(runs, func(dst []string, s string) []string { return multilingual.Tokens(dst, s+"字") })

	stems := sha256.New()
	for _, l := range languages {
		words, err := os.ReadFile("stopwords/" + l + ".txt")
		if err != nil {
			t.Fatal(err)
		}
		stems.Write(words)
		if stemmers[l] != nil {
			a := parse(t, `{"stemmer":{"type":"snowball","language":"`+l+`"}}`)
			fmt.Fprintf(stems, "%q\n", a.Tokens(nil, string(words)))
		}
	}
	if got := hex.EncodeToString(characters.Sum(nil)); got != charactersDigest {
		t.Errorf("characters: digest %s, want %s", got, charactersDigest)
	}
	if got := hex.EncodeToString(runs.Sum(nil)); got != runsDigest {
		t.Errorf("runs: digest %s, want %s", got, runsDigest)
	}
	if got := hex.EncodeToString(stems.Sum(nil)); got != stemsDigest {
		t.Errorf("stems: digest %s, want %s", got, stemsDigest)
	}
}

func TestConcurrentUse(t *testing.T) {
	a := parse(t, `{"ascii_folding":true,"stopwords":"turkish","stemmer":{"type":"snowball","language":"turkish"}}`)
	const text = "İstanbul'da ÇOK güzel evler var, evlerimizde"
	want := a.Tokens(nil, text)
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 100 {
				if got := a.Tokens(nil, text); !slices.Equal(got, want) {
					t.Errorf("got %q, want %q", got, want)
					return
				}
			}
		})
	}
	wg.Wait()
}

// FuzzTokens checks that tokens are valid, not empty, and within their length limits. A text
// must match itself.
func FuzzTokens(f *testing.F) {
	var analyzers []*Analyzer
	for _, tokenizer := range tokenizers {
		for _, rest := range append(stemmerLanguages(), "") {
			params := `{"tokenizer":"` + tokenizer + `","min_token_len":2,"max_token_len":20,"ascii_folding":true`
			if rest != "" {
				params = `{"tokenizer":"` + tokenizer + `","stemmer":{"type":"snowball","language":"` + rest + `"}`
			}
			analyzers = append(analyzers, parse(f, params+"}"))
		}
	}
	f.Add("Hello, World! ação \xff İ ﷺ 東京", uint8(3))
	f.Add("GPU를 東京タワーの退款政策 น้ำ\u200bดื่ม ్", uint8(3*(len(stemmers)+1)))
	f.Add(strings.Repeat("a\u0301", 300), uint8(70))
	f.Fuzz(func(t *testing.T, s string, which uint8) {
		a := analyzers[int(which)%len(analyzers)]
		tokens, query := a.Tokens(nil, s), a.QueryTokens(nil, s)
		for _, token := range tokens {
			isRun := a.tokenizer == Multilingual && strings.ContainsFunc(token, isRunLetter)
			if !utf8.ValidString(token) || !isRun && !a.fits(token) {
				t.Errorf("token %q", token)
			}
		}
		for _, token := range query {
			if !slices.Contains(tokens, token) {
				t.Errorf("query %q is not among %q", token, tokens)
			}
		}
		for _, q := range []Query{a.AllWords(s), a.AnyWord(s), a.Phrase(s)} {
			if matches(q, tokens) != (len(tokens) > 0) {
				t.Errorf("%q does not find its own text, %q", q, tokens)
			}
		}
	})
}

func BenchmarkTokens(b *testing.B) {
	text := strings.Repeat("The agents remember what they have learned while running the queries of others. ", 20)
	for _, params := range []string{
		`{}`,
		`{"stopwords":"english","stemmer":{"type":"snowball","language":"english"}}`,
		`{"tokenizer":"multilingual"}`,
		`{"tokenizer":"prefix"}`,
	} {
		b.Run(params, func(b *testing.B) {
			a := parse(b, params)
			b.SetBytes(int64(len(text)))
			b.ReportAllocs()
			var tokens []string
			for b.Loop() {
				tokens = a.Tokens(tokens[:0], text)
			}
		})
	}
}
