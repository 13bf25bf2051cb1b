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
	project(avx2)
	project(avx512)
	block(avx2)
	block(avx512)
	block(vnni)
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

// width describes the registers and instructions with which a kernel multiplies a panel.
type width struct {
	level    string
	bytes    int // of a register
	register func() VecVirtual
	move     func(from, to Op)
}

var (
	avx2   = width{"AVX2", 32, YMM, VMOVDQU}
	avx512 = width{"AVX512", 64, ZMM, func(from, to Op) { VMOVDQU32(from, to) }}
	vnni   = width{"VNNI", 64, ZMM, avx512.move}
)

// stepBytes is the size of a step of a panel: four components of each of 64 rows.
const stepBytes = 256

// multiply writes the loop that multiplies codes by a panel, and leaves both pointers at their
// ends. It returns the sums, which begin at add. Each lane belongs to one row, so the loop never
// adds lanes to each other.
func (w width) multiply(panel, codes, steps Register, add Op) []VecVirtual {
	ways, ones := 1, VecVirtual(nil)
	if w.level == vnni.level {
		ways = 2 // VPDPBUSD takes so long that even and odd steps need sums of their own
	} else {
		ones = rows.Repeated(w.register, 0x00010001)
	}
	n := stepBytes / w.bytes
	sums := make([]VecVirtual, ways*n)
	for i := range sums {
		if sums[i] = w.register(); i < n {
			VPBROADCASTD(add, sums[i])
		} else {
			VPXORD(sums[i], sums[i], sums[i])
		}
	}
	Label("step")
	for way := range ways {
		c := w.register()
		VPBROADCASTD(Mem{Base: codes, Disp: 4 * way}, c)
		for i := way * n; i < (way+1)*n; i++ {
			x := w.register()
			w.move(Mem{Base: panel, Disp: i * w.bytes}, x)
			if ones == nil {
				rows.VPDPBUSD(c, x, sums[i])
				continue
			}
			VPMADDUBSW(c, x, x)
			VPMADDWD(ones, x, x)
			VPADDD(x, sums[i], sums[i])
		}
	}
	ADDQ(U32(ways*stepBytes), panel)
	ADDQ(Imm(uint64(4*ways)), codes)
	SUBQ(Imm(uint64(ways)), steps)
	JNZ(LabelRef("step"))
	for i, odd := range sums[n:] {
		VPADDD(odd, sums[i], sums[i])
	}
	return sums[:n]
}

// project writes the kernel that multiplies a query by a panel of axes.
func project(w width) {
	TEXT("project"+w.level, NOSPLIT, "func(dst *int32, panel *byte, codes *byte, steps int, add int32)")
	Pragma("noescape")
	Doc("project"+w.level+" sets dst[i] = add + sum(u*c) for the 64 axes u of a panel. There are 4*steps",
		"codes c, at least four.")
	panel, codes, steps := Load(Param("panel"), GP64()), Load(Param("codes"), GP64()), Load(Param("steps"), GP64())
	add := XMM()
	VMOVD(Load(Param("add"), GP32()), add)
	sums := w.multiply(panel, codes, steps, add)
	dst := Load(Param("dst"), GP64())
	for i, sum := range sums {
		w.move(sum, Mem{Base: dst, Disp: i * w.bytes})
	}
	VZEROUPPER()
	RET()
}

// block writes the kernel that compares an operand with a block.
func block(w width) {
	TEXT("block"+w.level, NOSPLIT, "func(scores *int32, block *byte, operand *byte, steps int, limit int32) uint64")
	Pragma("noescape")
	Doc("block" + w.level + " does the same as compareBlockPortable. steps must be even and positive.")
	block, operand, steps := Load(Param("block"), GP64()), Load(Param("operand"), GP64()), Load(Param("steps"), GP64())
	sums := w.multiply(block, operand, steps, Mem{Base: operand, Index: steps, Scale: 4})
	factor, limit, given := w.register(), w.register(), XMM()
	VBROADCASTSS(Mem{Base: operand, Disp: 4}, factor)
	VMOVD(Load(Param("limit"), GP32()), given)
	VPBROADCASTD(given, limit)
	scores, far := Load(Param("scores"), GP64()), GP64()
	XORL(far.As32(), far.As32())
	for i, x := range sums {
		VCVTDQ2PS(x, x)
		VMULPS(factor, x, x)
		VMULPS(Mem{Base: block, Disp: i * w.bytes}, x, x)
		VADDPS(Mem{Base: block, Disp: stepBytes + i*w.bytes}, x, x)
		VCVTTPS2DQ(x, x)
		w.move(x, Mem{Base: scores, Disp: i * w.bytes})
		bits := GP64()
		if w.level == avx2.level {
			VPCMPGTD(limit, x, x)
			VMOVMSKPS(x, bits.As32())
		} else {
			above := K()
			VPCMPGTD(limit, x, above)
			KMOVW(above, bits.As32())
		}
		SHLQ(Imm(uint64(i*w.bytes/4)), bits)
		ORQ(bits, far)
	}
	NOTQ(far)
	VZEROUPPER()
	Store(far, ReturnIndex(0))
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
