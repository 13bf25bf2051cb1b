package embedding

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/vectord/vectord/models/embedding/bert"
	"github.com/vectord/vectord/models/embedding/hub"
)

// Open loads a sentence encoder from a directory with its usual files:
//
//   - config.json describes the model;
//   - model.safetensors, onnx/model.onnx or model.onnx has its weights;
//   - tokenizer.json or vocab.txt has its vocabulary, and tokenizer_config.json says how to use it;
//   - modules.json, the modules' folders, sentence_bert_config.json and
//     config_sentence_transformers.json have settings of sentence-transformers. They may be
//     missing.
//
// Open either obeys a setting that changes vectors, or returns an error that names it. The encoder
// gets the name of the directory.
func Open(dir string) (Prefixed, error) {
	absolute, err := filepath.Abs(dir)
	if err != nil {
		return Prefixed{}, err
	}
	p, err := load(filepath.Base(absolute), folder{root: dir})
	if err != nil {
		return Prefixed{}, fmt.Errorf("load the model in %q: %w", dir, err)
	}
	return p, nil
}

// Download is like Open for a model of Hugging Face with the name owner/model. It downloads the
// model unless the cache has it. The encoder gets that name.
func Download(ctx context.Context, from hub.Client, name string) (p Prefixed, err error) {
	if strings.EqualFold(name, MiniLMModel) {
		return Prefixed{Embedder: MiniLM(), Limit: MiniLM()}, nil
	}
	err = from.Load(ctx, name, func(dir string, need func(string) error) (err error) {
		p, err = load(name, folder{root: dir, need: need})
		return err
	})
	if err != nil {
		return Prefixed{}, fmt.Errorf("load the model %q: %w", name, err)
	}
	return p, nil
}

// load reads the encoder's weights last, so that a model that it refuses is not downloaded.
func load(name string, f folder) (p Prefixed, err error) {
	usage, err := readUsage(f)
	if err != nil {
		return p, err
	}
	if usage.query+usage.passage == "" && e5Name.MatchString(name) {
		usage.query, usage.passage = "query: ", "passage: "
	}
	modules, err := readModules(f)
	if err != nil {
		return p, err
	}
	transformer := f.in(modules.transformer)
	config, err := readConfig(transformer, modules.listed)
	if err != nil {
		return p, err
	}
	pooling, err := readPooling(f.in(modules.pooling), modules.listed)
	if err != nil {
		return p, err
	}
	config.First = pooling.first
	e := &Encoder{name: name, dim: config.Size, skipsPrompt: !pooling.prompt}
	for _, m := range modules.after {
		if err := e.addModule(f.in(m.Path), m.class()); err != nil {
			return p, err
		}
	}
	if usage.dim > 0 {
		e.dim = min(e.dim, usage.dim)
	}
	if e.tokens, e.tokensMax, err = readInput(transformer, config); err != nil {
		return p, err
	}
	if config.Modern != nil {
		rows, _ := e.read(modernSample)
		config.Modern.Sample = append(rows, e.tokens.last...)
	}
	weights, err := readWeights(transformer, config)
	if err != nil {
		return p, err
	}
	e.model = func(context.Context) (*bert.Model, error) { return weights, nil }
	return Prefixed{Embedder: e, Limit: e, Query: usage.query, Passage: usage.passage, marksPrompt: e.skipsPrompt}, nil
}

// e5Name matches the E5 models that need prefixes, but do not name them in their files. Names that
// end in -instruct expect other prompts.
var e5Name = regexp.MustCompile(`(?i)(^|/)(multilingual-)?e5-(small|base|large)(-v2|-unsupervised)?$`)

// usage has the settings of config_sentence_transformers.json.
type usage struct {
	query, passage string // prompts
	dim            int    // components to keep; 0: all
}

func readUsage(f folder) (u usage, err error) {
	var prompts map[string]string
	var kind, defaultPrompt string
	s := f.settings("config_sentence_transformers.json")
	s.take("model_type", &kind)
	if kind == "CrossEncoder" {
		return u, fmt.Errorf("%s: %w", s.file, errCrossEncoder)
	} else if kind != "" && kind != "SentenceTransformer" {
		return u, fmt.Errorf("%s: a model of type %s is not supported, expected SentenceTransformer", s.file, kind)
	}
	s.take("prompts", &prompts)
	s.take("default_prompt_name", &defaultPrompt)
	s.take("truncate_dim", &u.dim)
	s.ignore("__version__", "similarity_fn_name")
	// The library saves empty prompts for query and document if the model has none, so an empty
	// prompt counts as missing.
	u.query, u.passage = prompts["query"], cmp.Or(prompts["document"], prompts["passage"], prompts["corpus"])
	if u.query == "" && u.passage == "" {
		u.query, u.passage = prompts[defaultPrompt], prompts[defaultPrompt]
	}
	return u, s.finish()
}

var errCrossEncoder = errors.New("the model is a cross-encoder (reranker) or a classifier, which makes no useful vectors; " +
	"use a sentence encoder")

// readConfig reads the shape of the encoder. pools says whether modules.json names a pooling.
func readConfig(f folder, pools bool) (bert.Config, error) {
	c := bert.Config{Epsilon: 1e-12}
	if err := f.readJSON("config.json", &c); err != nil {
		return c, err
	}
	var kind string
	var architectures []string
	var code map[string]any
	padding := 1
	s := f.settings("config.json") // most of its other settings concern training
	s.take("model_type", &kind)
	s.take("architectures", &architectures)
	s.take("pad_token_id", &padding)
	s.take("auto_map", &code)
	classifies := slices.ContainsFunc(architectures, func(a string) bool { return strings.HasSuffix(a, "ForSequenceClassification") })
	switch {
	case s.err != nil:
		return c, s.err
	case classifies && !pools:
		return c, fmt.Errorf("%s: %w", s.file, errCrossEncoder)
	case len(code) > 0:
		return c, fmt.Errorf("%s: auto_map names Python code of the model's own, which is not supported", s.file)
	case kind == "xlm-roberta":
		c.FirstPosition = padding + 1
	case kind == "mpnet":
		c.MPNet, c.FirstPosition = true, 2 // whatever pad_token_id says
	case kind != "bert" && kind != "modernbert":
		return c, fmt.Errorf("%s: a model of type %q is not supported, expected bert, modernbert, mpnet or xlm-roberta", s.file, kind)
	}
	if kind != "modernbert" {
		s.require("hidden_act", "gelu")
		s.require("position_embedding_type", "absolute")
	} else if err := readModern(s, &c); err != nil {
		return c, err
	}
	s.require("is_decoder", false)
	s.require("is_causal", false)
	if _, err := f.path("adapter_config.json"); err == nil {
		return c, errors.New("adapter_config.json: adapters are not supported; merge the adapter into the weights")
	} else if optional(err) != nil {
		return c, err
	}
	return c, s.err
}

// readInput returns the tokenizer, and how many tokens of a text the model reads.
func readInput(f folder, c bert.Config) (t tokenizer, tokensMax int, err error) {
	var lower bool
	s := f.settings("sentence_bert_config.json")
	s.take("max_seq_length", &tokensMax)
	s.take("do_lower_case", &lower)
	s.require("transformer_task", "feature-extraction")
	s.require("module_output_name", "token_embeddings")
	s.require("modality_config",
		map[string]any{"text": map[string]any{"method": "forward", "method_output_name": "last_hidden_state"}})
	s.ignore("unpad_inputs")
	if err := s.finish(); err != nil {
		return t, 0, err
	}
	config, err := readTokenizerConfig(f, c.MPNet)
	if err != nil {
		return t, 0, err
	}
	config.lowerFirst = lower
	if t, err = config.open(f); err != nil {
		return t, 0, err
	}
	// Since version 6, the library saves the limit only with the tokenizer. The tokenizer's other
	// limits, max_length and truncation, are left over from earlier calls.
	tokensMax = min(cmp.Or(tokensMax, int(min(config.tokensMax, float64(c.Longest())))), c.Longest())
	if around := len(t.first) + len(t.last); tokensMax <= around {
		return t, 0, fmt.Errorf("texts may have %d tokens, expected at least %d", tokensMax, around+1)
	}
	if t.rows > c.Tokens {
		return t, 0, fmt.Errorf("the tokenizer has %d tokens, config.json says %d", t.rows, c.Tokens)
	}
	return t, tokensMax, nil
}

func readWeights(f folder, c bert.Config) (m *bert.Model, err error) {
	names := []string{"model.safetensors", "onnx/model.onnx", "model.onnx"}
	if c.Modern != nil {
		names = names[:1] // in ONNX, only their biases identify the weights
	}
	for _, name := range names {
		open := bert.Open
		if strings.HasSuffix(name, ".onnx") {
			open = bert.OpenONNX
		}
		err := f.mapped(name, func(weights string) (err error) {
			m, err = open(c, weights)
			return err
		})
		if !errors.Is(err, fs.ErrNotExist) {
			return m, err
		}
	}
	return nil, fmt.Errorf("the weights must be in %s: %w", strings.Join(names, " or "), fs.ErrNotExist)
}
