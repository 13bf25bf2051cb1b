package bert

import (
	"errors"
	"fmt"
	"strings"
	"unsafe"

	"google.golang.org/protobuf/encoding/protowire"
)

// OpenONNX returns the encoder whose weights are in file, a model that PyTorch exported to ONNX. It
// reads only the weights from the file. The architecture of the model comes from c.
func OpenONNX(c Config, file string) (*Model, error) {
	tensors, err := parseONNX(unsafe.Slice(unsafe.StringData(file), len(file)))
	if errors.Is(err, errExternalWeights) {
		return nil, err
	}
	if err != nil {
		return nil, fmt.Errorf("not an ONNX file, or only a part of one: %w", err)
	}
	m, err := newReader(tensors).model(c)
	if err != nil {
		return nil, fmt.Errorf("%w (supported are models as PyTorch exports them, neither quantized nor optimized)", err)
	}
	return m, nil
}

var errExternalWeights = errors.New("the weights are in a second file (ONNX's external data), which is not supported; " +
	"save the model again with sentence-transformers, which writes model.safetensors")

// Numbers of fields in onnx.proto.
const (
	modelGraph       = 7
	graphNode        = 1
	graphInitializer = 5
	nodeInput        = 1
	nodeOutput       = 2
	nodeOperator     = 4
	tensorDim        = 1
	tensorType       = 2
	tensorFloats     = 4
	tensorName       = 8
	tensorRaw        = 9
	tensorExternal   = 13
)

// onnxTypes maps the number types of ONNX to their names in safetensors.
var onnxTypes = map[uint64]string{1: "F32", 10: "F16", 16: "BF16"}

// node is an operation of an ONNX model.
type node struct {
	operator        string
	inputs, outputs []string
}

// parseONNX returns the tensors of an ONNX model by their names in PyTorch. The data of a tensor
// shares memory with file, unless the tensor must be transposed. Tensors of unsupported types are
// left out.
//
// The export transposes the weights of linear layers and names them "onnx::MatMul_812". Only the
// biases keep their names. So parseONNX names the weights of a layer after the bias that the model
// adds to their product.
func parseONNX(file []byte) (map[string]tensor, error) {
	tensors := map[string]tensor{}
	var nodes []node
	err := eachField(file, func(number protowire.Number, graph []byte, _ uint64) error {
		if number != modelGraph {
			return nil
		}
		return eachField(graph, func(number protowire.Number, part []byte, _ uint64) error {
			switch number {
			case graphNode:
				n, err := parseNode(part)
				nodes = append(nodes, n)
				return err
			case graphInitializer:
				name, t, err := parseInitializer(part)
				if err == nil && t.Type != "" {
					tensors[name] = t
				}
				return err
			}
			return nil
		})
	})
	if err != nil {
		return nil, err
	}
	if len(nodes) == 0 {
		return nil, errors.New("it has no operations")
	}
	products := map[string]string{} // from the output of a product to the name of its weights
	for _, n := range nodes {
		if n.operator == "MatMul" && len(n.inputs) == 2 && len(n.outputs) == 1 {
			products[n.outputs[0]] = n.inputs[1]
		}
	}
	for _, n := range nodes {
		if n.operator != "Add" || len(n.inputs) != 2 {
			continue
		}
		for i, input := range n.inputs {
			layer, isBias := strings.CutSuffix(input, ".bias")
			weights, found := tensors[products[n.inputs[1-i]]]
			if isBias && found && len(weights.Shape) == 2 {
				tensors[layer+".weight"] = weights.transposed()
			}
		}
	}
	return tensors, nil
}

// eachField calls fn for each field of a protobuf message. fn gets the content of a field of type
// bytes, or the value of an integer field.
func eachField(message []byte, fn func(number protowire.Number, bytes []byte, value uint64) error) error {
	for len(message) > 0 {
		number, kind, n := protowire.ConsumeTag(message)
		if n < 0 {
			return protowire.ParseError(n)
		}
		message = message[n:]
		var bytes []byte
		var value uint64
		switch kind {
		case protowire.BytesType:
			bytes, n = protowire.ConsumeBytes(message)
		case protowire.VarintType:
			value, n = protowire.ConsumeVarint(message)
		default:
			n = protowire.ConsumeFieldValue(number, kind, message)
		}
		if n < 0 {
			return protowire.ParseError(n)
		}
		if err := fn(number, bytes, value); err != nil {
			return err
		}
		message = message[n:]
	}
	return nil
}

func parseNode(message []byte) (n node, err error) {
	err = eachField(message, func(number protowire.Number, bytes []byte, _ uint64) error {
		switch number {
		case nodeInput:
			n.inputs = append(n.inputs, string(bytes))
		case nodeOutput:
			n.outputs = append(n.outputs, string(bytes))
		case nodeOperator:
			n.operator = string(bytes)
		}
		return nil
	})
	return n, err
}

// parseInitializer returns a tensor of an ONNX model. t.Type is "" if the type is not supported.
func parseInitializer(message []byte) (name string, t tensor, err error) {
	var kind uint64
	err = eachField(message, func(number protowire.Number, bytes []byte, value uint64) error {
		switch number {
		case tensorDim:
			if bytes == nil {
				t.Shape = append(t.Shape, int(value))
			}
			for len(bytes) > 0 { // packed
				value, n := protowire.ConsumeVarint(bytes)
				if n < 0 {
					return protowire.ParseError(n)
				}
				t.Shape, bytes = append(t.Shape, int(value)), bytes[n:]
			}
		case tensorType:
			kind = value
		case tensorName:
			name = string(bytes)
		case tensorFloats, tensorRaw: // both are little-endian
			t.data = unsafe.String(unsafe.SliceData(bytes), len(bytes))
		case tensorExternal:
			return errExternalWeights
		}
		return nil
	})
	if t.Type = onnxTypes[kind]; err != nil || t.Type == "" {
		return name, t, err
	}
	size, err := sizeOf(t.Type, t.Shape, len(t.data))
	if err == nil && size != len(t.data) {
		err = fmt.Errorf("%d bytes, expected %d", len(t.data), size)
	}
	if err != nil {
		err = fmt.Errorf("tensor %q: %w", name, err)
	}
	return name, t, err
}

// transposed returns a matrix with its rows as columns.
func (t *tensor) transposed() tensor {
	rows, columns, size := t.Shape[0], t.Shape[1], typeBytes[t.Type]
	var b strings.Builder
	b.Grow(len(t.data))
	for column := range columns {
		for row := range rows {
			b.WriteString(t.data[(row*columns+column)*size:][:size])
		}
	}
	return tensor{Type: t.Type, Shape: []int{columns, rows}, data: b.String()}
}
