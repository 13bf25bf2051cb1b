// Package rows writes the part of a kernel that compares rows of codes with a query.
package rows

import (
	. "github.com/mmcloughlin/avo/build"
	"github.com/mmcloughlin/avo/ir"
	. "github.com/mmcloughlin/avo/operand"
	. "github.com/mmcloughlin/avo/reg"
)

// Block is the number of bytes of a row that one step compares. Row sizes are multiples of it.
const Block = 64

// normOffset is the position, relative to a row's end, of the squared length of its codes. Only
// rows for Euclid have it.
const normOffset = -4

// A Distance identifies what a kernel computes.
type Distance struct {
	Name string
	Doc  string
}

// The distances of package quant. Without VNNI, sum(u*c) lacks a constant, see multiplyBytes.
var (
	Dot       = Distance{"dot", "dst[i] = add - sum(u*c)"}
	Euclid    = Distance{"euclid", "dst[i] = add + norm - 2*sum(u*c)"}
	Manhattan = Distance{"manhattan", "dst[i] = sum(|u-c|)"}
	Sketch    = Distance{"sketch", "dst[i] = the estimate of Sketcher.Estimates"}
)

// Adds reports whether the kernels of the distance have a parameter called add.
func (d Distance) Adds() bool { return d == Dot || d == Euclid }

// A Level generates code that computes the sums of rows with one instruction set.
type Level interface {
	// Name returns the suffix of the names of this level's kernels.
	Name() string
	// Begin loads the constants that Compare needs. A kernel calls it once, before its loops.
	Begin()
	// clear zeroes the accumulators of n rows.
	clear(n int)
	// step adds the terms of one block of each row and of the query to the accumulators.
	step(rows []Mem, query Mem)
	// reduce returns a register whose n lowest lanes contain the sums of n rows as int32.
	reduce(n int) VecVirtual
}

// Compare writes the code that compares rows with a query. It returns a register whose lowest lanes
// contain the distances. addresses has the addresses of 1 or 4 rows. add contains the query's
// addend in all lanes, if there is one. label marks the loop and must be unique in the function.
func Compare(d Distance, l Level, addresses []Register, size, query Register, add VecVirtual, label string) VecVirtual {
	offset := GP64()
	blocks := make([]Mem, len(addresses))
	for i, row := range addresses {
		blocks[i] = Mem{Base: row, Index: offset, Scale: 1}
	}
	n := len(addresses)
	operand := Mem{Base: query, Index: offset, Scale: 1}
	if d == Sketch {
		operand.Scale = 2 // the query has a byte for each half of a byte
	}
	l.clear(n)
	XORL(offset.As32(), offset.As32())
	Label(label)
	l.step(blocks, operand)
	ADDQ(Imm(Block), offset)
	CMPQ(offset, size)
	JL(LabelRef(label))
	sums := l.reduce(n)

	switch d {
	case Dot:
		VPSUBD(sums, add, sums)
	case Euclid:
		// offset now equals the size of a row, so each norm is just before its block's address.
		norms := XMM()
		for i, b := range blocks {
			if i == 0 {
				VMOVD(b.Offset(normOffset), norms)
			} else {
				VPINSRD(Imm(uint64(i)), b.Offset(normOffset), norms, norms)
			}
		}
		VPADDD(norms, add, norms)
		VPADDD(sums, sums, sums)
		VPSUBD(sums, norms, sums)
	case Sketch:
		estimate(sums, blocks, operand)
	}
	return sums
}

// estimate turns the sums of sketches into estimates. ends has the addresses of the ends of 1 or 4
// sketches. A sketch ends with two float32, its length and its scale. The query has four terms.
func estimate(sums VecVirtual, ends []Mem, terms Mem) {
	const tail = -8
	pair := func(first int) VecVirtual {
		both := XMM()
		VMOVQ(ends[first%len(ends)].Offset(tail), both)
		VPINSRQ(Imm(1), ends[(first+1)%len(ends)].Offset(tail), both, both)
		return both
	}
	term := func(i int) VecVirtual {
		all := XMM()
		VBROADCASTSS(terms.Offset(4*i), all)
		return all
	}
	const evenLanes, oddLanes = 0b10_00_10_00, 0b11_01_11_01
	front, back, lengths, scales := pair(0), pair(2), XMM(), XMM()
	VSHUFPS(Imm(evenLanes), back, front, lengths)
	VSHUFPS(Imm(oddLanes), back, front, scales)
	VCVTDQ2PS(sums, sums)
	VSUBPS(term(0), sums, sums)
	VMULPS(term(1), sums, sums)
	VMULPS(scales, sums, sums)
	VMULPS(term(2), lengths, lengths)
	VADDPS(term(3), lengths, lengths)
	VADDPS(lengths, sums, sums)
	VCVTTPS2DQ(sums, sums)
}

// width generates the steps that AVX2 and AVX-512 have in common, with the registers of either.
type width struct {
	bytes    int // of a register
	register func() VecVirtual
	load     func(from, to Op)
	and, xor func(a, b, to Op)
	// flips returns a register that has 0x7f where the bytes of c are negative, and else 0x80.
	flips func(c VecVirtual) VecVirtual

	ones, lowHalves, topBits VecVirtual // set by begin
}

// Repeated returns a new register that has the given bits in every lane.
func Repeated(register func() VecVirtual, bits uint32) VecVirtual {
	word, lane, all := GP32(), XMM(), register()
	MOVL(U32(bits), word)
	VMOVD(word, lane)
	VPBROADCASTD(lane, all)
	return all
}

// begin loads the constants for a distance.
func (w *width) begin(d Distance) {
	switch d {
	case Sketch:
		w.ones, w.lowHalves = Repeated(w.register, 0x00010001), Repeated(w.register, 0x0f0f0f0f)
	case Dot, Euclid:
		w.ones, w.topBits = Repeated(w.register, 0x00010001), Repeated(w.register, 0x80808080)
	}
}

// multiplyBytes multiplies the codes of each row by the codes of the query, and adds the products
// to acc. The sum lacks a constant of the query, which package quant calls its flip offset.
//
// VPMADDUBSW would saturate with the bytes u of a row and the signed bytes c of the query. It does
// not with |c| and a signed byte. So the code flips the bits of u that make it u-128 where c >= 0,
// and 127-u where c < 0. This takes four instructions for each row, and widening takes six.
func (w *width) multiplyBytes(acc []VecVirtual, rows []Mem, query Mem) {
	for at := 0; at < Block; at += w.bytes {
		c := w.register()
		w.load(query.Offset(at), c)
		flips := w.flips(c)
		VPABSB(c, c)
		for i, row := range rows {
			x := w.register()
			w.xor(row.Offset(at), flips, x)
			VPMADDUBSW(x, c, x)
			VPMADDWD(w.ones, x, x)
			VPADDD(x, acc[i], acc[i])
		}
	}
}

// multiplyHalves multiplies the low halves of a block's bytes by the first block of the query, and
// the high halves by the second. It adds the products to acc. The products are too small for
// VPMADDUBSW to saturate.
func (w *width) multiplyHalves(acc []VecVirtual, rows []Mem, query Mem) {
	for at := 0; at < Block; at += w.bytes {
		for i, row := range rows {
			low, high := w.register(), w.register()
			w.load(row.Offset(at), low)
			VPSRLW(Imm(4), low, high)
			w.and(w.lowHalves, low, low)
			w.and(w.lowHalves, high, high)
			VPMADDUBSW(query.Offset(at), low, low)
			VPMADDUBSW(query.Offset(at+Block), high, high)
			VPADDW(high, low, low)
			VPMADDWD(w.ones, low, low)
			VPADDD(low, acc[i], acc[i])
		}
	}
}

// avx512 is the Level for AVX-512 F, BW and VL.
type avx512 struct {
	distance Distance
	acc      [4]VecVirtual
	lowBits  VecVirtual // set by Begin
	width
}

// NewAVX512 returns the Level for AVX-512 F, BW and VL.
func NewAVX512(d Distance) Level {
	l := &avx512{distance: d}
	l.width = width{bytes: 64, register: ZMM, load: func(from, to Op) { VMOVDQU8(from, to) },
		and: func(a, b, to Op) { VPANDD(a, b, to) }, xor: func(a, b, to Op) { VPXORD(a, b, to) },
		flips: func(c VecVirtual) VecVirtual {
			negative, flips := K(), ZMM()
			VPMOVB2M(c, negative)
			VPBLENDMB(l.lowBits, l.topBits, negative, flips)
			return flips
		}}
	return l
}

func (*avx512) Name() string { return "AVX512" }

func (l *avx512) Begin() {
	l.begin(l.distance)
	if l.distance.Adds() {
		l.lowBits = Repeated(l.register, 0x7f7f7f7f)
	}
}

func (l *avx512) clear(n int) {
	for i := range n {
		l.acc[i] = ZMM()
		VPXORD(l.acc[i], l.acc[i], l.acc[i])
	}
}

func (l *avx512) step(rows []Mem, query Mem) {
	if l.distance == Sketch {
		l.multiplyHalves(l.acc[:], rows, query)
		return
	}
	if l.distance == Manhattan {
		c := ZMM()
		VMOVDQU8(query, c)
		for i, row := range rows {
			sad := ZMM()
			VPSADBW(row, c, sad)
			VPADDD(sad, l.acc[i], l.acc[i]) // a sum of eight differences needs 11 of the 64 bits
		}
		return
	}
	l.multiplyBytes(l.acc[:], rows, query)
}

func (l *avx512) reduce(n int) VecVirtual {
	all := l.acc[0]
	if n == 4 {
		// Afterwards, each group of four lanes has a part of the sum of every row.
		add := func(low, high func(...Op), a, b VecVirtual) VecVirtual {
			sum, other := ZMM(), ZMM()
			low(b, a, sum)
			high(b, a, other)
			VPADDD(other, sum, sum)
			return sum
		}
		all = add(VPUNPCKLQDQ, VPUNPCKHQDQ, add(VPUNPCKLDQ, VPUNPCKHDQ, l.acc[0], l.acc[1]),
			add(VPUNPCKLDQ, VPUNPCKHDQ, l.acc[2], l.acc[3]))
	}
	half := YMM()
	VEXTRACTI64X4(Imm(1), all, half)
	VPADDD(all.AsY(), half, half)
	if n == 1 {
		return ReduceYMM([]VecVirtual{half})
	}
	return addHalves(half)
}

// vnni is the Level for AVX-512 F, BW, VL and VNNI.
type vnni struct{ avx512 }

// NewVNNI returns the Level for AVX-512 F, BW, VL and VNNI. It only supports Dot and Euclid.
func NewVNNI(d Distance) Level { return &vnni{avx512{distance: d}} }

func (*vnni) Name() string { return "VNNI" }

func (*vnni) Begin() {}

func (l *vnni) step(rows []Mem, query Mem) {
	c := ZMM()
	VMOVDQU8(query, c)
	for i, row := range rows {
		u := ZMM()
		VMOVDQU8(row, u)
		VPDPBUSD(c, u, l.acc[i])
	}
}

// VPDPBUSD adds the products of four signed and four unsigned bytes to every int32 of acc. It does
// not saturate, unlike VPDPBUSDS. avo has no function for this instruction.
func VPDPBUSD(signed, unsigned, acc VecVirtual) {
	Instruction(&ir.Instruction{
		Opcode:   "VPDPBUSD",
		Operands: []Op{signed, unsigned, acc},
		Inputs:   []Op{signed, unsigned, acc},
		Outputs:  []Op{acc},
		ISA:      []string{"AVX512_VNNI"},
	})
}

// avx2 is the Level for AVX2.
type avx2 struct {
	distance Distance
	acc      [4]VecVirtual
	width
}

// NewAVX2 returns the Level for AVX2.
func NewAVX2(d Distance) Level {
	l := &avx2{distance: d}
	l.width = width{bytes: 32, register: YMM, load: VMOVDQU, and: VPAND, xor: VPXOR,
		flips: func(c VecVirtual) VecVirtual {
			flips := YMM()
			VPXOR(flips, flips, flips)
			VPCMPGTB(c, flips, flips)
			VPXOR(l.topBits, flips, flips)
			return flips
		}}
	return l
}

func (*avx2) Name() string { return "AVX2" }

func (l *avx2) Begin() { l.begin(l.distance) }

func (l *avx2) clear(n int) {
	for i := range n {
		l.acc[i] = YMM()
		VPXOR(l.acc[i], l.acc[i], l.acc[i])
	}
}

func (l *avx2) step(rows []Mem, query Mem) {
	if l.distance == Sketch {
		l.multiplyHalves(l.acc[:], rows, query)
		return
	}
	if l.distance == Manhattan {
		for at := 0; at < Block; at += 32 {
			c := YMM()
			VMOVDQU(query.Offset(at), c)
			for i, row := range rows {
				sad := YMM()
				VPSADBW(row.Offset(at), c, sad)
				VPADDD(sad, l.acc[i], l.acc[i])
			}
		}
		return
	}
	l.multiplyBytes(l.acc[:], rows, query)
}

func (l *avx2) reduce(n int) VecVirtual { return ReduceYMM(l.acc[:n]) }

// ReduceYMM adds up the eight lanes of each register in acc and returns the sums in one XMM
// register. acc must contain 1 or 4 registers, which ReduceYMM overwrites.
func ReduceYMM(acc []VecVirtual) VecVirtual {
	if len(acc) == 4 {
		VPHADDD(acc[1], acc[0], acc[0])
		VPHADDD(acc[3], acc[2], acc[2])
		VPHADDD(acc[2], acc[0], acc[0])
	} else {
		VPHADDD(acc[0], acc[0], acc[0])
		VPHADDD(acc[0], acc[0], acc[0])
	}
	return addHalves(acc[0])
}

// addHalves adds the upper four lanes of a YMM register to the lower four.
func addHalves(y VecVirtual) VecVirtual {
	high := XMM()
	VEXTRACTI128(Imm(1), y, high)
	VPADDD(y.AsX(), high, high)
	return high
}
