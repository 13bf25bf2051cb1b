package main

import (
	"fmt"
	"math"
)

// A writer writes one function that works on 16 numbers at a time. It hands out registers, and
// never takes them back.
type writer struct {
	*assembly
	generals, vectors int // registers in use
}

// temporary is the general register for values that the next few instructions use up. A writer
// hands out the registers below it.
const temporary = "R15"

// A quartet has 16 numbers. It consists of four consecutive registers, or of the same register four
// times if all numbers are equal.
type quartet [4]vector

func repeat(v vector) quartet { return quartet{v, v, v, v} }

// String returns the operand of a load or a store.
func (q quartet) String() string {
	return fmt.Sprintf("[%s, %s, %s, %s]", q[0].words(), q[1].words(), q[2].words(), q[3].words())
}

func (w *writer) general() string {
	register := fmt.Sprintf("R%d", w.generals)
	if w.generals++; register == temporary {
		panic("a kernel needs too many general registers")
	}
	return register
}

// single returns a new quartet for 16 equal numbers.
func (w *writer) single() quartet {
	if w.vectors++; w.vectors > 32 {
		panic("a kernel needs too many vector registers")
	}
	return repeat(vector(w.vectors - 1))
}

// quartet returns a new quartet for 16 different numbers.
func (w *writer) quartet() (q quartet) {
	for i := range q {
		q[i] = w.single()[0]
	}
	return q
}

func (w *writer) zeros() quartet {
	q := w.quartet()
	for _, v := range q {
		w.op("VMOVI", "$0", v.bytes())
	}
	return q
}

// parameter loads a pointer or an int into a new register.
func (w *writer) parameter(name string) string {
	register := w.general()
	w.op("MOVD", w.address(name), register)
	return register
}

// float loads a parameter of the type float32 into all lanes of a new register.
func (w *writer) float(name string) quartet { return w.broadcast(w.address(name)) }

func (w *writer) constant(x float64) quartet {
	return w.broadcast(fmt.Sprintf("$%#x", math.Float32bits(float32(x))))
}

func (w *writer) broadcast(operand string) quartet {
	q := w.single()
	w.op("MOVW", operand, temporary)
	w.op("VDUP", temporary, q[0].words())
	return q
}

// each writes an instruction for each register of the destination, which is the last operand.
func (w *writer) each(e encoding, operands ...quartet) {
	to := operands[len(operands)-1]
	for i := range to {
		var registers []vector
		for _, q := range operands {
			registers = append(registers, q[i])
		}
		w.word(e, registers...)
		if to == repeat(to[0]) {
			return
		}
	}
}

func (w *writer) move(from, to quartet) {
	for i := range to {
		w.op("VMOV", from[i].bytes(), to[i].bytes())
	}
}

// load fills quartets, and advances the pointer.
func (w *writer) load(pointer string, to ...quartet) {
	for _, q := range to {
		w.op("VLD1.P", "64("+pointer+")", q)
	}
}

// loop writes a loop with a round for every 16 numbers. The parameter called length counts them.
func (w *writer) loop(label, length string, body func()) {
	left := w.parameter(length)
	w.label(label)
	body()
	w.op("SUBS", "$16", left)
	w.op("BNE", label)
}

// update writes a loop over the n numbers of the parameter called array. Each round loads v, lets
// body change it, and stores it.
func (w *writer) update(label, array string, v quartet, body func()) {
	pointer := w.parameter(array)
	w.loop(label, "n", func() {
		w.op("VLD1", "("+pointer+")", v)
		body()
		w.op("VST1.P", v, "64("+pointer+")")
	})
}

// reduce combines the numbers of q with a pairwise instruction. It overwrites q.
func (w *writer) reduce(pairwise encoding, q quartet) quartet {
	for _, pair := range [][2]int{{0, 1}, {2, 3}, {0, 2}, {0, 0}, {0, 0}} {
		w.word(pairwise, q[pair[1]], q[pair[0]], q[pair[0]])
	}
	return repeat(q[0])
}

// polynomial loads the factors of a polynomial, beginning with the constant one. It returns a
// function that writes the evaluation by Horner's method.
func (w *writer) polynomial(factors ...float64) func(x quartet) quartet {
	var loaded []quartet
	for _, f := range factors {
		loaded = append(loaded, w.constant(f))
	}
	sums := [2]quartet{w.quartet(), w.quartet()} // they take turns, because fmla overwrites its addend
	return func(x quartet) quartet {
		sum := loaded[len(loaded)-1]
		for i := len(loaded) - 2; i >= 0; i-- {
			w.move(loaded[i], sums[i%2])
			w.each(fmla, x, sum, sums[i%2])
			sum = sums[i%2]
		}
		return sum
	}
}
