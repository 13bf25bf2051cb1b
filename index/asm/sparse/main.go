// Command sparse writes the assembly kernels of package sparse. To run it, use "go generate" in
// index/sparse.
package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
)

const (
	line         = 64
	postingBytes = 8 // a slot as uint32, and then a weight as float32
	group        = line / postingBytes

	// linesAhead is the number of cache lines to prefetch for each line that is added. It is above 1,
	// because only a part of the present block may be in the window.
	linesAhead = 2
)

func main() {
	accumulate()
	reaching()
	Generate()
}

// accumulate writes the kernel that adds postings to sums.
func accumulate() {
	TEXT("accumulateAVX2", NOSPLIT,
		"func(sums *float32, mask uint32, postings *uint32, n int, weight float32, last uint32, ahead *uint32, nAhead int) int")
	Pragma("noescape")
	Doc("accumulateAVX2 adds weight times the weight of each of n postings to sums[slot&mask]. It takes",
		"eight at a time, until one is missing or has a slot above last, and returns how many it has added.",
		"Meanwhile it prefetches nAhead postings at ahead.")
	sums, mask := Load(Param("sums"), GP64()), Load(Param("mask"), GP32())
	postings, n := Load(Param("postings"), GP64()), Load(Param("n"), GP64())
	weight, last := Load(Param("weight"), XMM()), Load(Param("last"), GP32())
	ahead, end := Load(Param("ahead"), GP64()), Load(Param("nAhead"), GP64())
	LEAQ(Mem{Base: ahead, Index: end, Scale: postingBytes}, end)
	SUBQ(Imm(group), n)
	at := GP64()
	XORL(at.As32(), at.As32())

	Label("group")
	CMPQ(ahead, end)
	JCC(LabelRef("prefetched"))
	for i := range linesAhead {
		PREFETCHT0(Mem{Base: ahead, Disp: i * line})
	}
	ADDQ(U32(linesAhead*line), ahead)
	Label("prefetched")
	CMPQ(at, n)
	JGT(LabelRef("done"))
	first := GP64()
	LEAQ(Mem{Base: postings, Index: at, Scale: postingBytes}, first)
	CMPL(Mem{Base: first, Disp: (group - 1) * postingBytes}, last)
	JHI(LabelRef("done"))
	for i := range group {
		slot, x := GP64(), XMM()
		MOVL(Mem{Base: first, Disp: i * postingBytes}, slot.As32())
		ANDL(mask, slot.As32())
		sum := Mem{Base: sums, Index: slot, Scale: 4}
		VMULSS(Mem{Base: first, Disp: i*postingBytes + 4}, weight, x) // not fused, so it rounds as in Go
		VADDSS(sum, x, x)
		VMOVSS(x, sum)
	}
	ADDQ(Imm(group), at)
	JMP(LabelRef("group"))

	Label("done")
	Store(at, ReturnIndex(0))
	RET()
}

// reaching writes the kernel that compares all sums with a bound.
func reaching() {
	const (
		lanes          = 8
		greaterOrEqual = 0x1d
	)
	TEXT("reachingAVX2", NOSPLIT, "func(dst *uint64, words int, sums *float32, bound float32)")
	Pragma("noescape")
	Doc("reachingAVX2 sets bit i of dst to whether sums[i] is at least bound. words must be positive.")
	dst, words, sums := Load(Param("dst"), GP64()), Load(Param("words"), GP64()), Load(Param("sums"), GP64())
	bound := YMM()
	VBROADCASTSS(Load(Param("bound"), XMM()), bound)

	Label("word")
	for i := range 64 / lanes {
		x, bits := YMM(), GP32()
		VMOVUPS(Mem{Base: sums, Disp: 4 * lanes * i}, x)
		VCMPPS(Imm(greaterOrEqual), bound, x, x)
		VMOVMSKPS(x, bits)
		MOVB(bits.As8(), Mem{Base: dst, Disp: i})
	}
	ADDQ(Imm(8), dst)
	ADDQ(U32(4*64), sums)
	DECQ(words)
	JNZ(LabelRef("word"))
	VZEROUPPER()
	RET()
}
