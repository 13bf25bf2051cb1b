package quant

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
)

// The binary forms of the codecs. All numbers are little-endian; [n] means n values.
//
//	Scalar:  version u8 = 6, distance u8, dim u32, scale f32, quantile f32, tolerance f32,
//	         for Euclid and Manhattan: center f32[dim]
//	         With a Sketcher, the version is 7, and these follow: size of a sketch u32,
//	         step of the axes f32, largest squared residual f32,
//	         rows of the axes and of their center u8[2*size+1][size of a row]
//	Float32: version u8 = 2, distance u8, dim u32
//	Binary:  version u8 = 3, distance u8, dim u32, center f32[dim]
//	Product: version u8 = 5, distance u8, dim u32, compression u8,
//	         smallest value of each component f32[dim], largest value f32[dim],
//	         for each piece: 256 centroids, each with as many f32 as the piece has components
const (
	shapeBytes   = 6 // version, distance and dim
	scalarHeader = shapeBytes + 12

	productHeader = shapeBytes + 1
)

func appendShape(dst []byte, version byte, d api.Distance, dim int) []byte {
	dst = append(dst, version, byte(d))
	return binary.LittleEndian.AppendUint32(dst, uint32(dim))
}

func appendFloats(dst []byte, v []float32) []byte {
	for _, x := range v {
		dst = binary.LittleEndian.AppendUint32(dst, math.Float32bits(x))
	}
	return dst
}

// decodeShape reads and checks the beginning of a form, which must have at least size bytes.
func decodeShape(b []byte, version byte, size int) (api.Distance, int, error) {
	if len(b) < size {
		return 0, 0, fmt.Errorf("decode quantizer: %d bytes are too few", len(b))
	}
	if b[0] != version {
		return 0, 0, fmt.Errorf("decode quantizer: version %d is unknown", b[0])
	}
	d := api.Distance(b[1])
	dim := binary.LittleEndian.Uint32(b[2:])
	if dim > api.MaxDimension {
		return 0, 0, fmt.Errorf("decode quantizer: dimension %d is not from 1 to %d", dim, api.MaxDimension)
	}
	if err := checkShape(d, int(dim)); err != nil {
		return 0, 0, fmt.Errorf("decode quantizer: %w", err)
	}
	return d, int(dim), nil
}

// FormBytesMax is the maximum size of the binary form of any codec.
const FormBytesMax = productHeader + api.MaxDimension*productDimBytes

// productDimBytes is how many bytes the form of a Product has for each dimension.
const productDimBytes = float32Bytes * (2 + productCentroids)

// decodeCenter reads a center of dim components. b must contain nothing else.
func decodeCenter(b []byte, dim int) ([]float32, error) {
	if len(b) != 4*dim {
		return nil, fmt.Errorf("decode quantizer: a center of %d bytes, not %d", len(b), 4*dim)
	}
	center := make([]float32, dim)
	for i := range center {
		center[i] = math.Float32frombits(binary.LittleEndian.Uint32(b[4*i:]))
		if !finite(center[i]) {
			return nil, fmt.Errorf("decode quantizer: component %d of the center is %v", i, center[i])
		}
	}
	return center, nil
}

// AppendBinary appends the binary form of the Scalar to dst.
func (s *Scalar) AppendBinary(dst []byte) []byte {
	version := len(dst)
	dst = appendShape(dst, scalarVersion, s.distance, s.dim)
	dst = appendFloats(appendFloats(dst, []float32{s.scale, s.quantile, s.tolerance}), s.center)
	if s.sketcher != nil {
		dst[version] = scalarVersionSketches
		dst = s.sketcher.appendBinary(dst)
	}
	return dst
}

// DecodeScalar reads a Scalar from the form that AppendBinary has written. b must contain nothing
// else. If the form is not valid, the error says why.
func DecodeScalar(b []byte) (*Scalar, error) {
	version := byte(scalarVersion)
	if len(b) > 0 && b[0] == scalarVersionSketches {
		version = scalarVersionSketches
	}
	d, dim, err := decodeShape(b, version, scalarHeader)
	if err != nil {
		return nil, err
	}
	scale := math.Float32frombits(binary.LittleEndian.Uint32(b[shapeBytes:]))
	if !(scale >= scaleMin && scale <= scaleMax) {
		return nil, fmt.Errorf("decode quantizer: scale %v is not from %v to %v", scale, scaleMin, scaleMax)
	}
	quantile := math.Float32frombits(binary.LittleEndian.Uint32(b[shapeBytes+4:]))
	if !validQuantile(quantile) {
		return nil, fmt.Errorf("decode quantizer: quantile %v is not from %v to 1", quantile, QuantileMin)
	}
	tolerance := math.Float32frombits(binary.LittleEndian.Uint32(b[shapeBytes+8:]))
	if !(tolerance >= 0) {
		return nil, fmt.Errorf("decode quantizer: tolerance %v is below 0", tolerance)
	}
	centerDim := 0
	if centered(d) {
		centerDim = dim
	}
	end := len(b)
	if version == scalarVersionSketches {
		end = min(end, scalarHeader+float32Bytes*centerDim)
	}
	center, err := decodeCenter(b[scalarHeader:end], centerDim)
	if err != nil {
		return nil, err
	}
	if !centered(d) {
		center = nil
	}
	s := newScalar(d, dim, scale, center)
	s.quantile, s.tolerance = quantile, tolerance
	if version == scalarVersionSketches {
		if s.sketcher, err = decodeSketcher(s, b[end:]); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// AppendBinary appends the binary form of the Float32 to dst.
func (f *Float32) AppendBinary(dst []byte) []byte {
	return appendShape(dst, float32Version, f.distance, f.dim)
}

// DecodeFloat32 reads a Float32 from the form that AppendBinary has written. b must contain nothing
// else. If the form is not valid, the error says why.
func DecodeFloat32(b []byte) (*Float32, error) {
	d, dim, err := decodeShape(b, float32Version, shapeBytes)
	if err != nil {
		return nil, err
	}
	if len(b) != shapeBytes {
		return nil, fmt.Errorf("decode quantizer: %d bytes, not %d", len(b), shapeBytes)
	}
	return NewFloat32(d, dim)
}

// AppendBinary appends the binary form of the Binary to dst.
func (b *Binary) AppendBinary(dst []byte) []byte {
	return appendFloats(appendShape(dst, binaryVersion, b.distance, b.dim), b.center)
}

// DecodeBinary reads a Binary from the form that AppendBinary has written. form must contain
// nothing else. If the form is not valid, the error says why.
func DecodeBinary(form []byte) (*Binary, error) {
	d, dim, err := decodeShape(form, binaryVersion, shapeBytes)
	if err != nil {
		return nil, err
	}
	if err := checkBinary(d, dim); err != nil {
		return nil, fmt.Errorf("decode quantizer: %w", err)
	}
	center, err := decodeCenter(form[shapeBytes:], dim)
	if err != nil {
		return nil, err
	}
	return newBinary(d, center), nil
}

// AppendBinary appends the binary form of the Product to dst.
func (p *Product) AppendBinary(dst []byte) []byte {
	dst = slices.Grow(dst, productHeader+p.dim*productDimBytes)
	dst = append(appendShape(dst, productVersion, p.distance, p.dim), byte(p.compression))
	dst = appendFloats(appendFloats(dst, p.low), p.high)
	for piece := range p.pieces() {
		for c := range productCentroids {
			dst = appendFloats(dst, p.centroid(piece, c)[:p.starts[piece+1]-p.starts[piece]])
		}
	}
	return dst
}

// DecodeProduct reads a Product from the form that AppendBinary has written. b must contain nothing
// else. If the form is not valid, the error says why.
func DecodeProduct(b []byte) (*Product, error) {
	d, dim, err := decodeShape(b, productVersion, productHeader)
	if err != nil {
		return nil, err
	}
	compression := int(b[shapeBytes])
	if err := checkProduct(d, dim, compression); err != nil {
		return nil, fmt.Errorf("decode quantizer: %w", err)
	}
	if want := productHeader + dim*productDimBytes; len(b) != want {
		return nil, fmt.Errorf("decode quantizer: %d bytes, not %d", len(b), want)
	}
	p := newProduct(d, dim, compression)
	b = b[productHeader:]
	next := func(dst []float32, most float32) error {
		for i := range dst {
			dst[i] = math.Float32frombits(binary.LittleEndian.Uint32(b[float32Bytes*i:]))
			if !(dst[i] >= -most && dst[i] <= most) {
				return fmt.Errorf("decode quantizer: component %v is not from %v to %v", dst[i], -most, most)
			}
		}
		b = b[float32Bytes*len(dst):]
		return nil
	}
	if err := errors.Join(next(p.low, math.MaxFloat32), next(p.high, math.MaxFloat32)); err != nil {
		return nil, err
	}
	centroids := make([]float32, productCentroids*p.width)
	for piece := range p.pieces() {
		for c := range productCentroids {
			if err := next(centroids[c*p.width:][:p.starts[piece+1]-p.starts[piece]], productMax); err != nil {
				return nil, err
			}
		}
		p.setCentroids(piece, centroids)
		clear(centroids)
	}
	return p, nil
}

// checkShape returns an error if d is not a known distance or dim is out of range.
func checkShape(d api.Distance, dim int) error {
	if !d.Valid() {
		return fmt.Errorf("distance %d is unknown", uint8(d))
	}
	if dim < 1 || dim > api.MaxDimension {
		return fmt.Errorf("dimension %d is not from 1 to %d", dim, api.MaxDimension)
	}
	return nil
}
