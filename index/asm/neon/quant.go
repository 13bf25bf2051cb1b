package main

import (
	"fmt"
	"strings"
)

// This file writes the kernels of package quant. Those for the distances need so few registers
// that each has a fixed purpose, listed below.

// block is the number of bytes of a row that one step compares. Row sizes are multiples of it.
const block = 64

// prefetchLines is how many blocks of a row are prefetched. The processor prefetches the rest by
// itself.
const prefetchLines = 2

// accumulators is the number of registers that sum up one row, so that additions do not wait for
// each other.
const accumulators = 2

// General registers. dst and slots advance with each row, and n counts the remaining rows. queryAt
// and the pointers to the current rows advance with each block, and left counts the remaining
// bytes.
const (
	dst     = "R0"
	n       = "R1"
	query   = "R2"
	rows    = "R3"
	size    = "R4"
	slots   = "R5"
	queryAt = "R10"
	left    = "R11"
	scratch = "R12"
)

// row returns the register that points into current row i.
func row(i int) string { return fmt.Sprintf("R%d", 6+i) }

// Vector registers. The register named constant never changes: all its bytes are 0x80 for sums of
// products, and 1 for manhattan.
const (
	firstSum   vector = 0 // the accumulators of four rows
	firstQuery vector = 8 // four registers
	constant   vector = 12
	add        vector = 13
	norms      vector = 14
	firstCode  vector = 16 // four registers for each of four rows
)

// sum returns accumulator j of row i.
func sum(i, j int) vector { return firstSum + vector(accumulators*i+j) }

// quad returns a list of four registers, starting with first, that can load one block.
func quad(first vector) string {
	return fmt.Sprintf("[%s, %s, %s, %s]", first.bytes(), (first + 1).bytes(), (first + 2).bytes(), (first + 3).bytes())
}

// A distance identifies what a kernel computes.
type distance struct {
	name string
	doc  string
}

var (
	dot       = distance{"dot", "dst[i] = add - sum(u*c)"}
	euclid    = distance{"euclid", "dst[i] = add + norm - 2*sum(u*c)"}
	manhattan = distance{"manhattan", "dst[i] = sum(|u-c|)"}
)

func quantKernels(a *assembly) {
	for _, d := range []distance{dot, euclid, manhattan} {
		params := "dst *int32, n int, query *byte, rows *byte, rowSize int, slots *uint32, add int32"
		if d == manhattan {
			params = strings.TrimSuffix(params, ", add int32")
		}
		a.function(d.name+"NEON", "sets "+d.doc+" for the n rows at slots.", params)
		a.kernel(d)
	}
	compareBlock(&writer{assembly: a})
}

// compareBlock needs no unsigned multiplication, because the components of a block are below 128.
func compareBlock(w *writer) {
	w.function("blockNEON", "does the same as compareBlockPortable. steps must be even and positive.",
		"scores *int32, near *uint64, block *byte, operand *byte, steps int, limit int32")
	block, operand, steps, tail := w.parameter("block"), w.parameter("operand"), w.parameter("steps"), w.general()
	sums, codes, x, y := [4]quartet{w.quartet(), w.quartet(), w.quartet(), w.quartet()}, w.single(), w.quartet(), w.quartet()
	w.op("ADD", steps+"<<2", operand, tail)
	add := w.broadcast("(" + tail + ")")
	for _, sum := range sums {
		w.move(add, sum)
	}
	w.label("steps")
	w.op("VLD1.P", "8("+operand+")", fmt.Sprintf("[V%d.B8]", codes[0]))
	for lane := range uint32(2) {
		for _, sum := range sums {
			w.load(block, x)
			w.each(sdotLane(lane), codes, x, sum)
		}
	}
	w.op("SUBS", "$2", steps)
	w.op("BNE", "steps")

	factor, limit, bits := w.broadcast("4("+tail+")"), w.broadcast(w.address("limit")), w.single()[0]
	w.op("MOVD", "$0x8040201008040201", temporary)
	w.op("VDUP", temporary, fmt.Sprintf("V%d.D2", bits))
	scores, offsets := w.parameter("scores"), w.general()
	w.op("ADD", "$256", block, offsets)
	for _, sum := range sums {
		w.load(block, x)
		w.load(offsets, y)
		w.each(scvtf, sum, sum)
		w.each(fmul, factor, sum, sum)
		w.each(fmul, x, sum, sum)
		w.each(fadd, y, sum, sum)
		w.each(fcvtzs, sum, sum)
		w.op("VST1.P", sum, "64("+scores+")")
		w.each(cmge, sum, limit, sum)
		for _, pair := range [][2]int{{0, 1}, {2, 3}, {0, 2}} { // leaves a byte for each row
			w.op("VUZP1", sum[pair[1]].bytes(), sum[pair[0]].bytes(), sum[pair[0]].bytes())
		}
		w.op("VAND", bits.bytes(), sum[0].bytes(), sum[0].bytes())
	}
	for _, pair := range [][2]int{{0, 1}, {2, 3}, {0, 2}, {0, 0}} { // leaves a bit for each row
		w.op("VADDP", sums[pair[1]][0].bytes(), sums[pair[0]][0].bytes(), sums[pair[0]][0].bytes())
	}
	w.op("FMOVD", fmt.Sprintf("F%d", sums[0][0]), "("+w.parameter("near")+")")
	w.op("RET")
}

var (
	sdot = encoding{"SDOT", 0x4e809400} // adds the products of four pairs of signed bytes to each int32 of the destination
	udot = encoding{"UDOT", 0x6e809400} // the same for unsigned bytes
	uabd = encoding{"UABD", 0x6e207400} // the absolute differences of unsigned bytes

	fcvtzs = encoding{"FCVTZS", 0x4ea1b800} // truncates float32 to int32
	cmge   = encoding{"CMGE", 0x4ea03c00}   // all bits of an int32 tell whether the second source is at least the first
)

// kernel writes the body of the function for one distance. One loop compares four rows at a time,
// which share the loads of the query. A second loop compares the remaining rows.
func (a *assembly) kernel(d distance) {
	for i, p := range []string{"dst", "n", "query", "rows", "rowSize", "slots"} {
		a.op("MOVD", a.address(p), []string{dst, n, query, rows, size, slots}[i])
	}
	if d == manhattan {
		a.op("VMOVI", "$1", constant.bytes())
	} else {
		a.op("VMOVI", "$128", constant.bytes())
		a.addend(d)
	}
	a.op("CMP", "$4", n)
	a.op("BLT", "rest")
	a.label("four")
	a.compare(d, 4)
	a.op("SUB", "$4", n)
	a.op("CMP", "$4", n)
	a.op("BGE", "four")
	a.label("rest")
	a.op("CBZ", n, "done")
	a.label("one")
	a.compare(d, 1)
	a.op("SUB", "$1", n)
	a.op("CBNZ", n, "one")
	a.label("done")
	a.op("RET")
}

// addend computes the constant that is part of every distance, and stores it in all lanes of the
// register add.
//
// SDOT needs signed codes. Flipping the bit 0x80 turns a row's unsigned codes u into u-128. With
// the query's codes c, sum(u*c) = sum((u-128)*c) + sum(128*c). The second sum depends only on the
// query. constant holds 0x80, which is -128 as a signed byte. So sum(constant*c) is the value to
// add to the register add.
func (a *assembly) addend(d distance) {
	a.clear(1)
	a.blocks("query", func() {
		for q := range 4 {
			a.word(sdot, constant, firstQuery+vector(q), sum(0, q%accumulators))
		}
	})
	a.reduce(1)
	a.op("VDUP", fmt.Sprintf("V%d.S[0]", firstSum), firstSum.words())
	if d == euclid {
		a.op("VADD", firstSum.words(), firstSum.words(), firstSum.words())
	}
	a.op("MOVW", a.address("add"), scratch)
	a.op("VDUP", scratch, add.words())
	a.op("VADD", firstSum.words(), add.words(), add.words())
}

// blocks writes a loop over the blocks of the query.
func (a *assembly) blocks(label string, step func()) {
	a.op("MOVD", query, queryAt)
	a.op("MOVD", size, left)
	a.label(label)
	a.op("VLD1.P", fmt.Sprintf("%d(%s)", block, queryAt), quad(firstQuery))
	step()
	a.op("SUBS", fmt.Sprintf("$%d", block), left)
	a.op("BNE", label)
}

// compare writes the code that computes the distances of the next count rows. count must be 1 or 4.
func (a *assembly) compare(d distance, count int) {
	for i := range count {
		a.op("MOVWU.P", fmt.Sprintf("4(%s)", slots), scratch)
		a.op("MADD", scratch, rows, size, row(i))
	}
	if count == 4 {
		a.prefetch()
	}
	a.clear(count)
	a.blocks(fmt.Sprintf("block%d", count), func() {
		for i := range count {
			first := firstCode + vector(4*i)
			a.op("VLD1.P", fmt.Sprintf("%d(%s)", block, row(i)), quad(first))
			for q := range 4 {
				a.step(d, firstQuery+vector(q), first+vector(q), sum(i, q%accumulators))
			}
		}
	})
	a.reduce(count)
	switch d {
	case dot:
		a.op("VSUB", firstSum.words(), add.words(), firstSum.words())
	case euclid:
		// The pointers are now at the ends of their rows, so the norms are just before them.
		for i := range count {
			a.op("SUB", "$4", row(i))
			a.op("VLD1", fmt.Sprintf("(%s)", row(i)), fmt.Sprintf("V%d.S[%d]", norms, i))
		}
		a.op("VADD", add.words(), norms.words(), norms.words())
		a.op("VADD", firstSum.words(), firstSum.words(), firstSum.words())
		a.op("VSUB", firstSum.words(), norms.words(), firstSum.words())
	}
	if count == 1 {
		a.op("VST1.P", fmt.Sprintf("V%d.S[0]", firstSum), fmt.Sprintf("4(%s)", dst))
	} else {
		a.op("VST1.P", "["+firstSum.words()+"]", fmt.Sprintf("16(%s)", dst))
	}
}

// step adds the terms of 16 codes and 16 bytes of the query to sum. It overwrites the codes. For
// manhattan it multiplies the differences by 1 with UDOT, which adds them up in 32 bits. UADALP
// would be the obvious instruction, but its 16-bit sums would overflow in long rows.
func (a *assembly) step(d distance, query, codes, sum vector) {
	if d == manhattan {
		a.word(uabd, query, codes, codes)
		a.word(udot, constant, codes, sum)
		return
	}
	a.op("VEOR", constant.bytes(), codes.bytes(), codes.bytes())
	a.word(sdot, query, codes, sum)
}

// prefetch prefetches the next four rows, if there are that many. It may read past the end of the
// last row, which is harmless, because a prefetch never faults.
func (a *assembly) prefetch() {
	a.op("CMP", "$8", n)
	a.op("BLT", "prefetched")
	for i := range 4 {
		a.op("MOVWU", fmt.Sprintf("%d(%s)", 4*i, slots), scratch)
		a.op("MADD", scratch, rows, size, scratch)
		for line := range prefetchLines {
			a.op("PRFM", fmt.Sprintf("%d(%s)", block*line, scratch), "PLDL1KEEP")
		}
	}
	a.label("prefetched")
}

// clear zeroes the accumulators of count rows.
func (a *assembly) clear(count int) {
	for i := range count {
		for j := range accumulators {
			a.op("VEOR", sum(i, j).bytes(), sum(i, j).bytes(), sum(i, j).bytes())
		}
	}
}

// reduce adds up the accumulators of count rows. count must be 1 or 4. The results are in the
// lowest lanes of firstSum.
func (a *assembly) reduce(count int) {
	for i := range count {
		a.op("VADD", sum(i, 1).words(), sum(i, 0).words(), sum(i, 0).words())
	}
	if count == 1 {
		a.op("VADDV", firstSum.words(), fmt.Sprintf("V%d", firstSum))
		return
	}
	// VADDP adds neighboring lanes. The sums from its second operand come first.
	for _, pair := range [][2]int{{0, 1}, {2, 3}, {0, 2}} {
		low, high := sum(pair[0], 0), sum(pair[1], 0)
		a.op("VADDP", high.words(), low.words(), low.words())
	}
}
