// Command bert writes the assembly kernels of package bert. To run it, use "go generate" in
// models/embedding/bert, whose kernel.go has the same functions in Go.
package main

import (
	"math"
	"strings"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	. "github.com/mmcloughlin/avo/reg"

	asmrows "github.com/vectord/vectord/index/asm/rows"
)

func main() {
	ones = GLOBL("ones", RODATA|NOPTR)
	for i := range 16 {
		DATA(2*i, U16(1))
	}
	product("VNNI", vnniRound)
	product("AVX512", avx512Round)
	narrowProduct()
	quantize()
	rotate()
	gelu()
	softmax()
	normalize()
	multiply()
	Generate()
}

// The layout of weights, as in bert.matrix.
const (
	panel = 64 // columns of a panel
	step  = 4  // inputs of a column that are next to each other
	block = 16 // inputs that one round of the loop multiplies
	rows  = 4  // rows that one round of the loop multiplies
	float = 4  // bytes of a float32
	wide  = 64 // bytes of an AVX-512 register
)

// ones is a constant with 16 int16, each of which is 1.
var ones Mem

// A round writes the code that multiplies one block of inputs of four rows with their weights, and
// adds the products to sums.
type round func(sums [][]VecVirtual, x [rows]Mem, weights Mem)

const signature = "func(dst *float32, stride int, x *byte, inputs int, ranges *float32, weights *int8, columns *float32, groups int)"

// product writes the kernel that multiplies rows of quantized numbers with one panel of weights.
func product(level string, newRound func(frame) round) {
	TEXT("product"+level, NOSPLIT, signature)
	Pragma("noescape")
	Doc("product" + level + " does the same as panel.multiplyGo, for panels of 64 columns and groups of 4 rows.")
	f := parameters()
	groups := Load(Param("groups"), GP64())
	round := newRound(f)
	Label("group")
	sums := registers(ZMM, rows, panel*step/wide)
	for _, row := range sums {
		for _, sum := range row {
			VPXORD(sum, sum, sum)
		}
	}
	f.multiply(sums, round)
	f.store(sums, wide)
	f.next(rows)
	DECQ(groups)
	JNZ(LabelRef("group"))
	VZEROUPPER()
	RET()
}

// frame has the registers of a product's parameters.
type frame struct{ dst, stride, x, inputs, ranges, weights, columns Register }

func parameters() frame {
	return frame{Load(Param("dst"), GP64()), Load(Param("stride"), GP64()), Load(Param("x"), GP64()), Load(Param("inputs"), GP64()),
		Load(Param("ranges"), GP64()), Load(Param("weights"), GP64()), Load(Param("columns"), GP64())}
}

// registers returns a register for each of some columns of each row.
func registers(register func() VecVirtual, rows, columns int) [][]VecVirtual {
	all := make([][]VecVirtual, rows)
	for row := range all {
		for range columns {
			all[row] = append(all[row], register())
		}
	}
	return all
}

// multiply adds the products of four rows and all weights of a panel to sums.
func (f frame) multiply(sums [][]VecVirtual, r round) {
	weights, x, third, left := GP64(), GP64(), GP64(), GP64()
	MOVQ(f.weights, weights)
	MOVQ(f.x, x)
	LEAQ(Mem{Base: f.inputs, Index: f.inputs, Scale: 2}, third)
	ADDQ(x, third)
	MOVQ(f.inputs, left)
	Label("inputs")
	r(sums, [rows]Mem{{Base: x}, {Base: x, Index: f.inputs, Scale: 1}, {Base: x, Index: f.inputs, Scale: 2}, {Base: third}},
		Mem{Base: weights})
	ADDQ(Imm(block), x)
	ADDQ(Imm(block), third)
	ADDQ(I32(block*panel), weights)
	SUBQ(Imm(block), left)
	JNZ(LabelRef("inputs"))
}

// vnniRound loads each weight once for all rows, because loads limit the speed of VPDPBUSD.
//
// The weights of a large model come from main memory, and only the first group of rows would wait
// for them. So all groups together prefetch the next panel, a quarter of it each.
func vnniRound(f frame) round {
	const ahead = 1024 // bytes of weights
	next, end := GP64(), GP64()
	IMUL3Q(Imm(panel), f.inputs, end)
	LEAQ(Mem{Base: f.weights, Index: end, Scale: 1}, next)
	ADDQ(next, end)
	return func(sums [][]VecVirtual, x [rows]Mem, weights Mem) {
		for i := range block / step {
			loaded := registers(ZMM, 1, len(sums[0]))[0]
			for column, w := range loaded {
				from := weights.Offset(i*panel*step + column*wide)
				VMOVDQU32(from, w)
				PREFETCHT0(from.Offset(ahead))
			}
			for row, from := range x {
				inputs := ZMM()
				VPBROADCASTD(from.Offset(i*step), inputs)
				for column, total := range sums[row] {
					asmrows.VPDPBUSD(loaded[column], inputs, total)
				}
			}
			PREFETCHT1(Mem{Base: next, Disp: i * wide})
		}
		ADDQ(I32(block/step*wide), next)
		CMPQ(next, end)
		CMOVQHI(end, next)
	}
}

// avx512Round adds up the products in int16 before it widens them.
func avx512Round(frame) round {
	ones, bits := ZMM(), GP32()
	MOVL(U32(0x00010001), bits)
	VMOVD(bits, ones.AsX())
	VPBROADCASTD(ones.AsX(), ones)
	return func(sums [][]VecVirtual, x [rows]Mem, weights Mem) {
		for row, from := range x {
			inputs := make([]VecVirtual, block/step)
			for i := range inputs {
				inputs[i] = ZMM()
				VPBROADCASTD(from.Offset(i*step), inputs[i])
			}
			for column, total := range sums[row] {
				weight := func(i int) Mem { return weights.Offset(i*panel*step + column*wide) }
				sum := ZMM()
				VPMADDUBSW(weight(0), inputs[0], sum)
				for i := 1; i < len(inputs); i++ {
					more := ZMM()
					VPMADDUBSW(weight(i), inputs[i], more)
					VPADDW(more, sum, sum)
				}
				VPMADDWD(ones, sum, sum)
				VPADDD(sum, total, total)
			}
		}
	}
}

// narrowProduct writes the AVX2 kernel. It multiplies three rows at the same time, and then the
// remaining rows one by one.
//
// AVX2 has only 16 registers: 6 for the sums, 6 for the sums of one round, 2 for weights, and 2 for
// products. With panels of 16 columns, the weights of a panel stay in the processor's first cache
// while the kernel goes through all rows.
func narrowProduct() {
	TEXT("productAVX2", NOSPLIT, strings.Replace(signature, "groups", "rows", 1))
	Pragma("noescape")
	Doc("productAVX2 does the same as panel.multiplyGo, for panels of 16 columns and any number of rows.")
	f := parameters()
	left := Load(Param("rows"), GP64())
	SUBQ(Imm(3), left)
	JL(LabelRef("rest"))
	Label("group")
	f.narrowRows("inputs3", 3)
	SUBQ(Imm(3), left)
	JGE(LabelRef("group"))
	Label("rest")
	ADDQ(Imm(3), left)
	JZ(LabelRef("done"))
	Label("row")
	f.narrowRows("inputs1", 1)
	DECQ(left)
	JNZ(LabelRef("row"))
	Label("done")
	VZEROUPPER()
	RET()
}

// narrowRows multiplies some rows by the weights of a panel of 16 columns, writes the results, and
// goes to the next rows.
func (f frame) narrowRows(loop string, rows int) {
	const columns, bytes = 2, 32 // columns counts registers
	const ahead = 1024           // bytes of weights
	sums := registers(YMM, rows, columns)
	for _, row := range sums {
		for _, sum := range row {
			VPXOR(sum, sum, sum)
		}
	}
	weights, x, left := GP64(), GP64(), GP64()
	MOVQ(f.weights, weights)
	MOVQ(f.x, x)
	MOVQ(f.inputs, left)
	Label(loop)
	round := registers(YMM, rows, columns)
	for i := range block / step {
		// The first rows need the weights before the processor has learned the pattern.
		PREFETCHT0(Mem{Base: weights, Disp: i*columns*bytes + ahead})
		first, second := YMM(), YMM()
		VMOVDQU(Mem{Base: weights, Disp: i * columns * bytes}, first)
		VMOVDQU(Mem{Base: weights, Disp: i*columns*bytes + bytes}, second)
		for row, from := range []Mem{{Base: x}, {Base: x, Index: f.inputs, Scale: 1}, {Base: x, Index: f.inputs, Scale: 2}}[:rows] {
			input := YMM()
			VPBROADCASTD(from.Offset(i*step), input)
			if i == 0 {
				VPMADDUBSW(first, input, round[row][0])
				VPMADDUBSW(second, input, round[row][1])
				continue
			}
			product := YMM()
			VPMADDUBSW(first, input, product)
			VPADDW(product, round[row][0], round[row][0])
			VPMADDUBSW(second, input, input)
			VPADDW(input, round[row][1], round[row][1])
		}
	}
	for row := range sums {
		for column, sum := range sums[row] {
			VPMADDWD(ones, round[row][column], round[row][column])
			VPADDD(round[row][column], sum, sum)
		}
	}
	ADDQ(Imm(block), x)
	ADDQ(I32(block*columns*bytes/step), weights)
	SUBQ(Imm(block), left)
	JNZ(LabelRef(loop))
	f.store(sums, bytes)
	f.next(rows)
}

// store converts the sums of a group of rows to float32 and writes them. bytes is the size of a
// register.
func (f frame) store(sums [][]VecVirtual, bytes int) {
	dst := GP64()
	MOVQ(f.dst, dst)
	for row := range sums {
		register := YMM
		if bytes == wide {
			register = ZMM
		}
		size, low := register(), register()
		VBROADCASTSS(Mem{Base: f.ranges, Disp: row * 2 * float}, size)
		VBROADCASTSS(Mem{Base: f.ranges, Disp: row*2*float + float}, low)
		for column, sum := range sums[row] {
			number := func(i int) Mem { return Mem{Base: f.columns, Disp: (i*len(sums[row]) + column) * bytes} }
			value := register()
			VCVTDQ2PS(sum, sum)
			VMULPS(number(0), sum, sum)
			VMOVUPS(number(2), value)
			VFMADD231PS(number(1), low, value)
			VFMADD231PS(size, sum, value)
			VMOVUPS(value, Mem{Base: dst, Disp: column * bytes})
		}
		if row < len(sums)-1 {
			ADDQ(f.stride, dst)
		}
	}
}

// next goes to the next rows.
func (f frame) next(rows int) {
	for _, by := range [][2]Register{{f.inputs, f.x}, {f.stride, f.dst}} {
		if rows > 1 {
			LEAQ(Mem{Base: by[1], Index: by[0], Scale: uint8(rows &^ 1)}, by[1])
		}
		if rows%2 == 1 {
			ADDQ(by[0], by[1])
		}
	}
	ADDQ(Imm(uint64(rows*2*float)), f.ranges)
}

// The other kernels use AVX2 on all machines. They take a small part of the time.

// all generates a register that has x in all lanes.
func all(x float64) VecVirtual {
	bits, v := GP32(), YMM()
	MOVL(U32(math.Float32bits(float32(x))), bits)
	VMOVD(bits, v.AsX())
	VPBROADCASTD(v.AsX(), v)
	return v
}

// reduce combines the eight lanes of v and returns a register with the result in all lanes.
func reduce(combine func(ops ...Op), v VecVirtual) VecVirtual {
	other := YMM()
	VPERM2F128(Imm(1), v, v, other)
	combine(other, v, v)
	VSHUFPS(Imm(0b01001110), v, v, other)
	combine(other, v, v)
	VSHUFPS(Imm(0b10110001), v, v, other)
	combine(other, v, v)
	return v
}

// each generates a loop over n numbers of 4 bytes, with width numbers per round. It calls the
// parameter body to write the code of a round, and passes the register that holds the offset in
// bytes.
func each(label string, n Register, width int, body func(at Register)) {
	at, end := GP64(), GP64()
	XORL(at.As32(), at.As32())
	MOVQ(n, end)
	SHLQ(Imm(2), end)
	Label(label)
	body(at)
	ADDQ(Imm(uint64(width*float)), at)
	CMPQ(at, end)
	JL(LabelRef(label))
}

func quantize() {
	TEXT("quantizeSIMD", NOSPLIT, "func(dst *byte, x *float32, factors *float32, n int, size *float32)")
	Pragma("noescape")
	Doc("quantizeSIMD does the same as quantizeGo.")
	dst, x, factors := Load(Param("dst"), GP64()), Load(Param("x"), GP64()), Load(Param("factors"), GP64())
	n, size := Load(Param("n"), GP64()), Load(Param("size"), GP64())
	low, high := all(math.Inf(1)), all(math.Inf(-1))
	each("range", n, 8, func(at Register) {
		v := YMM()
		VMOVUPS(Mem{Base: x, Index: at, Scale: 1}, v)
		VMULPS(Mem{Base: factors, Index: at, Scale: 1}, v, v)
		VMINPS(v, low, low)
		VMAXPS(v, high, high)
	})
	low, high = reduce(func(ops ...Op) { VMINPS(ops[0], ops[1], ops[2]) }, low), reduce(func(ops ...Op) { VMAXPS(ops[0], ops[1], ops[2]) }, high)
	VSUBPS(low, high, high)
	VMAXPS(all(1e-20), high, high)
	levels, inverse, unit := all(127), YMM(), YMM()
	VDIVPS(high, levels, inverse)
	VDIVPS(levels, high, unit)
	VMOVSS(unit.AsX(), Mem{Base: size})
	VMOVSS(low.AsX(), Mem{Base: size, Disp: float})

	places := GLOBL("quantizePlaces", RODATA|NOPTR) // packing mixes the halves of registers
	for i, place := range []uint32{0, 4, 1, 5, 2, 6, 3, 7} {
		DATA(4*i, U32(place))
	}
	order := YMM()
	VMOVDQU(places, order)
	each("codes", n, 16, func(at Register) {
		part := make([]VecVirtual, 2)
		for i := range part {
			part[i] = YMM()
			VMOVUPS(Mem{Base: x, Index: at, Scale: 1, Disp: 32 * i}, part[i])
			VMULPS(Mem{Base: factors, Index: at, Scale: 1, Disp: 32 * i}, part[i], part[i])
			VSUBPS(low, part[i], part[i])
			VMULPS(inverse, part[i], part[i])
			VCVTPS2DQ(part[i], part[i])
		}
		VPACKSSDW(part[1], part[0], part[0])
		VPACKUSWB(part[0], part[0], part[0])
		VPERMD(part[0], order, part[0])
		VMOVDQU(part[0].AsX(), Mem{Base: dst})
		ADDQ(Imm(16), dst)
	})
	VZEROUPPER()
	RET()
}

func rotate() {
	TEXT("rotateSIMD", NOSPLIT, "func(dst *float32, x *float32, factors *float32, n int)")
	Pragma("noescape")
	Doc("rotateSIMD does the same as rotateGo.")
	dst, x, factors := Load(Param("dst"), GP64()), Load(Param("x"), GP64()), Load(Param("factors"), GP64())
	n := Load(Param("n"), GP64())

	// The pairs that are 1, 2 and 4 numbers apart share a register. Each number is added to its
	// partner, with a minus if it is the second of the pair.
	table, signs := GLOBL("rotateSigns", RODATA|NOPTR), registers(YMM, 1, 3)[0]
	for i, sign := range signs {
		for lane := range 8 {
			DATA((8*i+lane)*float, U32(math.Float32bits(float32(1-2*(lane>>i&1)))))
		}
		VMOVUPS(table.Offset(8*i*float), sign)
	}
	butterfly := func(low, high VecVirtual, toLow, toHigh Mem) {
		sum := YMM()
		VADDPS(high, low, sum)
		VSUBPS(high, low, low)
		VMOVUPS(sum, toLow)
		VMOVUPS(low, toHigh)
	}
	each("near", n, 16, func(at Register) {
		pair := []VecVirtual{YMM(), YMM()}
		for i, v := range pair {
			partners := YMM()
			VMOVUPS(Mem{Base: x, Index: at, Scale: 1, Disp: 32 * i}, v)
			VMULPS(Mem{Base: factors, Index: at, Scale: 1, Disp: 32 * i}, v, v)
			VSHUFPS(Imm(0b10110001), v, v, partners)
			VFMADD213PS(partners, signs[0], v)
			VSHUFPS(Imm(0b01001110), v, v, partners)
			VFMADD213PS(partners, signs[1], v)
			VPERM2F128(Imm(1), v, v, partners)
			VFMADD213PS(partners, signs[2], v)
		}
		here := Mem{Base: dst, Index: at, Scale: 1}
		butterfly(pair[0], pair[1], here, here.Offset(32))
	})

	// Each further distance takes a pass through memory, until it is the lowest bit of n.
	half, second, at, skip := GP64(), GP64(), GP64(), GP64()
	MOVQ(U32(16), half)
	Label("pass")
	TESTQ(half, n)
	JNZ(LabelRef("done"))
	LEAQ(Mem{Base: dst, Index: half, Scale: float}, second)
	XORL(at.As32(), at.As32())
	Label("far")
	for i := range 2 {
		low, high := YMM(), YMM()
		lows := Mem{Base: dst, Index: at, Scale: float, Disp: 32 * i}
		highs := Mem{Base: second, Index: at, Scale: float, Disp: 32 * i}
		VMOVUPS(lows, low)
		VMOVUPS(highs, high)
		butterfly(low, high, lows, highs)
	}
	ADDQ(Imm(16), at)
	MOVQ(at, skip)
	ANDQ(half, skip) // not 0 at the end of a first half
	ADDQ(skip, at)
	CMPQ(at, n)
	JL(LabelRef("far"))
	ADDQ(half, half)
	JMP(LabelRef("pass"))
	Label("done")
	VZEROUPPER()
	RET()
}

func gelu() {
	TEXT("geluSIMD", NOSPLIT, "func(x *float32, n int)")
	Pragma("noescape")
	Doc("geluSIMD does the same as geluGo.")
	x, n := Load(Param("x"), GP64()), Load(Param("n"), GP64())
	high, low, half := all(4), all(-4), all(0.5)
	var factors []VecVirtual
	for _, f := range []float64{0.398032201, -0.0647337377, 0.00883268636, -0.000824663568, 4.8919246e-05, -1.64188975e-06, 2.35462994e-08} {
		factors = append(factors, all(f))
	}
	each("numbers", n, 8, func(at Register) {
		here := Mem{Base: x, Index: at, Scale: 1}
		v, z, square, sum := YMM(), YMM(), YMM(), YMM()
		VMOVUPS(here, v)
		VMINPS(high, v, z)
		VMAXPS(low, z, z)
		VMULPS(z, z, square)
		VMOVAPS(factors[len(factors)-1], sum)
		for i := len(factors) - 2; i >= 0; i-- {
			VFMADD213PS(factors[i], square, sum)
		}
		VFMADD213PS(half, z, sum)
		VMULPS(sum, v, v)
		VMOVUPS(v, here)
	})
	VZEROUPPER()
	RET()
}

func softmax() {
	TEXT("softmaxSIMD", NOSPLIT, "func(x *float32, n int, factor float32)")
	Pragma("noescape")
	Doc("softmaxSIMD does the same as softmaxGo.")
	x, n := Load(Param("x"), GP64()), Load(Param("n"), GP64())
	highest := all(math.Inf(-1))
	each("max", n, 8, func(at Register) { VMAXPS(Mem{Base: x, Index: at, Scale: 1}, highest, highest) })
	highest = reduce(func(ops ...Op) { VMAXPS(ops[0], ops[1], ops[2]) }, highest)
	factor, low := YMM(), all(-126)
	VBROADCASTSS(NewParamAddr("factor", 16), factor)
	var factors []VecVirtual
	for _, f := range []float64{0.999999191, 0.693121968, 0.240249811, 0.0559170392, 0.00956051021} {
		factors = append(factors, all(f))
	}
	sum := all(0)
	each("powers", n, 8, func(at Register) {
		here := Mem{Base: x, Index: at, Scale: 1}
		v, whole, power := YMM(), YMM(), YMM()
		VMOVUPS(here, v)
		VSUBPS(highest, v, v)
		VMULPS(factor, v, v)
		VMAXPS(low, v, v)
		VROUNDPS(Imm(8), v, whole)
		VSUBPS(whole, v, v)
		VMOVAPS(factors[len(factors)-1], power)
		for i := len(factors) - 2; i >= 0; i-- {
			VFMADD213PS(factors[i], v, power)
		}
		VCVTPS2DQ(whole, whole)
		VPSLLD(Imm(23), whole, whole) // to the exponent of a float32
		VPADDD(whole, power, power)
		VADDPS(power, sum, sum)
		VMOVUPS(power, here)
	})
	sum = reduce(func(ops ...Op) { VADDPS(ops[0], ops[1], ops[2]) }, sum)
	VDIVPS(sum, all(1), sum)
	each("shares", n, 8, func(at Register) {
		here, v := Mem{Base: x, Index: at, Scale: 1}, YMM()
		VMULPS(here, sum, v)
		VMOVUPS(v, here)
	})
	VZEROUPPER()
	RET()
}

func normalize() {
	TEXT("normalizeSIMD", NOSPLIT, "func(x *float32, add *float32, factors *float32, shifts *float32, n int, inverse float32, epsilon float32)")
	Pragma("noescape")
	Doc("normalizeSIMD does the same as normalizeGo. inverse is 1/n.")
	x, add, factors := Load(Param("x"), GP64()), Load(Param("add"), GP64()), Load(Param("factors"), GP64())
	shifts, n := Load(Param("shifts"), GP64()), Load(Param("n"), GP64())
	inverse, epsilon := YMM(), YMM()
	VBROADCASTSS(NewParamAddr("inverse", 40), inverse)
	VBROADCASTSS(NewParamAddr("epsilon", 44), epsilon)
	plus := func(ops ...Op) { VADDPS(ops[0], ops[1], ops[2]) }

	mean := all(0)
	each("sums", n, 8, func(at Register) {
		here, v := Mem{Base: x, Index: at, Scale: 1}, YMM()
		VMOVUPS(here, v)
		VADDPS(Mem{Base: add, Index: at, Scale: 1}, v, v)
		VMOVUPS(v, here)
		VADDPS(v, mean, mean)
	})
	mean = reduce(plus, mean)
	VMULPS(inverse, mean, mean)
	squares := all(0)
	each("squares", n, 8, func(at Register) {
		v := YMM()
		VMOVUPS(Mem{Base: x, Index: at, Scale: 1}, v)
		VSUBPS(mean, v, v)
		VFMADD231PS(v, v, squares)
	})
	squares = reduce(plus, squares)
	VFMADD213PS(epsilon, inverse, squares)
	VSQRTPS(squares, squares)
	VDIVPS(squares, all(1), squares)
	each("results", n, 8, func(at Register) {
		here, v, factor := Mem{Base: x, Index: at, Scale: 1}, YMM(), YMM()
		VMOVUPS(here, v)
		VSUBPS(mean, v, v)
		VMULPS(squares, v, v)
		VMOVUPS(Mem{Base: factors, Index: at, Scale: 1}, factor)
		VFMADD213PS(Mem{Base: shifts, Index: at, Scale: 1}, factor, v)
		VMOVUPS(v, here)
	})
	VZEROUPPER()
	RET()
}

func multiply() {
	TEXT("multiplySIMD", NOSPLIT, "func(dst *float32, dstStride int, a *float32, aStride int, b *float32, bStride int, n int)")
	Pragma("noescape")
	Doc("multiplySIMD computes a tile of product.computeGo. The strides are in bytes.")
	dst, dstStride, a, aStride := Load(Param("dst"), GP64()), Load(Param("dstStride"), GP64()), Load(Param("a"), GP64()), Load(Param("aStride"), GP64())
	b, bStride, n := Load(Param("b"), GP64()), Load(Param("bStride"), GP64()), Load(Param("n"), GP64())
	third := GP64()
	LEAQ(Mem{Base: aStride, Index: aStride, Scale: 2}, third)
	ADDQ(a, third)
	var sums [rows][2]VecVirtual
	for row := range sums {
		for i := range sums[row] {
			sums[row][i] = YMM()
			VXORPS(sums[row][i], sums[row][i], sums[row][i])
		}
	}
	Label("inputs")
	left, right, x := YMM(), YMM(), YMM()
	VMOVUPS(Mem{Base: b}, left)
	VMOVUPS(Mem{Base: b, Disp: 32}, right)
	for row, from := range []Mem{{Base: a}, {Base: a, Index: aStride, Scale: 1}, {Base: a, Index: aStride, Scale: 2}, {Base: third}} {
		VBROADCASTSS(from, x)
		VFMADD231PS(left, x, sums[row][0])
		VFMADD231PS(right, x, sums[row][1])
	}
	ADDQ(Imm(float), a)
	ADDQ(Imm(float), third)
	ADDQ(bStride, b)
	DECQ(n)
	JNZ(LabelRef("inputs"))
	for row := range sums {
		VMOVUPS(sums[row][0], Mem{Base: dst})
		VMOVUPS(sums[row][1], Mem{Base: dst, Disp: 32})
		if row < rows-1 {
			ADDQ(dstStride, dst)
		}
	}
	VZEROUPPER()
	RET()
}
