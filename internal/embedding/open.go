package embedding

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vectord/vectord/internal/embedding/bert"
	"github.com/vectord/vectord/internal/embedding/unigram"
)

// modulesKnown are the classes of sentence-transformers' modules that Encoder supports.
var modulesKnown = []string{"Transformer", "Pooling", "Normalize"}

// Open loads a sentence encoder from a directory with its usual files:
//
//   - config.json describes the model;
//   - model.safetensors, onnx/model.onnx or model.onnx has its weights;
//   - vocab.txt has a vocabulary of word pieces, or tokenizer.json has one of type Unigram;
//   - modules.json, sentence_bert_config.json, 1_Pooling/config.json and
//     config_sentence_transformers.json have settings of sentence-transformers. They may be missing.
//
// The encoder gets the name of the directory.
func Open(dir string) (Prefixed, error) {
	p, err := openDir(dir)
	if err != nil {
		return Prefixed{}, fmt.Errorf("load the model in %q: %w", dir, err)
	}
	return p, nil
}

func openDir(dir string) (p Prefixed, err error) {
	var config struct {
		bert.Config
		Type       string `json:"model_type"`
		Activation string `json:"hidden_act"`
		Padding    int    `json:"pad_token_id"`
	}
	var limits struct {
		Tokens int `json:"max_seq_length"`
	}
	var modules []struct {
		Type string `json:"type"`
	}
	var settings struct {
		Prompts map[string]string `json:"prompts"`
	}
	err = errors.Join(readJSON(dir, "config.json", &config), optional(readJSON(dir, "modules.json", &modules)),
		optional(readJSON(dir, "sentence_bert_config.json", &limits)),
		optional(readJSON(dir, "config_sentence_transformers.json", &settings)))
	if err != nil {
		return p, err
	}
	for _, m := range modules {
		if class := m.Type[strings.LastIndexByte(m.Type, '.')+1:]; !slices.Contains(modulesKnown, class) {
			return p, fmt.Errorf("modules.json: module %q is not supported, expected one of %q", m.Type, modulesKnown)
		}
	}
	if config.Type != "bert" && config.Type != "xlm-roberta" || config.Activation != "gelu" {
		return p, fmt.Errorf("config.json: a model of type %q with %q, expected \"bert\" or \"xlm-roberta\" with \"gelu\"",
			config.Type, config.Activation)
	}
	if config.Type == "xlm-roberta" {
		config.FirstPosition = config.Padding + 1
	}
	if config.First, err = poolsFirst(dir); err != nil {
		return p, err
	}
	tokens, err := openTokenizer(dir)
	if err != nil {
		return p, err
	}
	model, err := openWeights(dir, config.Config)
	if err != nil {
		return p, err
	}
	absolute, err := filepath.Abs(dir)
	if err != nil {
		return p, err
	}
	e, err := newEncoder(filepath.Base(absolute), config.Config, model, tokens, cmp.Or(limits.Tokens, config.Positions))
	if err != nil {
		return p, err
	}
	// sentence-transformers looks for the prompts under these names too.
	prompts := settings.Prompts
	return Prefixed{Embedder: e, Limit: e, Query: prompts["query"],
		Passage: cmp.Or(prompts["document"], prompts["passage"], prompts["corpus"])}, nil
}

// poolsFirst reports whether the vector of a text is the vector of its first token. Otherwise it is
// the mean of the vectors of all tokens.
func poolsFirst(dir string) (bool, error) {
	const name = "1_Pooling/config.json"
	pooling := map[string]any{}
	if err := optional(readJSON(dir, name, &pooling)); err != nil || len(pooling) == 0 {
		return false, err
	}
	var modes []string
	for key, value := range pooling {
		if mode, isMode := strings.CutPrefix(key, "pooling_mode_"); isMode && value == true {
			modes = append(modes, mode)
		}
	}
	if mode, isText := pooling["pooling_mode"].(string); isText { // in files of newer versions
		modes = append(modes, mode)
	}
	switch {
	case len(modes) == 1 && (modes[0] == "cls_token" || modes[0] == "cls"):
		return true, nil
	case len(modes) == 1 && (modes[0] == "mean_tokens" || modes[0] == "mean"):
		return false, nil
	}
	slices.Sort(modes)
	return false, fmt.Errorf("%s: pooling by %q, expected either cls_token or mean_tokens", name, modes)
}

func openTokenizer(dir string) (tokenizer, error) {
	vocabulary, err := readText(filepath.Join(dir, "vocab.txt"))
	if err == nil {
		settings := struct {
			Lower bool  `json:"do_lower_case"`
			Strip *bool `json:"strip_accents"` // null means the same as Lower
		}{Lower: true}
		if err := optional(readJSON(dir, "tokenizer_config.json", &settings)); err != nil {
			return tokenizer{}, err
		}
		return wordPieces(vocabulary, spelling{cased: !settings.Lower, accents: !*cmp.Or(settings.Strip, &settings.Lower)})
	}
	file, missing := os.ReadFile(filepath.Join(dir, "tokenizer.json"))
	if missing != nil {
		return tokenizer{}, errors.Join(err, missing)
	}
	t, err := unigram.Parse(file)
	if err != nil {
		return tokenizer{}, fmt.Errorf("tokenizer.json, because there is no vocab.txt: %w", err)
	}
	return tokenizer{first: t.First, last: t.Last, rows: t.Rows(), appendRows: t.Append}, nil
}

func openWeights(dir string, c bert.Config) (*bert.Model, error) {
	var missing []error
	var m *bert.Model
	for _, name := range []string{"model.safetensors", "onnx/model.onnx", "model.onnx"} {
		open := bert.Open
		if strings.HasSuffix(name, ".onnx") {
			open = bert.OpenONNX
		}
		err := mapped(filepath.Join(dir, name), func(weights string) (err error) {
			m, err = open(c, weights)
			return err
		})
		if errors.Is(err, fs.ErrNotExist) {
			missing = append(missing, err)
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		return m, nil
	}
	return nil, errors.Join(missing...)
}

func readJSON(dir, name string, into any) error {
	b, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, into); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// optional returns nil if err says that a file is missing, and err otherwise.
func optional(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// readText returns a file as a string, without a second copy in memory.
func readText(name string) (string, error) {
	f, err := os.Open(name)
	if err != nil {
		return "", err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return "", err
	}
	var b strings.Builder
	b.Grow(int(info.Size()) + 1)
	_, err = f.WriteTo(&b)
	return b.String(), err
}
