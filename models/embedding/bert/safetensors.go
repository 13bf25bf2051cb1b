package bert

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"

	"github.com/x448/float16"
)

// A tensor is a part of a safetensors file. Such a file begins with the size of its header (uint64,
// little-endian). The header in JSON and the data of all tensors follow.
type tensor struct {
	Type  string `json:"dtype"`
	Shape []int  `json:"shape"`
	Range [2]int `json:"data_offsets"`
	data  string
}

// typeBytes has the sizes of the supported types.
var typeBytes = map[string]int{"F32": 4, "F16": 2, "BF16": 2, "I8": 1}

// headerMax is the maximum size of a header. It is also safetensors' own limit.
const headerMax = 100_000_000

const metadata = "__metadata__"

// parse returns the tensors of a file. The data of the tensors shares memory with file. Tensors of
// unsupported types are left out.
func parse(file string) (map[string]tensor, error) {
	if len(file) < 8 {
		return nil, errors.New("not a safetensors file: it has less than 8 bytes")
	}
	size := binary.LittleEndian.Uint64([]byte(file[:8]))
	if size > headerMax || size > uint64(len(file)-8) {
		return nil, fmt.Errorf("not a safetensors file, or only a part of one: a header of %d bytes in a file of %d", size,
			len(file))
	}
	fields := map[string]json.RawMessage{}
	if err := json.Unmarshal([]byte(file[8:8+size]), &fields); err != nil {
		return nil, fmt.Errorf("not a safetensors file: %w", err)
	}
	data, tensors := file[8+size:], map[string]tensor{}
	for name, field := range fields {
		var t tensor
		if name == metadata {
			continue
		}
		if err := json.Unmarshal(field, &t); err != nil {
			return nil, fmt.Errorf("tensor %q: %w", name, err)
		}
		if typeBytes[t.Type] == 0 {
			continue
		}
		size, err := sizeOf(t.Type, t.Shape, len(data))
		if err != nil {
			return nil, fmt.Errorf("tensor %q: %w", name, err)
		}
		if from, to := t.Range[0], t.Range[1]; from < 0 || to > len(data) || to-from != size {
			return nil, fmt.Errorf("tensor %q: bytes %d to %d of %d, expected %d bytes", name, from, to, len(data), size)
		}
		t.data = data[t.Range[0]:t.Range[1]]
		tensors[name] = t
	}
	return tensors, nil
}

// sizeOf returns the size of a tensor in bytes, or an error if the size is larger than the
// parameter most.
func sizeOf(kind string, shape []int, most int) (size int, err error) {
	size = typeBytes[kind]
	for _, n := range shape {
		if n < 0 || n > 0 && size > most/n {
			return 0, fmt.Errorf("the shape %v does not fit into the %d bytes of the file", shape, most)
		}
		size *= n
	}
	return size, nil
}

// floats returns the numbers of a tensor, which must not be int8. If a number is infinite or NaN,
// it returns an error.
func (t *tensor) floats() ([]float32, error) {
	size := typeBytes[t.Type]
	if size < 2 {
		return nil, fmt.Errorf("the type is %s, expected F32, F16 or BF16", t.Type)
	}
	v := make([]float32, len(t.data)/size)
	for i := range v {
		switch b := t.data[i*size:]; t.Type {
		case "F32":
			v[i] = math.Float32frombits(uint32(b[0]) | uint32(b[1])<<8 | uint32(b[2])<<16 | uint32(b[3])<<24)
		case "BF16":
			v[i] = math.Float32frombits(uint32(b[0])<<16 | uint32(b[1])<<24)
		default:
			v[i] = float16.Frombits(uint16(b[0]) | uint16(b[1])<<8).Float32()
		}
		if v[i]-v[i] != 0 {
			return nil, fmt.Errorf("number %d is %g", i, v[i])
		}
	}
	return v, nil
}

// bytesOf returns numbers as the data of a tensor.
func bytesOf(v []float32) string {
	b := make([]byte, 0, 4*len(v))
	for _, x := range v {
		b = binary.LittleEndian.AppendUint32(b, math.Float32bits(x))
	}
	return string(b)
}

// write writes tensors in the order of their names.
func write(w io.Writer, tensors map[string]tensor) error {
	names, at := slices.Sorted(maps.Keys(tensors)), 0
	for _, name := range names {
		t := tensors[name]
		t.Range = [2]int{at, at + len(t.data)}
		tensors[name], at = t, t.Range[1]
	}
	header, err := json.Marshal(tensors)
	if err != nil {
		return err
	}
	for len(header)%8 != 0 {
		header = append(header, ' ')
	}
	_, err = w.Write(append(binary.LittleEndian.AppendUint64(nil, uint64(len(header))), header...))
	for _, name := range names {
		if err == nil {
			_, err = io.WriteString(w, tensors[name].data)
		}
	}
	return err
}
