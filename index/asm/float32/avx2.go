package main

import (
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	. "github.com/mmcloughlin/avo/reg"
)

// narrowLanes is the number of float32 in an AVX2 register.
const narrowLanes = 8

// narrowStep is the number of components that one turn of an AVX2 loop compares.
const narrowStep = narrowLanes * chains

// narrowRows is the number of rows that a scan compares at a time, so that they share the loads of
// the query. Their chains take 12 of the 16 registers.
const narrowRows = 3

var (
	// tail is a table of the numbers from 0 to narrowStep-1: the positions of the components after
	// the last whole step.
	tail Mem
	// unsigned has all bits except the sign in each lane.
	unsigned Mem
)

func narrowTables() {
	tail = GLOBL("tail", RODATA|NOPTR)
	for i := range narrowStep {
		DATA(4*i, U32(i))
	}
	unsigned = GLOBL("unsigned", RODATA|NOPTR)
	for i := range narrowLanes {
		DATA(4*i, U32(1<<31-1))
	}
}

// narrowPair writes the function that compares two vectors with AVX2 and FMA.
func narrowPair(d distance) {
	TEXT(d.name+"AVX2", NOSPLIT, "func(a, b *float32, dim int) float32")
	Pragma("noescape")
	Doc(fmt.Sprintf("%sAVX2 returns %s over dim components.", d.name, d.doc))
	a, b := Load(Param("a"), GP64()), Load(Param("b"), GP64())
	Store(narrowCompare(d, a, []Register{b}, Load(Param("dim"), GP64()))[0], ReturnIndex(0))
	VZEROUPPER()
	RET()
}

// narrowScan writes the function that compares a query with contiguous rows. One loop compares
// narrowRows rows at a time, and a second loop the remaining rows.
func narrowScan(d distance) {
	name := d.name + "ScanAVX2"
	TEXT(name, NOSPLIT, "func(dst *float32, n int, query *float32, rows *float32, dim int)")
	Pragma("noescape")
	Doc(fmt.Sprintf("%s sets dst[i] = %s for the query a and each of the first n rows b.", name, d.doc))
	dst, n, next := Load(Param("dst"), GP64()), Load(Param("n"), GP64()), Load(Param("rows"), GP64())
	for _, count := range []int{narrowRows, 1} {
		loop, done := fmt.Sprint("rows", count), fmt.Sprint("done", count)
		Label(loop)
		CMPQ(n, Imm(uint64(count)))
		JL(LabelRef(done))
		dim := Load(Param("dim"), GP64())
		rows := make([]Register, count)
		for i := range rows {
			rows[i] = GP64()
			MOVQ(next, rows[i])
			LEAQ(Mem{Base: next, Index: dim, Scale: size}, next)
		}
		for i, sum := range narrowCompare(d, Load(Param("query"), GP64()), rows, dim) {
			VMOVSS(sum, Mem{Base: dst, Disp: size * i})
		}
		ADDQ(Imm(uint64(size*count)), dst)
		SUBQ(Imm(uint64(count)), n)
		JMP(LabelRef(loop))
		Label(done)
	}
	VZEROUPPER()
	RET()
}

// narrowCompare returns a register for each row, whose lowest lane contains the row's distance from
// the query. left is the number of components. The code overwrites query, rows and left.
func narrowCompare(d distance, query Register, rows []Register, left Register) (sums []VecVirtual) {
	ks := make([]narrow, len(rows))
	for i := range ks {
		ks[i].distance = d
		for chain := range chains {
			acc := YMM()
			VXORPS(acc, acc, acc)
			ks[i].acc[chain] = acc
		}
	}
	label := func(name string) string { return fmt.Sprint(name, len(rows)) }
	block := func(base Register, chain int) Mem { return Mem{Base: base, Disp: size * narrowLanes * chain} }

	SUBQ(Imm(narrowStep), left)
	JL(LabelRef(label("tail")))
	Label(label("step"))
	for chain := range chains {
		x := YMM()
		VMOVUPS(block(query, chain), x)
		for i, row := range rows {
			ks[i].add(chain, x, block(row, chain))
		}
	}
	for _, base := range append([]Register{query}, rows...) {
		ADDQ(Imm(size*narrowStep), base)
	}
	SUBQ(Imm(narrowStep), left)
	JGE(LabelRef(label("step")))

	Label(label("tail"))
	ADDQ(Imm(narrowStep), left)
	JZ(LabelRef(label("sum")))
	lefts := YMM()
	VMOVD(left.(GPVirtual).As32(), lefts.AsX())
	VPBROADCASTD(lefts.AsX(), lefts)
	for chain := range chains {
		if chain > 0 {
			CMPQ(left, Imm(uint64(narrowLanes*chain)))
			JLE(LabelRef(label("sum")))
		}
		mask, x := YMM(), YMM()
		VPCMPGTD(tail.Offset(size*narrowLanes*chain), lefts, mask)
		VMASKMOVPS(block(query, chain), mask, x) // lanes outside the mask are not read and become 0
		for i, row := range rows {
			y := YMM()
			VMASKMOVPS(block(row, chain), mask, y)
			ks[i].add(chain, x, y)
		}
	}
	Label(label("sum"))
	for i := range ks {
		sums = append(sums, ks[i].sum())
	}
	return sums
}

// narrow is the state of the comparison of one row with AVX2.
type narrow struct {
	distance distance
	acc      [chains]VecVirtual // component i is in lane i%narrowLanes of chain i/narrowLanes%chains
}

// add adds the terms of x and y to a chain. y is in memory, or in a register that the code
// overwrites.
func (k *narrow) add(chain int, x VecVirtual, y Op) {
	acc := k.acc[chain]
	if k.distance == dot {
		VFNMADD231PS(y, x, acc)
		return
	}
	difference, ok := y.(VecVirtual)
	if !ok {
		difference = YMM()
	}
	VSUBPS(y, x, difference)
	if k.distance == euclid {
		VFMADD231PS(difference, difference, acc)
		return
	}
	VANDPS(unsigned, difference, difference)
	VADDPS(difference, acc, acc)
}

// sum returns a register whose lowest lane contains the sum of all lanes of all chains.
func (k *narrow) sum() VecVirtual {
	all := k.acc
	VADDPS(all[1], all[0], all[0])
	VADDPS(all[3], all[2], all[2])
	VADDPS(all[2], all[0], all[0])
	x, y := XMM(), XMM()
	VEXTRACTF128(Imm(1), all[0], x)
	VADDPS(all[0].AsX(), x, x)
	VMOVHLPS(x, x, y)
	VADDPS(x, y, x)
	VMOVSHDUP(x, y)
	VADDSS(x, y, x)
	return x
}
