package embedding

import (
	"encoding/json"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/embedding/minilm"
	"github.com/vectord/vectord/internal/embedding/minilm/minilmtest"
	"github.com/vectord/vectord/internal/testutil"
)

// TestMiniLM compares the built-in encoder with the original model, which onnxruntime ran in full
// precision. Among the texts are accents, characters that are not in the vocabulary, and one that
// is too long.
func TestMiniLM(t *testing.T) {
	minilmtest.Need(t)
	compare(t, MiniLM(), "testdata/encoder.json")
}

// TestLongMultilingual compares a model for many languages with the Python package
// sentence-transformers, on texts in 20 languages. There are vectors of two models. One has the
// type bert, the other xlm-roberta.
func TestLongMultilingual(t *testing.T) {
	testutil.Long(t)
	e, err := Open(os.Getenv("MULTILINGUAL_MODEL"))
	if errors.Is(err, fs.ErrNotExist) {
		t.Skipf("make data-multilingual downloads the model: %v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	compare(t, e, "testdata/"+e.Name()+".json")
}

// compare checks the vectors of a model. One of the texts in the file is too long.
func compare(t *testing.T, e Embedder, name string) {
	t.Helper()
	file, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	var golden []struct {
		Text   string
		Vector []byte // signed, not normalized
	}
	if err := json.Unmarshal(file, &golden); err != nil {
		t.Fatal(err)
	}
	before := CutTexts()
	for _, g := range golden {
		vectors, err := e.Embed(t.Context(), []string{g.Text})
		if err != nil {
			t.Fatal(err)
		}
		want, squares := make([]float32, len(g.Vector)), 0.0
		for i, x := range g.Vector {
			want[i] = float32(int8(x))
			squares += float64(want[i]) * float64(want[i])
		}
		if got := float64(dot(vectors[0], want)) / math.Sqrt(squares); got < 0.99 {
			t.Errorf("%.40q has a cosine of %.4f to the original's vector", g.Text, got)
		}
	}
	if cut := CutTexts() - before; cut != 1 {
		t.Errorf("%d texts were cut, want 1", cut)
	}
}

func TestNothingToEncode(t *testing.T) {
	if _, err := MiniLM().Embed(t.Context(), []string{"fine", " \n"}); err == nil || !strings.Contains(err.Error(), "text 1 has nothing") {
		t.Errorf("got %v", err)
	}
}

// TestMiniLMUnderstandsWordOrder finds the sentence with the same meaning, although the other one
// has the same words.
func TestMiniLMUnderstandsWordOrder(t *testing.T) {
	minilmtest.Need(t)
	texts := []string{"The dog bit the man.", "The man bit the dog.", "A person was attacked by an animal."}
	vectors, err := MiniLM().Embed(t.Context(), texts)
	if err != nil {
		t.Fatal(err)
	}
	if dot(vectors[1], vectors[2]) > dot(vectors[0], vectors[2]) {
		t.Errorf("%q is closer to %q than %q is", texts[1], texts[2], texts[0])
	}
}

// TestOpen loads a model from a directory, as operators do with --embed-model.
func TestOpen(t *testing.T) {
	weights, err := readText(minilmtest.Need(t))
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "my-model")
	write := func(name, text string) {
		t.Helper()
		name = filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	refused := func(want string) {
		t.Helper()
		if _, err := Open(dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	refused("config.json")
	write("config.json", minilm.ConfigJSON)
	refused("vocab.txt")
	write("tokenizer.json", `{"model": {"type": "BPE"}}`)
	refused(`tokenizer.json, because there is no vocab.txt: a model of type "BPE" is not supported`)
	write("vocab.txt", "[CLS]\n[SEP]\n")
	refused("vocab.txt has no token [UNK]")
	write("vocab.txt", minilm.Vocabulary+"more\n")
	refused("model.safetensors")
	write("onnx/model.onnx", weights)
	refused("onnx/model.onnx: not an ONNX file")
	write("model.safetensors", weights)
	refused("the tokenizer has 30523 tokens, config.json says 30522")
	write("vocab.txt", minilm.Vocabulary)
	write("1_Pooling/config.json", `{"pooling_mode_cls_token": false, "pooling_mode_max_tokens": true, "pooling_mode_mean_tokens": true}`)
	refused(`pooling by ["max_tokens" "mean_tokens"], expected either`)
	write("1_Pooling/config.json", `{"pooling_mode": "mean"}`)
	write("config_sentence_transformers.json", `{"prompts": {"query": "find: ", "passage": "", "corpus": "text: "}}`)
	write("sentence_bert_config.json", `{"max_seq_length": 5}`)

	e, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	if e.Query != "find: " || e.Passage != "text: " {
		t.Errorf("the prefixes are %q and %q", e.Query, e.Passage)
	}
	e.Query, e.Passage = "", ""
	before := CutTexts()
	vectors, err := e.Embed(t.Context(), []string{"a b c d e", "a b c"})
	if err != nil {
		t.Fatal(err)
	}
	if e.Name() != "my-model" || e.Dim() != MiniLMDim || CutTexts()-before != 1 || dot(vectors[0], vectors[1]) < 0.9999 {
		t.Errorf("%q has %d components and cut %d texts", e.Name(), e.Dim(), CutTexts()-before)
	}
	write("config.json", strings.Replace(minilm.ConfigJSON, `"gelu"`, `"relu"`, 1))
	refused(`"relu"`)
	write("modules.json", `[{"type": "sentence_transformers.models.Transformer"}, {"type": "sentence_transformers.models.Dense"}]`)
	refused("Dense")
	write("modules.json", `[]`)
	write("config.json", minilm.ConfigJSON)
	write("sentence_bert_config.json", `{}`)
	write("config.json", strings.Replace(minilm.ConfigJSON, `"bert"`, `"xlm-roberta"`, 1))
	if e, err = Open(dir); err != nil {
		t.Fatal(err)
	}
	if got := e.Embedder.(*Encoder).tokensMax; got != 511 {
		t.Errorf("a model of type xlm-roberta reads %d tokens, want 511: the first position is that of padding", got)
	}
}

// TestSpellings checks the settings for case and accents against the Python package tokenizers
// 0.21.1 with the same vocabulary.
func TestSpellings(t *testing.T) {
	names := strings.Fields("[UNK] [CLS] [SEP] Über über Uber uber u ##\u0308 ##ber i ##\u0307 İ I")
	f := func(settings, want string) {
		t.Helper()
		dir := t.TempDir()
		for name, text := range map[string]string{"vocab.txt": strings.Join(names, "\n"), "tokenizer_config.json": settings} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		tokens, err := openTokenizer(dir)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, row := range tokens.appendRows(nil, "Über u\u0308ber İ", math.MaxInt) {
			got = append(got, names[row])
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %+q, want %+q", settings, got, want)
		}
	}
	f(`{"strip_accents": null}`, "uber uber i")
	f(`{"strip_accents": false}`, "über u ##\u0308 ##ber i ##\u0307")
	f(`{"do_lower_case": false}`, "Über u ##\u0308 ##ber İ")
	f(`{"do_lower_case": false, "strip_accents": true}`, "Uber uber I")
}

// TestEncoderTokens checks tokens against the Python package tokenizers 0.22.2 with the same
// vocabulary.
func TestEncoderTokens(t *testing.T) {
	tokens, err := wordPieces(minilm.Vocabulary, spelling{})
	if err != nil {
		t.Fatal(err)
	}
	names := strings.Split(minilm.Vocabulary, "\n")
	f := func(text, want string) {
		t.Helper()
		var got []string
		for _, row := range tokens.appendRows(nil, text, math.MaxInt) {
			got = append(got, names[row])
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%+q: %q, want %q", text, got, want)
		}
	}
	f("fill the [MASK] here", "fill the [MASK] here")
	f("a[MASK]b", "a [MASK] b")
	f("[mask] [SEP]x[sep]", "[ mask ] [SEP] x [ sep ]")
	f("[CLS][PAD][UNK]", "[CLS] [PAD] [UNK]")
	f("[[MASK]]", "[ [MASK] ]")
	f("[MASK]\u0301a", "[MASK] a")
	f("a\u200bb", "ab")          // a format character
	f("a\ue000b", "ab")          // for private use
	f("a\u0378b", "[UNK]")       // not assigned
	f("\U0001fae9 x", "[UNK] x") // since Unicode 16
}
