package bert

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
)

// onnxOf returns the weights of a safetensors file as PyTorch exports them to ONNX: transposed and
// without names if they belong to a linear layer.
func onnxOf(t testing.TB, file string) string {
	t.Helper()
	tensors, err := parse(file)
	if err != nil {
		t.Fatal(err)
	}
	field := func(to []byte, number protowire.Number, value string) []byte {
		return protowire.AppendString(protowire.AppendTag(to, number, protowire.BytesType), value)
	}
	operation := func(operator, output string, inputs ...string) string {
		node := field(field(nil, nodeOperator, operator), nodeOutput, output)
		for _, input := range inputs {
			node = field(node, nodeInput, input)
		}
		return string(node)
	}
	var graph []byte
	for name, weights := range tensors {
		if layer, isWeight := strings.CutSuffix(name, ".weight"); isWeight && len(weights.Shape) == 2 && tensors[layer+".bias"].data != "" {
			name, weights = "onnx::MatMul_"+layer, weights.transposed()
			graph = field(graph, graphNode, operation("MatMul", layer+"/product", "x", name))
			graph = field(graph, graphNode, operation("Add", layer+"/sum", "model."+layer+".bias", layer+"/product"))
		} else {
			name = "model." + name
		}
		initializer := field(nil, tensorName, name)
		for _, size := range weights.Shape {
			initializer = protowire.AppendVarint(protowire.AppendTag(initializer, tensorDim, protowire.VarintType), uint64(size))
		}
		initializer = protowire.AppendVarint(protowire.AppendTag(initializer, tensorType, protowire.VarintType), 1)
		graph = field(graph, graphInitializer, string(field(initializer, tensorRaw, weights.data)))
	}
	return string(field(nil, modelGraph, string(graph)))
}

func TestOpenONNX(t *testing.T) {
	file := weightsOf(t, small)
	exported := onnxOf(t, file)
	texts := []Text{{Tokens: []uint32{1, 2, 3}}, {Tokens: []uint32{49}}}
	var vectors [2][][]float32
	for i, open := range []func() (*Model, error){
		func() (*Model, error) { return Open(small, file) },
		func() (*Model, error) { return OpenONNX(small, exported) },
	} {
		m, err := open()
		if err != nil {
			t.Fatal(err)
		}
		vectors[i] = m.Embed(texts, goOn)
	}
	for i := range texts {
		if !slices.Equal(vectors[0][i], vectors[1][i]) {
			t.Errorf("text %d has another vector than with safetensors", i)
		}
	}
	f := func(file, want string) {
		t.Helper()
		if _, err := OpenONNX(small, file); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	f("", "it has no operations")
	f(exported[:len(exported)/2], "only a part of one")
	f(strings.ReplaceAll(exported, "MatMul", "MatMal"), "neither quantized nor optimized")
	f(strings.ReplaceAll(exported, "LayerNorm.bias", "LayerNorm.bios"), `there is no tensor "embeddings.LayerNorm.bias"`)
	f(strings.ReplaceAll(exported, "token_type", "other_type"), `there is no tensor "embeddings.token_type_embeddings.weight"`)
}

func TestONNXWithWeightsInASecondFile(t *testing.T) {
	const file = "\x3a\x04" + "\x2a\x02" + "\x6a\x00" // a graph, whose initializer has external_data
	if _, err := OpenONNX(small, file); err == nil || !strings.HasPrefix(err.Error(), "the weights are in a second file") {
		t.Errorf("got %v", err)
	}
}

func FuzzOpenONNX(f *testing.F) {
	tiny := Config{Tokens: 2, Positions: 2, Size: 16, Layers: 1, Heads: 1, Inner: 16, Epsilon: 1e-12}
	f.Add([]byte(onnxOf(f, weightsOf(f, tiny))))
	f.Fuzz(func(_ *testing.T, file []byte) {
		_, _ = OpenONNX(tiny, string(file))
	})
}
