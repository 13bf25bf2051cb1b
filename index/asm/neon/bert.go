package main

import (
	"fmt"
	"math"
)

// This file writes the kernels of package bert, whose kernel.go has the same functions in Go. They
// work on 16 numbers at a time.

func bertKernels(a *assembly) {
	for _, write := range []func(*writer){product, multiply, quantize, rotate, gelu, softmax, normalize} {
		write(&writer{assembly: a})
		a.op("RET")
	}
}

// Instructions for four float32.
var (
	fadd   = encoding{"FADD", 0x4e20d400}
	fsub   = encoding{"FSUB", 0x4ea0d400}
	fmul   = encoding{"FMUL", 0x6e20dc00}
	fdiv   = encoding{"FDIV", 0x6e20fc00}
	fmla   = encoding{"FMLA", 0x4e20cc00} // adds the product to the destination
	fmin   = encoding{"FMIN", 0x4ea0f400}
	fmax   = encoding{"FMAX", 0x4e20f400}
	faddp  = encoding{"FADDP", 0x6e20d400} // these three combine the neighboring lanes of both sources
	fminp  = encoding{"FMINP", 0x6ea0f400}
	fmaxp  = encoding{"FMAXP", 0x6e20f400}
	fsqrt  = encoding{"FSQRT", 0x6ea1f800}
	frintn = encoding{"FRINTN", 0x4e218800} // rounds to even
	fcvtns = encoding{"FCVTNS", 0x4e21a800} // rounds to even, and converts to int32
	scvtf  = encoding{"SCVTF", 0x4e21d800}  // converts from int32
)

// sdotLane is like sdot, but multiplies all weights with the same four bytes of the first source.
func sdotLane(lane uint32) encoding {
	return encoding{fmt.Sprintf("SDOT[%d]", lane), 0x4f80e000 | lane&1<<21 | lane>>1<<11}
}

// product needs no unsigned multiplication, because codes are below 128.
func product(w *writer) {
	w.function("productNEON", "does the same as panel.multiplyGo, for panels of 16 columns and groups of 4 rows.",
		"dst *float32, stride int, x *byte, inputs int, ranges *float32, weights *int8, columns *float32, groups int")
	dst, stride, x, inputs := w.parameter("dst"), w.parameter("stride"), w.parameter("x"), w.parameter("inputs")
	ranges, groups := w.parameter("ranges"), w.parameter("groups")
	w.label("group")
	sums, rows := w.tile(x, inputs)
	weights, codes := w.quartet(), w.quartet()
	from := w.parameter("weights")
	w.loop("inputs", "inputs", func() {
		for i, row := range rows {
			w.op("VLD1.P", "16("+row+")", "["+codes[i].bytes()+"]")
		}
		for lane := range uint32(4) {
			w.load(from, weights)
			for i, sum := range sums {
				w.each(sdotLane(lane), repeat(codes[i]), weights, sum)
			}
		}
	})
	w.op("MOVD", rows[3], x) // the last row ends where the next group begins

	scales, totals, biases, size, low := weights, codes, w.quartet(), w.single(), w.single()
	w.load(w.parameter("columns"), scales, totals, biases)
	for _, sum := range sums {
		w.op("VLD1R.P", "4("+ranges+")", "["+size[0].words()+"]")
		w.op("VLD1R.P", "4("+ranges+")", "["+low[0].words()+"]")
		w.each(scvtf, sum, sum)
		w.each(fmul, scales, sum, sum)
		w.each(fmul, size, sum, sum)
		w.each(fadd, biases, sum, sum)
		w.each(fmla, low, totals, sum)
		w.op("VST1.P", sum, "("+dst+")("+stride+")")
	}
	w.op("SUBS", "$1", groups)
	w.op("BNE", "group")
}

func multiply(w *writer) {
	w.function("multiplySIMD", "computes a tile of product.computeGo. The strides are in bytes.",
		"dst *float32, dstStride int, a *float32, aStride int, b *float32, bStride int, n int")
	sums, rows := w.tile(w.parameter("a"), w.parameter("aStride"))
	b, bStride, left := w.parameter("b"), w.parameter("bStride"), w.parameter("n")
	columns := w.quartet()
	w.label("inputs")
	w.op("VLD1.P", "("+b+")("+bStride+")", columns)
	for i, row := range rows {
		factor := w.single()
		w.op("VLD1R.P", "4("+row+")", "["+factor[0].words()+"]")
		w.each(fmla, factor, columns, sums[i])
	}
	w.op("SUBS", "$1", left)
	w.op("BNE", "inputs")
	dst, dstStride := w.parameter("dst"), w.parameter("dstStride")
	for _, sum := range sums {
		w.op("VST1.P", sum, "("+dst+")("+dstStride+")")
	}
}

// tile returns sums of 0 for four rows, and pointers to the rows.
func (w *writer) tile(first, stride string) (sums [4]quartet, rows [4]string) {
	for i := range rows {
		sums[i], rows[i] = w.zeros(), w.general()
		if i == 0 {
			w.op("MOVD", first, rows[i])
		} else {
			w.op("ADD", stride, rows[i-1], rows[i])
		}
	}
	return sums, rows
}

func quantize(w *writer) {
	w.function("quantizeSIMD", "does the same as quantizeGo.", "dst *byte, x *float32, factors *float32, n int, size *float32")
	v, f, low, high := w.quartet(), w.quartet(), w.quartet(), w.quartet()
	eachProduct := func(label string, body func()) {
		x, factors := w.parameter("x"), w.parameter("factors")
		w.loop(label, "n", func() {
			w.load(x, v)
			w.load(factors, f)
			w.each(fmul, f, v, v)
			body()
		})
	}
	w.move(w.constant(math.Inf(1)), low)
	w.move(w.constant(math.Inf(-1)), high)
	eachProduct("range", func() {
		w.each(fmin, v, low, low)
		w.each(fmax, v, high, high)
	})
	low, high = w.reduce(fminp, low), w.reduce(fmaxp, high)
	spread, levels, unit, inverse := w.single(), w.constant(127), w.single(), w.single()
	w.each(fsub, low, high, spread)
	w.each(fmax, w.constant(1e-20), spread, spread)
	w.each(fdiv, levels, spread, unit)
	w.each(fdiv, spread, levels, inverse)
	w.op("FSTPS", fmt.Sprintf("(F%d, F%d)", unit[0], low[0]), "("+w.parameter("size")+")")

	dst := w.parameter("dst")
	eachProduct("codes", func() {
		w.each(fsub, low, v, v)
		w.each(fmul, inverse, v, v)
		w.each(fcvtns, v, v)
		for _, pair := range [][2]int{{0, 1}, {2, 3}, {0, 2}} { // VUZP1 keeps every second byte
			w.op("VUZP1", v[pair[1]].bytes(), v[pair[0]].bytes(), v[pair[0]].bytes())
		}
		w.op("VST1.P", "["+v[0].bytes()+"]", "16("+dst+")")
	})
}

func rotate(w *writer) {
	w.function("rotateSIMD", "does the same as rotateGo.", "dst *float32, x *float32, factors *float32, n int")
	v, other, sums := w.quartet(), w.quartet(), w.quartet()
	// transform combines the four registers of v, lane by lane.
	transform := func() {
		for i := 0; i < 4; i += 2 {
			w.word(fadd, v[i+1], v[i], sums[i])
			w.word(fsub, v[i+1], v[i], sums[i+1])
		}
		for i := range 2 {
			w.word(fadd, sums[i+2], sums[i], v[i])
			w.word(fsub, sums[i+2], sums[i], v[i+2])
		}
	}
	// VLD4 puts four neighbors into four registers, so this loop does the distances 1 and 2.
	x, factors, to := w.parameter("x"), w.parameter("factors"), w.parameter("dst")
	w.loop("nearest", "n", func() {
		w.op("VLD4.P", "64("+x+")", v)
		w.op("VLD4.P", "64("+factors+")", other)
		w.each(fmul, other, v, v)
		transform()
		w.op("VST4.P", v, "64("+to+")")
	})
	w.update("near", "dst", v, transform) // the distances 4 and 8

	// Each further distance takes a pass, until it is the lowest bit of n. The offsets are in bytes.
	dst, end, half := w.parameter("dst"), w.parameter("n"), w.general()
	at, low, high := w.general(), w.general(), w.general()
	w.op("LSL", "$2", end)
	w.op("MOVD", "$64", half)
	w.label("pass")
	w.op("TST", half, end)
	w.op("BNE", "done")
	w.op("MOVD", "ZR", at)
	w.label("far")
	w.op("ADD", at, dst, low)
	w.op("ADD", half, low, high)
	w.op("VLD1", "("+low+")", v)
	w.op("VLD1", "("+high+")", other)
	w.each(fadd, other, v, sums)
	w.each(fsub, other, v, v)
	w.op("VST1", sums, "("+low+")")
	w.op("VST1", v, "("+high+")")
	w.op("ADD", "$64", at)
	w.op("AND", half, at, temporary) // not 0 at the end of a first half
	w.op("ADD", temporary, at)
	w.op("CMP", end, at)
	w.op("BLT", "far")
	w.op("LSL", "$1", half)
	w.op("B", "pass")
	w.label("done")
}

func gelu(w *writer) {
	w.function("geluSIMD", "does the same as geluGo.", "x *float32, n int")
	high, low, half := w.constant(4), w.constant(-4), w.constant(0.5)
	polynomial := w.polynomial(0.398032201, -0.0647337377, 0.00883268636, -0.000824663568, 4.8919246e-05,
		-1.64188975e-06, 2.35462994e-08)
	v, z, square := w.quartet(), w.quartet(), w.quartet()
	w.update("numbers", "x", v, func() {
		w.each(fmin, high, v, z)
		w.each(fmax, low, z, z)
		w.each(fmul, z, z, square)
		w.each(fmul, polynomial(square), z, z)
		w.each(fadd, half, z, z)
		w.each(fmul, z, v, v)
	})
}

func softmax(w *writer) {
	w.function("softmaxSIMD", "does the same as softmaxGo.", "x *float32, n int, factor float32")
	v, highest, x := w.quartet(), w.quartet(), w.parameter("x")
	w.op("VLD1", "("+x+")", highest)
	w.loop("max", "n", func() {
		w.load(x, v)
		w.each(fmax, v, highest, highest)
	})
	highest = w.reduce(fmaxp, highest)
	factor, low, whole, sum := w.float("factor"), w.constant(-126), w.quartet(), w.zeros()
	power := w.polynomial(0.999999191, 0.693121968, 0.240249811, 0.0559170392, 0.00956051021) // 2^x for |x| ≤ 1/2
	w.update("powers", "x", v, func() {
		w.each(fsub, highest, v, v)
		w.each(fmul, factor, v, v)
		w.each(fmax, low, v, v)
		w.each(frintn, v, whole)
		w.each(fsub, whole, v, v)
		w.each(fcvtns, whole, whole)
		for i, p := range power(v) {
			w.op("VSHL", "$23", whole[i].words(), whole[i].words()) // to the exponent of a float32
			w.op("VADD", whole[i].words(), p.words(), v[i].words())
		}
		w.each(fadd, v, sum, sum)
	})
	inverse := w.constant(1)
	w.each(fdiv, w.reduce(faddp, sum), inverse, inverse)
	w.update("shares", "x", v, func() { w.each(fmul, inverse, v, v) })
}

func normalize(w *writer) {
	w.function("normalizeSIMD", "does the same as normalizeGo. inverse is 1/n.",
		"x *float32, add *float32, factors *float32, shifts *float32, n int, inverse float32, epsilon float32")
	v, other, mean, squares := w.quartet(), w.quartet(), w.zeros(), w.zeros()
	add, inverse := w.parameter("add"), w.float("inverse")
	w.update("sums", "x", v, func() {
		w.load(add, other)
		w.each(fadd, other, v, v)
		w.each(fadd, v, mean, mean)
	})
	mean = w.reduce(faddp, mean)
	w.each(fmul, inverse, mean, mean)
	w.update("squares", "x", v, func() {
		w.each(fsub, mean, v, v)
		w.each(fmla, v, v, squares)
	})
	deviation, scale := w.float("epsilon"), w.constant(1)
	w.each(fmla, inverse, w.reduce(faddp, squares), deviation)
	w.each(fsqrt, deviation, deviation)
	w.each(fdiv, deviation, scale, scale)
	factors, shifts := w.parameter("factors"), w.parameter("shifts")
	w.update("results", "x", v, func() {
		w.load(factors, other)
		w.each(fmul, scale, other, other)
		w.each(fmul, other, v, v)
		w.load(shifts, other)
		w.each(fadd, other, v, v)
	})
}
