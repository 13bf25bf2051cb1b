package embedding

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// tinyModern returns the changes that make tinyModel a ModernBERT of three layers. settings go into
// its config.json.
func tinyModern(settings string) files {
	all, random := tensors{}, rand.New(rand.NewPCG(3, 4))
	add := func(name string, mean, spread float32, shape ...int) {
		all["model."+name+".weight"] = randomTensor(random, mean, spread, shape...)
	}
	add("embeddings.tok_embeddings", 0, 1, 8, tinySize)
	for _, name := range []string{"embeddings.norm", "layers.1.attn_norm", "layers.2.attn_norm", "final_norm"} {
		add(name, 1, 0.5, tinySize)
	}
	for _, layer := range []string{"layers.0.", "layers.1.", "layers.2."} {
		add(layer+"attn.Wqkv", 0, 0.25, 3*tinySize, tinySize)
		add(layer+"attn.Wo", 0, 0.3, tinySize, tinySize)
		add(layer+"mlp_norm", 1, 0.5, tinySize)
		add(layer+"mlp.Wi", 0, 0.2, 2*tinySize, tinySize)
		add(layer+"mlp.Wo", 0, 0.3, tinySize, tinySize)
	}
	return files{
		"config.json": `{"model_type": "modernbert", "hidden_size": 64, "intermediate_size": 64, "num_attention_heads": 2,
			"num_hidden_layers": 3, "max_position_embeddings": 300, "vocab_size": 8, "pad_token_id": 0,
			"position_embedding_type": "relative_key_query", "hidden_act": "relu", "layer_norm_eps": 9, ` + settings + `}`,
		"model.safetensors":     all.file(),
		"tokenizer_config.json": `{"tokenizer_class": "PreTrainedTokenizerFast", "pad_token": "<s>", "sep_token": "</s>"}`,
		"tokenizer.json": `{"pre_tokenizer": {"type": "ByteLevel", "add_prefix_space": false, "trim_offsets": true},
			"post_processor": {"type": "BertProcessing", "cls": ["<s>", 0], "sep": ["</s>", 1]}, "added_tokens": [],
			"model": {"type": "BPE", "merges": ["a b"], "vocab": {"<s>": 0, "</s>": 1, "a": 2, "b": 3, "c": 4, "Ġ": 5, "ab": 6, "d": 7}}}`,
	}
}

// TestModern compares with the vectors that sentence-transformers 6.3.0 makes with these models,
// multiplied by 100. The prompt leaves only the last tokens in the mean, which are beyond the first
// block of rows.
func TestModern(t *testing.T) {
	var prompt string
	for i := range 280 {
		prompt += string("abcd "[i*i/7%5])
	}
	f := func(settings string, want ...float32) {
		t.Helper()
		changes := tinyModern(settings)
		changes["1_Pooling/config.json"] = `{"embedding_dimension": 64, "pooling_mode": "mean", "include_prompt": false}`
		p := openTiny(t, changes)
		p.Passage = prompt
		got := vectorOf(t, p, " cab d")
		if cosine := float64(dot(got, want)) / lengthOf(got) / lengthOf(want); !(cosine >= 0.998) { // NaN fails too
			t.Errorf("%s: the cosine is %.4f", settings, cosine)
		}
	}
	f(`"local_attention": 4, "global_rope_theta": 5000, "local_rope_theta": 2`,
		16, 14, -145, 231, 26, -169, 72, -66, -13, 50, 61, 50, -3, -127, 20, -5, 29, 42, 19, 19, 41, -16, -105, 168,
		-64, -45, 5, -23, 17, 97, -43, -6, 17, -55, 78, -215, 18, 55, 55, 164, -15, -21, -45, 6, 60, 48, -46, -43,
		-16, 6, 88, 9, 52, -22, -40, 48, 12, -125, -59, 27, 29, -70, 133, 103)
	f(`"local_attention": 40, "hidden_activation": "silu", "norm_eps": 0.1, "global_attn_every_n_layers": 2,
		"layer_types": ["full_attention", "sliding_attention", "full_attention"],
		"rope_parameters": {"full_attention": {"rope_type": "default", "rope_theta": 900},
			"sliding_attention": {"rope_type": "default", "rope_theta": 30}}`,
		36, 30, -105, 222, 13, -138, 65, -51, 42, 47, -27, 73, 4, -147, -5, 45, 44, 9, -37, 20, 78, 13, -104, 156,
		-65, -104, 58, -60, 56, 79, -29, 5, -26, -96, 54, -347, 23, 72, 65, 75, -24, 32, 40, 21, 82, 66, -57, -79,
		-29, -39, 27, 43, 57, -48, -7, 40, 30, -138, -87, 51, 80, -125, 140, 95)
}

func TestModernEmbedsEachTextAlone(t *testing.T) {
	p, texts := openTiny(t, tinyModern(`"local_attention": 4`)), []string{"a cab", "d c b a", "c"}
	together, err := p.Embed(t.Context(), texts)
	if err != nil {
		t.Fatal(err)
	}
	for i, text := range texts {
		if !slices.Equal(together[i], vectorOf(t, p, text)) {
			t.Errorf("%q has another vector among other texts", text)
		}
	}
	if _, err := p.Embed(t.Context(), []string{"  "}); err == nil || !strings.Contains(err.Error(), "nothing to embed") {
		t.Errorf("a text of spaces: %v", err)
	}
}

func TestOpenRefusesModern(t *testing.T) {
	f := func(want, settings string, more files) {
		t.Helper()
		changes := tinyModern(settings)
		maps.Copy(changes, more)
		if _, err := Open(writeTiny(t, changes)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	for _, key := range []string{"attention_bias", "mlp_bias", "norm_bias", "is_causal"} {
		f(key+" is true", fmt.Sprintf("%q: true", key), nil)
	}
	f("hidden_activation is relu", `"hidden_activation": "relu"`, nil)
	f("sliding_window is 8", `"sliding_window": 8`, nil)
	f("rope_scaling", `"rope_scaling": {"factor": 2}`, nil)
	f("rope_type is yarn", `"rope_parameters": {"full_attention": {"rope_type": "yarn"}}`, nil)
	f("the setting factor", `"rope_parameters": {"sliding_attention": {"factor": 2}}`, nil)
	f("layer_types has full_attention at 1", `"layer_types": ["full_attention", "full_attention"]`, nil)
	f("at least 1", `"global_attn_every_n_layers": 0, "layer_types": ["full_attention"]`, nil)
	f("at least 1", `"local_attention": -1`, nil)
	f(`no tensor "layers.3.attn_norm.weight"`, `"num_hidden_layers": 4`, nil)
	f(`"layers.0.mlp.Wi.weight" has the shape`, `"intermediate_size": 128`, nil)
	const plain = `"mlp_bias": false`
	f("tokenizer_class BertTokenizer", plain, files{"tokenizer_config.json": tinyModel["tokenizer_config.json"]})
	f("do_lower_case", plain, files{"sentence_bert_config.json": `{"do_lower_case": true}`})
	f("must be in model.safetensors:", plain, files{"model.safetensors": "", "model.onnx": "weights"})
}
