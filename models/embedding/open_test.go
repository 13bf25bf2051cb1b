package embedding

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding/hub"
)

// files are the contents of a model's folder. An empty content stands for a missing file.
type files map[string]string

const tinySize = 64

// tinyModel is a BERT of one layer with random weights, laid out as sentence-transformers 6 saves
// it.
var tinyModel = files{
	"config.json":           tinyConfig(`"model_type": "bert"`),
	"model.safetensors":     tinyWeights("attention.self.query attention.self.key attention.self.value attention.output.dense", "attention.output").file(),
	"modules.json":          modulesJSON(),
	"1_Pooling/config.json": `{"embedding_dimension": 64, "pooling_mode": "mean", "include_prompt": true}`,
	"tokenizer_config.json": `{"tokenizer_class": "BertTokenizer", "model_max_length": 8, "max_length": 4}`,
	"tokenizer.json": `{"truncation": {"max_length": 4},
		"added_tokens": [{"id": 7, "content": "KubeCtl", "normalized": true}],
		"normalizer": {"type": "BertNormalizer", "clean_text": true, "handle_chinese_chars": true, "lowercase": false},
		"pre_tokenizer": {"type": "BertPreTokenizer"},
		"post_processor": {"type": "RobertaProcessing", "cls": ["[CLS]", 1], "sep": ["[SEP]", 2]},
		"model": {"type": "WordPiece", "unk_token": "[UNK]", "continuing_subword_prefix": "##", "max_input_chars_per_word": 100,
			"vocab": {"[UNK]": 0, "[CLS]": 1, "[SEP]": 2, "a": 3, "b": 4, "c": 5, "##c": 6}}}`,
}

const tinyVocabulary = "[UNK]\n[CLS]\n[SEP]\na\nb\nc\n##c\n"

func tinyConfig(more string) string {
	return `{"hidden_size": 64, "intermediate_size": 64, "num_attention_heads": 2, "num_hidden_layers": 1,
		"max_position_embeddings": 16, "vocab_size": 8, ` + more + `}`
}

func modulesJSON(after ...string) string {
	list := `[{"type": "sentence_transformers.base.modules.transformer.Transformer", "path": ""}`
	for i, class := range append([]string{"Pooling"}, after...) {
		list += fmt.Sprintf(`, {"type": "sentence_transformers.models.%s", "path": "%d_%[1]s"}`, class, i+1)
	}
	return list + "]"
}

type tensors map[string]testTensor

type testTensor struct {
	shape  []int
	values []float32
}

func randomTensor(random *rand.Rand, mean, spread float32, shape ...int) testTensor {
	values := make([]float32, shape[0]*append(shape, 1)[1])
	for i := range values {
		values[i] = mean + spread*(2*random.Float32()-1)
	}
	return testTensor{shape, values}
}

func tinyWeights(attention, attentionNorm string) tensors {
	all, random := tensors{}, rand.New(rand.NewPCG(1, 2))
	add := func(name string, mean, spread float32, shape ...int) {
		all[name] = randomTensor(random, mean, spread, shape...)
	}
	add("embeddings.word_embeddings.weight", 0, 1, 8, tinySize)
	add("embeddings.position_embeddings.weight", 0, 0.1, 16, tinySize)
	add("embeddings.token_type_embeddings.weight", 0, 0.1, 2, tinySize)
	const layer = "encoder.layer.0."
	for _, name := range strings.Fields(attention + " intermediate.dense output.dense") {
		add(layer+name+".weight", 0, 0.2, tinySize, tinySize)
		add(layer+name+".bias", 0, 0.01, tinySize)
	}
	for _, name := range []string{"embeddings", layer + attentionNorm, layer + "output"} {
		add(name+".LayerNorm.weight", 1, 0.1, tinySize)
		add(name+".LayerNorm.bias", 0, 0.01, tinySize)
	}
	return all
}

// file returns the tensors in the format safetensors.
func (all tensors) file() string {
	var entries []string
	var data []byte
	for name, t := range all {
		from := len(data)
		for _, x := range t.values {
			data = binary.LittleEndian.AppendUint32(data, math.Float32bits(x))
		}
		entries = append(entries, fmt.Sprintf(`%q: {"dtype": "F32", "shape": %s, "data_offsets": [%d, %d]}`, name,
			strings.ReplaceAll(fmt.Sprint(t.shape), " ", ","), from, len(data)))
	}
	header := "{" + strings.Join(entries, ",") + "}"
	return string(binary.LittleEndian.AppendUint64(nil, uint64(len(header)))) + header + string(data)
}

// writeTiny writes tinyModel with some changes, and returns its folder.
func writeTiny(t *testing.T, changes files) string {
	t.Helper()
	dir, all := filepath.Join(t.TempDir(), "tiny"), maps.Clone(tinyModel)
	maps.Copy(all, changes)
	for name, content := range all {
		if content == "" {
			continue
		}
		name = filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func openTiny(t *testing.T, changes files) Prefixed {
	t.Helper()
	p, err := Open(writeTiny(t, changes))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func vectorOf(t *testing.T, e Embedder, text string) []float32 {
	t.Helper()
	vectors, err := e.Embed(t.Context(), []string{text})
	if err != nil || len(vectors[0]) != e.Dim() {
		t.Fatalf("got %v, %v, want a vector of %d components", vectors, err, e.Dim())
	}
	return vectors[0]
}

func lengthOf(v []float32) float64 { return math.Sqrt(float64(dot(v, v))) }

func alike(a, b []float32) bool {
	return slices.EqualFunc(a, b, func(x, y float32) bool { return math.Abs(float64(x-y)) < 1e-4 })
}

func TestOpenFindsTheLimit(t *testing.T) {
	f := func(changes files, want int) {
		t.Helper()
		if got := openTiny(t, changes).TokensMax(); got != want {
			t.Errorf("%v: %d tokens, want %d", changes, got, want)
		}
	}
	f(nil, 8)
	f(files{"sentence_bert_config.json": `{"max_seq_length": 12}`}, 12)
	f(files{"sentence_bert_config.json": `{"max_seq_length": 512}`}, 16)
	f(files{"tokenizer_config.json": `{"model_max_length": 1000000000000000019884624838656}`}, 16)
	f(files{"tokenizer_config.json": "", "config.json": tinyConfig(`"model_type": "xlm-roberta", "pad_token_id": 0`)}, 15)
	f(tinyModern(`"max_position_embeddings": 32768`), 8192)
}

func TestOpenFindsTheTokens(t *testing.T) {
	f := func(changes files, want ...uint32) {
		t.Helper()
		if got, _ := openTiny(t, changes).Embedder.(*Encoder).read("A bc KUBECTL"); !slices.Equal(got, want) {
			t.Errorf("%v: %v, want %v", changes, got, want)
		}
	}
	f(nil, 1, 3, 4, 6, 7)
	f(files{"vocab.txt": tinyVocabulary}, 1, 3, 4, 6, 7)
	f(files{"tokenizer_config.json": `{"do_lower_case": false}`}, 1, 0, 4, 6, 0)
	f(files{"tokenizer_config.json": `{"tokenizer_class": "PreTrainedTokenizerFast", "do_lower_case": true}`}, 1, 0, 4, 6, 0)
	f(files{"tokenizer_config.json": `{"do_lower_case": false}`, "sentence_bert_config.json": `{"do_lower_case": true}`}, 1, 3, 4, 6, 7)
	f(files{"tokenizer.json": "", "vocab.txt": tinyVocabulary}, 1, 3, 4, 6, 0)
	f(files{"tokenizer.json": "", "vocab.txt": tinyVocabulary, "added_tokens.json": `{"kubectl": 7}`}, 1, 3, 4, 6, 7)
	f(files{"tokenizer.json": "", "vocab.txt": tinyVocabulary,
		"tokenizer_config.json": `{"cls_token": {"content": "c"}, "added_tokens_decoder": {"7": {"content": "KUBECTL"}}}`}, 5, 3, 4, 5, 7)
}

func TestOpenFindsThePrompts(t *testing.T) {
	f := func(settings, query, passage string) {
		t.Helper()
		if p := openTiny(t, files{"config_sentence_transformers.json": settings}); p.Query != query || p.Passage != passage {
			t.Errorf("%s: the prefixes are %q and %q", settings, p.Query, p.Passage)
		}
	}
	f(`{"prompts": {"query": "a", "document": "", "passage": "b"}}`, "a", "b")
	f(`{"prompts": {"query": "", "document": "", "any": "c"}, "default_prompt_name": "any"}`, "c", "c")
	f(`{"prompts": {"query": "a", "any": "c"}, "default_prompt_name": "any"}`, "a", "")
}

func TestE5GetsPrefixesByName(t *testing.T) {
	f := func(name, settings, want string) {
		t.Helper()
		p, err := load(name, folder{root: writeTiny(t, files{"config_sentence_transformers.json": settings})})
		if got := p.Query + "|" + p.Passage; err != nil || got != want {
			t.Errorf("%s: the prefixes are %q, want %q: %v", name, got, want, err)
		}
	}
	f("intfloat/e5-small-v2", "", "query: |passage: ")
	f("Multilingual-E5-large", `{"prompts": {"query": "", "document": ""}}`, "query: |passage: ")
	f("e5-base", `{"prompts": {"query": "a"}}`, "a|")
	f("intfloat/multilingual-e5-large-instruct", "", "|")
	f("me/base5-small", "", "|")
}

func TestPromptIsLeftOutOfTheMean(t *testing.T) {
	// The text has the tokens [CLS] a b [SEP]. With the pooling cls, a prompt selects one of them.
	vector := func(mode, prompt, text string) []float32 {
		p := openTiny(t, files{"1_Pooling/config.json": `{"pooling_mode": "` + mode + `", "include_prompt": false}`})
		p.Passage = prompt
		return vectorOf(t, p, text)
	}
	b, last := vector("cls", "a ", "b"), vector("cls", "a b ", "\u200b")
	for i := range b {
		b[i] = (b[i] + last[i]) / 2
	}
	if !alike(vector("mean", "a ", "b"), b) {
		t.Error("the vector is not the mean of the tokens after the prompt")
	}
	if whole := vectorOf(t, openTiny(t, nil), "a b"); !alike(vector("mean", "", "a b"), whole) || alike(b, whole) {
		t.Error("only a text without a prompt must have the mean of all tokens")
	}
}

func TestModulesChangeTheVector(t *testing.T) {
	pooled := vectorOf(t, openTiny(t, nil), "a b")
	if lengthOf(pooled) < 2 {
		t.Errorf("without Normalize, the length is %g", lengthOf(pooled))
	}
	f := func(changes files, want ...float32) {
		t.Helper()
		if got := vectorOf(t, openTiny(t, changes), "a b"); !alike(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
	var unit []float32
	for _, x := range pooled {
		unit = append(unit, x/float32(lengthOf(pooled)))
	}
	f(files{"modules.json": modulesJSON("Normalize")}, unit...)
	f(files{"modules.json": modulesJSON("Normalize"), "config_sentence_transformers.json": `{"truncate_dim": 3}`}, unit[:3]...)

	weights := make([]float32, 2*tinySize)
	weights[5], weights[tinySize] = 1, -2
	dense := func(settings string) files {
		return files{"modules.json": modulesJSON("Dense"),
			"2_Dense/config.json":       `{"in_features": 64, "out_features": 2` + settings + `}`,
			"2_Dense/model.safetensors": tensors{"linear.weight": {[]int{2, tinySize}, weights}, "linear.bias": {[]int{2}, []float32{0.5, 0}}}.file()}
	}
	f(dense(""), float32(math.Tanh(float64(pooled[5]+0.5))), float32(math.Tanh(float64(-2*pooled[0]))))
	f(dense(`, "bias": false, "activation_function": "torch.nn.modules.linear.Identity"`), pooled[5], -2*pooled[0])
}

// TestMPNetAttendsByDistance gives a huge bias to the next token. Then the vector of the first
// token depends only on the second.
func TestMPNetAttendsByDistance(t *testing.T) {
	weights := tinyWeights("attention.attn.q attention.attn.k attention.attn.v attention.attn.o", "attention")
	delete(weights, "embeddings.token_type_embeddings.weight")
	biases := make([]float32, 32*2)
	biases[17*2], biases[17*2+1] = 40, 40
	weights["encoder.relative_attention_bias.weight"] = testTensor{[]int{32, 2}, biases}
	p := openTiny(t, files{"config.json": tinyConfig(`"model_type": "mpnet"`), "model.safetensors": weights.file(),
		"1_Pooling/config.json": `{"pooling_mode_cls_token": true, "pooling_mode_max_tokens": false}`})
	if v := vectorOf(t, p, "a b"); !alike(v, vectorOf(t, p, "a c c")) || alike(v, vectorOf(t, p, "c b")) {
		t.Error("the first token does not attend to the second alone")
	}
}

func TestOpenRefuses(t *testing.T) {
	f := func(want string, changes files) {
		t.Helper()
		if _, err := Open(writeTiny(t, changes)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	tokenizer := func(old, with string) files {
		return files{"tokenizer.json": strings.Replace(tinyModel["tokenizer.json"], old, with, 1)}
	}
	f("config.json: file does not exist", files{"config.json": ""})
	f(`type "model2vec"`, files{"config.json": `{"model_type": "model2vec"}`})
	f("hidden_act is relu", files{"config.json": tinyConfig(`"model_type": "bert", "hidden_act": "relu"`)})
	f("is alibi", files{"config.json": tinyConfig(`"model_type": "bert", "position_embedding_type": "alibi"`)})
	f("auto_map", files{"config.json": tinyConfig(`"model_type": "bert", "auto_map": {"AutoModel": "x"}`)})
	f("adapters", files{"adapter_config.json": "{}"})
	f("cross-encoder", files{"modules.json": "",
		"config.json": tinyConfig(`"model_type": "bert", "architectures": ["BertForSequenceClassification"]`)})
	f("cross-encoder", files{"config_sentence_transformers.json": `{"model_type": "CrossEncoder"}`})
	f("SparseEncoder", files{"config_sentence_transformers.json": `{"model_type": "SparseEncoder"}`})
	f("the setting query_length", files{"sentence_bert_config.json": `{"query_length": 4}`})
	f("LayerNorm", files{"modules.json": modulesJSON("LayerNorm")})
	f("outside", files{"modules.json": strings.Replace(modulesJSON(), "1_Pooling", "../x", 1)})
	f("1_Pooling/config.json", files{"1_Pooling/config.json": ""})
	f("pooling by max", files{"1_Pooling/config.json": `{"pooling_mode": "max"}`})
	f("pooling by [cls mean]", files{"1_Pooling/config.json": `{"pooling_mode": ["cls", "mean"]}`})
	f("pooling_mode_max_tokens", files{"1_Pooling/config.json": `{"pooling_mode_mean_tokens": true, "pooling_mode_max_tokens": true}`})
	f("use_residual", files{"modules.json": modulesJSON("Dense"), "2_Dense/config.json": `{"use_residual": true}`})
	f("in_features is 3", files{"modules.json": modulesJSON("Dense"), "2_Dense/config.json": `{"in_features": 3}`})
	f("pytorch_model.bin", files{"modules.json": modulesJSON("Dense"), "2_Dense/config.json": `{"in_features": 64}`})
	f("truncation_side is left", files{"tokenizer_config.json": `{"truncation_side": "left"}`})
	f("BertJapaneseTokenizer", files{"tokenizer_config.json": `{"tokenizer_class": "BertJapaneseTokenizer"}`})
	f("tokenizer.json or vocab.txt", files{"tokenizer.json": ""})
	f("vocab.txt has no token [UNK]", files{"tokenizer.json": "", "vocab.txt": "[CLS]\n[SEP]\n"})
	f(`type "WordLevel"`, tokenizer("WordPiece", "WordLevel"))
	f(`normalizer "NFC"`, tokenizer("BertNormalizer", "NFC"))
	f(`pre_tokenizer "Whitespace"`, tokenizer("BertPreTokenizer", "Whitespace"))
	f("the tokenizer has 9 tokens, config.json says 8", tokenizer(`"id": 7`, `"id": 8`))
	f("the weights must be in", files{"model.safetensors": ""})
	f("onnx/model.onnx: not an ONNX file", files{"model.safetensors": "", "onnx/model.onnx": "weights"})
}

func TestDownloadedModelWorksOffline(t *testing.T) {
	dir := writeTiny(t, nil)
	server := httptest.NewServer(http.StripPrefix("/me/tiny/resolve/main", http.FileServer(http.Dir(dir))))
	defer server.Close()
	from := hub.Client{Endpoint: server.URL, CacheDir: t.TempDir()}
	for _, from.Offline = range []bool{false, true} {
		p, err := Download(t.Context(), from, "me/tiny")
		if err != nil {
			t.Fatal(err)
		}
		if p.Name() != "me/tiny" || !alike(vectorOf(t, p, "a b"), vectorOf(t, openTiny(t, nil), "a b")) {
			t.Errorf("%q differs from its folder", p.Name())
		}
		server.Close() // the second round has only the cache
	}
}

// TestIntegrationLibrary compares with sentence-transformers, on real models that it saves and
// changes.
func TestIntegrationLibrary(t *testing.T) {
	testutil.Long(t)
	python := filepath.Join(testutil.ModelPeers(t), "bin", "python")
	script := exec.CommandContext(t.Context(), python, "testdata/library.py", t.TempDir())
	var log bytes.Buffer
	script.Stderr = &log
	output, err := script.Output()
	if err != nil || len(output) == 0 {
		t.Fatalf("%v\n%s", err, &log)
	}
	for cases := json.NewDecoder(bytes.NewReader(output)); ; {
		var c libraryCase
		if err := cases.Decode(&c); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			t.Fatal(err)
		}
		t.Run(c.Name, c.check)
	}
}

// libraryCase is a line that testdata/library.py prints.
type libraryCase struct {
	Name, Folder, Download, Refusal string
	Limit                           int
	Texts                           []string
	Passages, Queries               [][]float32
	Cosine                          float64             // the lowest that passes; 0: 0.99
	Tokens                          map[string][]uint32 // of further texts
}

func (c libraryCase) check(t *testing.T) {
	var p Prefixed
	var err error
	if c.Folder != "" {
		p, err = Open(c.Folder)
	} else {
		from := hub.FromEnv()
		from.CacheDir = t.TempDir()
		p, err = Download(t.Context(), from, c.Download)
	}
	if c.Refusal != "" {
		if err == nil || !strings.Contains(err.Error(), c.Refusal) {
			t.Errorf("got %v, want %q", err, c.Refusal)
		}
		return
	}
	if err != nil {
		t.Fatal(err)
	}
	passages, passagesErr := p.Embed(t.Context(), c.Texts)
	queries, queriesErr := p.EmbedQueries(t.Context(), c.Texts[:len(c.Queries)])
	if err := errors.Join(passagesErr, queriesErr); err != nil || p.TokensMax() != c.Limit || p.Dim() != len(c.Passages[0]) {
		t.Fatalf("%d tokens and %d components, want %d and %d: %v", p.TokensMax(), p.Dim(), c.Limit, len(c.Passages[0]), err)
	}
	got, least := slices.Concat(passages, queries), 1.0
	for i, want := range slices.Concat(c.Passages, c.Queries) {
		cosine, ratio := float64(dot(got[i], want))/lengthOf(got[i])/lengthOf(want), lengthOf(got[i])/lengthOf(want)
		least = min(least, cosine)
		if !(cosine >= cmp.Or(c.Cosine, 0.99)) || math.Abs(ratio-1) > 0.03 { // NaN fails too
			t.Errorf("vector %d has a cosine of %.4f with the library's, and %.3f times its length", i, cosine, ratio)
		}
	}
	t.Logf("the lowest cosine is %.4f", least)
	e := p.Embedder.(*Encoder)
	for text, want := range c.Tokens {
		if got, _ := e.read(text); !slices.Equal(append(got, e.tokens.last...), want) {
			t.Fatalf("%+q has the tokens %v, want %v", text, got, want)
		}
	}
}
