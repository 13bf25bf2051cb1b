package embedding

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/models/embedding/bert"
)

// modules are the stages of a model of sentence-transformers. A Transformer computes a vector for
// each token, a Pooling combines them, and further modules change the result.
type modules struct {
	listed               bool   // whether the model has a modules.json
	transformer, pooling string // paths
	after                []module
}

// module is an entry of modules.json.
type module struct {
	Type string `json:"type"`
	Path string `json:"path"`
}

// class returns the name of a class of the library without its package, which differs between
// versions. Classes of other libraries keep their whole name.
func (m module) class() string {
	if !strings.HasPrefix(m.Type, "sentence_transformers.") {
		return m.Type
	}
	return m.Type[strings.LastIndexByte(m.Type, '.')+1:]
}

func readModules(f folder) (modules, error) {
	var list []module
	if err := f.readJSON("modules.json", &list); err != nil {
		return modules{pooling: "1_Pooling"}, optional(err)
	}
	var classes []string
	for _, m := range list {
		if m.Path != "" && !filepath.IsLocal(m.Path) {
			return modules{}, fmt.Errorf("modules.json: the path %q is outside the model's folder", m.Path)
		}
		classes = append(classes, m.class())
	}
	if len(list) < 2 || classes[0] != "Transformer" || classes[1] != "Pooling" ||
		slices.ContainsFunc(classes[2:], func(c string) bool { return c != "Dense" && c != "Normalize" }) {
		return modules{}, fmt.Errorf("modules.json: the modules %q are not supported, "+
			"expected Transformer, Pooling, and then any of Dense and Normalize", classes)
	}
	return modules{listed: true, transformer: list[0].Path, pooling: list[1].Path, after: list[2:]}, nil
}

// pooling says how the vectors of a text's tokens are combined.
type pooling struct {
	first  bool // take the first vector instead of the mean
	prompt bool // include the tokens of the prompt
}

// readPooling reads the settings of a Pooling. They may be missing unless modules.json lists it.
func readPooling(f folder, listed bool) (pooling, error) {
	p := pooling{prompt: true}
	if _, err := f.path("config.json"); err != nil && listed {
		return p, err
	}
	s := f.settings("config.json")
	s.take("include_prompt", &p.prompt)
	s.ignore("embedding_dimension", "word_embedding_dimension")
	// Older versions have a flag for each mode. Newer ones have a word, or a list of words.
	var first, mean bool
	var mode any
	s.take("pooling_mode_cls_token", &first)
	s.take("pooling_mode_mean_tokens", &mean)
	s.take("pooling_mode", &mode)
	if list, isList := mode.([]any); isList && len(list) == 1 {
		mode = list[0]
	}
	if mode == nil && first && mean {
		mode = "cls and mean"
	}
	if mode != nil && mode != "cls" && mode != "mean" {
		return p, fmt.Errorf("%s: pooling by %v is not supported, expected either cls or mean", s.file, mode)
	}
	p.first = mode == "cls" || mode == nil && first
	return p, s.finish()
}

// addModule adds a Dense or a Normalize after the encoder's other modules.
func (e *Encoder) addModule(f folder, class string) error {
	s := f.settings("config.json")
	s.require("module_input_name", "sentence_embedding")
	s.require("module_output_name", "sentence_embedding")
	if class == "Normalize" {
		e.modules = append(e.modules, normalize)
		return s.finish()
	}
	if _, err := f.path("config.json"); err != nil {
		return err
	}
	inputs, outputs, hasBias, name := 0, 0, true, "torch.nn.Tanh"
	s.take("in_features", &inputs)
	s.take("out_features", &outputs)
	s.take("bias", &hasBias)
	s.take("activation_function", &name)
	if err := s.finish(); err != nil {
		return err
	}
	activate := activations[name[strings.LastIndexByte(name, '.')+1:]]
	if activate == nil || !strings.HasPrefix(name, "torch.") {
		return fmt.Errorf("%s: the activation %s is not supported, expected torch's Tanh, Identity, ReLU or GELU", s.file, name)
	}
	if inputs != e.dim {
		return fmt.Errorf("%s: in_features is %d, but the module before it makes %d components", s.file, inputs, e.dim)
	}
	var dense *bert.Dense
	err := f.mapped("model.safetensors", func(file string) (err error) {
		dense, err = bert.OpenDense(file, inputs, outputs, hasBias)
		return err
	})
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w; if the weights are in pytorch_model.bin, save the model again with sentence-transformers", err)
	}
	e.dim = outputs
	e.modules = append(e.modules, func(v []float32) []float32 {
		v = dense.Apply(v)
		for i, x := range v {
			v[i] = float32(activate(float64(x)))
		}
		return v
	})
	return err
}

// activations are the functions that a Dense can apply to its outputs, by their classes in PyTorch.
var activations = map[string]func(float64) float64{
	"Tanh":     math.Tanh,
	"Identity": func(x float64) float64 { return x },
	"ReLU":     func(x float64) float64 { return max(x, 0) },
	"GELU":     func(x float64) float64 { return x * (1 + math.Erf(x/math.Sqrt2)) / 2 },
}

// normalize scales v to the length 1, in place.
func normalize(v []float32) []float32 {
	if length := math.Sqrt(float64(vek32.Dot(v, v))); length > 0 {
		vek32.DivNumber_Inplace(v, float32(length))
	}
	return v
}
