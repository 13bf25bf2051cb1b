// Command quant writes the assembly kernels of package quant: one function for each distance and
// instruction set. To run it, use "go generate" in index/quant.
package main

import (
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	. "github.com/mmcloughlin/avo/reg"

	"github.com/vectord/vectord/index/asm/rows"
)

func main() {
	for _, d := range []rows.Distance{rows.Dot, rows.Euclid, rows.Manhattan, rows.Sketch} {
		if d.Adds() {
			kernel(d, rows.NewVNNI(d))
		}
		kernel(d, rows.NewAVX512(d))
		kernel(d, rows.NewAVX2(d))
	}
	codes()
	squares()
	unbias()
	project("AVX2", 32, YMM, VMOVDQU)
	project("AVX512", 64, ZMM, func(from, to Op) { VMOVDQU32(from, to) })
	Generate()
}

// squares writes the kernel that computes the squared length of codes.
func squares() {
	TEXT("squaresAVX2", NOSPLIT, "func(codes *byte, n int, bias byte) int32")
	Pragma("noescape")
	Doc("squaresAVX2 subtracts bias from n codes and returns the sum of their squares. n must be a",
		"positive multiple of 16.")
	codes, n, bias := Load(Param("codes"), GP64()), Load(Param("n"), GP64()), XMM()
	VMOVD(Load(Param("bias"), GP32()), bias)
	VPBROADCASTB(bias, bias)
	sum := YMM()
	VPXOR(sum, sum, sum)
	Label("sixteen")
	signed, words := XMM(), YMM()
	VMOVDQU(Mem{Base: codes}, signed)
	VPSUBB(bias, signed, signed)
	VPMOVSXBW(signed, words)
	VPMADDWD(words, words, words)
	VPADDD(words, sum, sum)
	ADDQ(Imm(16), codes)
	SUBQ(Imm(16), n)
	JG(LabelRef("sixteen"))
	total := GP32()
	VMOVD(rows.ReduceYMM([]VecVirtual{sum}), total)
	VZEROUPPER()
	Store(total, ReturnIndex(0))
	RET()
}

// project writes the kernel that multiplies a query by a panel of axes, for registers of the given
// number of bytes. Each lane belongs to one axis, so the kernel never adds lanes to each other.
func project(level string, bytes int, register func() VecVirtual, move func(from, to Op)) {
	const stepBytes = 256 // four components of each of 64 axes
	TEXT("project"+level, NOSPLIT, "func(dst *int32, panel *byte, codes *byte, steps int, add int32)")
	Pragma("noescape")
	Doc("project"+level+" sets dst[i] = add + sum(u*c) for the 64 axes u of a panel. There are 4*steps",
		"codes c, at least four.")
	panel, codes, steps := Load(Param("panel"), GP64()), Load(Param("codes"), GP64()), Load(Param("steps"), GP64())
	ones, add := rows.Repeated(register, 0x00010001), XMM()
	VMOVD(Load(Param("add"), GP32()), add)
	sums := make([]VecVirtual, stepBytes/bytes)
	for i := range sums {
		sums[i] = register()
		VPBROADCASTD(add, sums[i])
	}
	Label("step")
	c := register()
	VPBROADCASTD(Mem{Base: codes}, c)
	for i, sum := range sums {
		x := register()
		move(Mem{Base: panel, Disp: i * bytes}, x)
		VPMADDUBSW(c, x, x)
		VPMADDWD(ones, x, x)
		VPADDD(x, sum, sum)
	}
	ADDQ(U32(stepBytes), panel)
	ADDQ(Imm(4), codes)
	DECQ(steps)
	JNZ(LabelRef("step"))
	dst := Load(Param("dst"), GP64())
	for i, sum := range sums {
		move(sum, Mem{Base: dst, Disp: i * bytes})
	}
	VZEROUPPER()
	RET()
}

// unbias writes the kernel that converts biased codes to signed ones.
func unbias() {
	TEXT("unbiasAVX2", NOSPLIT, "func(codes *byte, n int) (biased int32, absolute int32)")
	Pragma("noescape")
	Doc("unbiasAVX2 subtracts 128 from n codes. It returns their sum before, and the sum of their absolute",
		"values afterwards. n must be a positive multiple of 32.")
	codes, n := Load(Param("codes"), GP64()), Load(Param("n"), GP64())
	bias, zero, sums := rows.Repeated(YMM, 0x80808080), YMM(), []VecVirtual{YMM(), YMM()}
	for _, y := range append(sums, zero) {
		VPXOR(y, y, y)
	}
	Label("codes")
	u := YMM()
	VMOVDQU(Mem{Base: codes}, u)
	for i, from := range []VecVirtual{zero, bias} {
		differences := YMM()
		VPSADBW(from, u, differences)
		VPADDD(differences, sums[i], sums[i])
	}
	VPXOR(bias, u, u)
	VMOVDQU(u, Mem{Base: codes})
	ADDQ(Imm(32), codes)
	SUBQ(Imm(32), n)
	JG(LabelRef("codes"))
	for i, sum := range sums {
		total := GP32()
		VMOVD(rows.ReduceYMM([]VecVirtual{sum}), total)
		Store(total, ReturnIndex(i))
	}
	VZEROUPPER()
	RET()
}

// codes writes the kernel that converts vectors to codes. It follows Scalar.code step by step.
func codes() {
	const biasAndHalf = 0x43008000 // 128.5 as a float32
	TEXT("codesAVX512", NOSPLIT, "func(row *byte, v *float32, n int, center *float32, inverse float32, limit float32)")
	Pragma("noescape")
	Doc("codesAVX512 writes the biased codes of the n components of v, at least one. center may be nil.")
	row, v, n, center := Load(Param("row"), GP64()), Load(Param("v"), GP64()), Load(Param("n"), GP64()), Load(Param("center"), GP64())
	all := func(scalar Register) VecVirtual {
		z := ZMM()
		VBROADCASTSS(scalar, z)
		return z
	}
	inverse, limit := all(Load(Param("inverse"), XMM())), all(Load(Param("limit"), XMM()))
	low, half, bits := ZMM(), ZMM(), GP32()
	VPXORD(low, low, low)
	VSUBPS(limit, low, low)
	MOVL(U32(biasAndHalf), bits)
	VPBROADCASTD(bits, half)

	Label("lanes")
	here, mask, valid := GP32(), GP32(), K()
	MOVL(I32(16), here)
	CMPQ(n, Imm(16))
	CMOVLLT(n.(GPVirtual).As32(), here)
	MOVL(I32(-1), mask)
	BZHIL(here, mask, mask)
	KMOVW(mask, valid)
	x := ZMM()
	VMOVUPS_Z(Mem{Base: v}, valid, x)
	TESTQ(center, center)
	JZ(LabelRef("centered"))
	c := ZMM()
	VMOVUPS_Z(Mem{Base: center}, valid, c)
	VSUBPS(c, x, x)
	ADDQ(Imm(rows.Block), center)
	Label("centered")
	VMULPS(inverse, x, x)
	number := K()
	VCMPPS(Imm(7), x, x, number) // false for NaN, which becomes 0
	VMINPS(limit, x, x)
	VMAXPS(low, x, x)
	VMOVAPS_Z(x, number, x)
	VADDPS(half, x, x)
	VCVTTPS2DQ(x, x)
	VPMOVDB(x, valid, Mem{Base: row})
	ADDQ(Imm(rows.Block), v)
	ADDQ(Imm(16), row)
	SUBQ(Imm(16), n)
	JG(LabelRef("lanes"))
	VZEROUPPER()
	RET()
}

// kernel writes the function for one distance and one level. One loop compares four rows at a time,
// which share the loads of the query and keep four independent sums. A second loop compares the
// remaining rows.
func kernel(d rows.Distance, l rows.Level) {
	signature := "func(dst *int32, n int, query *byte, rows *byte, rowSize int, slots *uint32, add int32)"
	if !d.Adds() {
		signature = "func(dst *int32, n int, query *byte, rows *byte, rowSize int, slots *uint32)"
	}
	TEXT(d.Name+l.Name(), NOSPLIT, signature)
	Pragma("noescape")
	Doc(fmt.Sprintf("%s%s sets %s for the n rows at slots.", d.Name, l.Name(), d.Doc))
	f := rows.LoadFrame()
	var add VecVirtual
	if d.Adds() {
		add = XMM()
		VMOVD(Load(Param("add"), GP32()), add)
		VPBROADCASTD(add, add)
	}
	l.Begin()
	f.Each(func(addresses []Register) VecVirtual {
		return rows.Compare(d, l, addresses, f.Size, f.Query, add, fmt.Sprintf("block%d", len(addresses)))
	})
}
