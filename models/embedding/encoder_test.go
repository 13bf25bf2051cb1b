package embedding

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding/bert"
	"github.com/vectord/vectord/models/embedding/minilm"
	"github.com/vectord/vectord/models/embedding/minilm/minilmtest"
)

// TestMiniLM compares the built-in encoder with the original model, which onnxruntime ran in full
// precision. Among the texts are accents, characters that are not in the vocabulary, and one that
// is too long.
func TestMiniLM(t *testing.T) {
	minilmtest.Need(t)
	compare(t, MiniLM(), "testdata/encoder.json")
	if length := lengthOf(vectorOf(t, MiniLM(), "tea")); !(math.Abs(length-1) < 1e-4) {
		t.Errorf("a vector has the length %g, want 1", length)
	}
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
	checkFingerprint(t, e)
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
		if got := float64(dot(vectors[0], want)) / math.Sqrt(squares*float64(dot(vectors[0], vectors[0]))); !(got >= 0.99) { // NaN fails too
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
		tokens, _, err := readInput(folder{root: dir}, bert.Config{Tokens: len(names), Positions: 16})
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
	tokens, err := tokenizerConfig{}.fromVocabulary(minilm.Vocabulary)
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

func TestCanceledEncoderReturnsFinishedVectors(t *testing.T) {
	minilmtest.Need(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	e := MiniLM().Behind(admission.New(1, nil))
	e.modules = append(slices.Clip(e.modules), func(v []float32) []float32 {
		cancel()
		return v
	})
	long := strings.Repeat("tea ", MiniLMTokens) // it needs a pass of its own
	vectors, err := e.Embed(ctx, []string{"coffee", long})
	if !errors.Is(err, context.Canceled) || len(vectors) != 2 || len(vectors[0]) != MiniLMDim || vectors[1] != nil {
		t.Errorf("got %v and the vectors %v, want only the first one", err, vectors)
	}
}
