package quant

import (
	"encoding/binary"
	"math"
	"slices"
	"unsafe"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/simd"
)

// Blocks compares many stored rows with many others, several times as fast as Distances but less
// exactly. The caller packs up to BlockRows rows into a block, and compares one operand after the
// other with it while it is in the processor's cache. Blocks is safe for concurrent use.
//
// A block has the layout of a panel, followed by a scale for each row and an offset for each row,
// as float32. Its components are the levels of sketches, or the upper seven bits of codes. An
// operand has a signed byte for each component, an int32 and a float32. The score of a row is
//
//	float32(sum(component*byte) + int32) * float32 * scale + offset
//
// Scores only rank the rows for one operand: a lower score means a nearer row.
type Blocks struct {
	scalar   *Scalar
	sketches bool // the rows are sketches
	rowSize  int
	steps    int // always even
}

// BlockRows is the number of rows in a block.
const BlockRows = panelAxes

// The sizes of what follows the components in a block and in an operand.
const (
	blockTail   = 2 * BlockRows * float32Bytes
	operandTail = 4 + float32Bytes
)

// Blocks returns the Blocks for the Scalar's rows, or for their sketches, which must exist then. It
// returns nil for Manhattan, and if this machine has no kernel for blocks.
func (s *Scalar) Blocks(sketches bool) *Blocks {
	switch {
	case s.distance == api.Manhattan || simd.Chosen == simd.Go:
		return nil
	case sketches:
		return &Blocks{s, true, s.sketcher.size, sketchAxes(s.sketcher.size) / stepCodes}
	}
	return &Blocks{s, false, s.rowSize, (s.dim + 2*stepCodes - 1) / (2 * stepCodes) * 2}
}

// BlockSize returns the size of a block in bytes, a multiple of 64.
func (b *Blocks) BlockSize() int { return b.steps*stepBytes + blockTail }

// OperandSize returns the size of an operand in bytes.
func (b *Blocks) OperandSize() int { return b.steps*stepCodes + operandTail }

// Masks of the bits that four components have in a word of a row.
const (
	levelBits = 0x0f0f0f0f
	halfBits  = 0x7f7f7f7f
)

// AppendBlock appends a block with the rows in the given slots, of which there are at most
// BlockRows.
func (b *Blocks) AppendBlock(dst, rows []byte, slots []uint32) []byte {
	dst = slices.Grow(dst, b.BlockSize())[:len(dst)+b.BlockSize()]
	// Each line has a word for each row. The last two have the scales and the offsets.
	lines := unsafe.Slice((*[BlockRows]uint32)(unsafe.Pointer(&dst[len(dst)-b.BlockSize()])), b.steps+2)
	// Load a byte of each cache line first. The processor then waits for many lines at once.
	for _, slot := range slots {
		for at := int(slot) * b.rowSize; at < int(slot+1)*b.rowSize; at += rowAlign {
			lines[0][0] += uint32(rows[at])
		}
	}
	for i, slot := range slots {
		scale, offset := b.terms(rows[int(slot)*b.rowSize:][:b.rowSize])
		lines[b.steps][i], lines[b.steps+1][i] = math.Float32bits(scale), math.Float32bits(offset)
		row := unsafe.Slice((*uint32)(unsafe.Pointer(&rows[int(slot)*b.rowSize])), b.rowSize/stepCodes)
		i %= BlockRows // spares the checks of bounds
		if b.sketches {
			pairs := unsafe.Slice((*[2][BlockRows]uint32)(unsafe.Pointer(&lines[0])), b.steps/2)
			for j, w := range row[:len(pairs)] {
				pairs[j][0][i], pairs[j][1][i] = w&levelBits, w>>4&levelBits
			}
		} else {
			for j, w := range row[:len(lines)-2] {
				lines[j][i] = w >> 1 & halfBits
			}
		}
	}
	return dst
}

// terms returns the scale and the offset of a row. A score is minus the product of the operand's
// row and this one. For Euclid and for sketches, it also has half of this row's squared length.
func (b *Blocks) terms(row []byte) (scale, offset float32) {
	switch {
	case b.sketches:
		tail := row[len(row)-sketchTail:]
		return floatAt(tail, 2), floatAt(tail, 1) / 2
	case b.scalar.distance == api.Euclid:
		return 2, float32(int32(binary.LittleEndian.Uint32(row[len(row)-normBytes:]))) / 2
	}
	return 2, 0
}

// AppendOperand appends the operand for the row in a slot.
func (b *Blocks) AppendOperand(dst, rows []byte, slot uint32) []byte {
	row, first := rows[int(slot)*b.rowSize:][:b.rowSize], len(dst)
	// center is the component that means 0.
	center, factor := float32(codeBias-0.5)/2, float32(-1)
	if b.sketches {
		for i := 0; i < b.steps/2*stepCodes; i += stepCodes {
			w := uint64(binary.LittleEndian.Uint32(row[i:]))
			levels := w&levelBits | w>>4&levelBits<<32
			dst = binary.LittleEndian.AppendUint64(dst, 2*levels+(codeBias-2*levelBias)*0x0101010101010101)
		}
		scale, _ := b.terms(row)
		center, factor = levelBias, -scale/2
	} else {
		dst = append(dst, row[:b.scalar.dim]...)
	}
	for (len(dst)-first)%rowAlign != 0 {
		dst = append(dst, codeBias)
	}
	sum, _ := unbias(dst[first:])
	dst = binary.LittleEndian.AppendUint32(dst[:first+b.steps*stepCodes], uint32(int32(-center*float32(sum))))
	return binary.LittleEndian.AppendUint32(dst, math.Float32bits(factor))
}

// Compare writes the scores of a block's rows for an operand. It returns a bit for each score that
// is at most limit. The scores and bits beyond the block's rows mean nothing.
func (b *Blocks) Compare(scores *[BlockRows]int32, block, operand []byte, limit int32) uint64 {
	return compareBlockAt(simd.Chosen, scores, block[:b.BlockSize()], operand[:b.OperandSize()], limit)
}

// compareBlockPortable implements the kernels in Go. It is the reference for those in assembly.
func compareBlockPortable(scores *[BlockRows]int32, block, operand []byte, limit int32) (near uint64) {
	codes, tail := operand[:len(operand)-operandTail], operand[len(operand)-operandTail:]
	projectPortable(scores, block, codes, int32(binary.LittleEndian.Uint32(tail)))
	terms := block[len(block)-blockTail:]
	for i, sum := range scores {
		// The conversions to float32 prevent fused multiply-adds.
		product := float32(float32(float32(sum)*floatAt(tail, 1)) * floatAt(terms, i))
		if scores[i] = truncate(product + floatAt(terms, BlockRows+i)); scores[i] <= limit {
			near |= 1 << i
		}
	}
	return near
}

// meanRowsMax rows can be added up in lanes of 16 bits.
const meanRowsMax = 256

// AppendMean appends a row for the mean of the rows in the given slots, or of 256 of them if there
// are more. There must be at least one. For Cosine and Dot, it scales the mean to the rows' typical
// length. Otherwise the mean of scattered rows would be short, and so far from every query.
func (s *Scalar) AppendMean(dst, rows []byte, slots []uint32) []byte {
	const evenBytes = 0x00ff00ff00ff00ff
	sums, squares, n := make([][2]uint64, s.rowSize/8), float32(0), min(len(slots), meanRowsMax)
	for i := range n {
		row := rows[int(slots[i*len(slots)/n])*s.rowSize:][:s.rowSize]
		for j := range sums {
			w := binary.LittleEndian.Uint64(row[8*j:])
			sums[j][0] += w & evenBytes
			sums[j][1] += w >> 8 & evenBytes
		}
		squares += float32(squaredLength(row, codeBias))
	}
	total := make([]float32, s.dim)
	for i := range uint(len(total)) {
		total[i] = float32(int(uint16(sums[i/8][i%2]>>(i%8/2*16))) - n*codeBias)
	}
	plain := Scalar{distance: s.distance, dim: s.dim, limit: s.limit, rowSize: s.rowSize, inverse: 1 / float32(n)}
	if length := vek32.Norm(total); !centered(s.distance) && length > 0 {
		plain.inverse = float32(math.Sqrt(float64(squares)/float64(n))) / length
	}
	dst = append(dst, make([]byte, s.rowSize)...)
	plain.EncodeRow(dst[len(dst)-s.rowSize:], total)
	return dst
}
