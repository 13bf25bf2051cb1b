//go:build linux && (amd64 || arm64)

package bert

import (
	"syscall"
	"testing"
	"unsafe"
)

// guarded returns a copy of v that ends just before a protected page.
func guarded[T any](t *testing.T, v []T) []T {
	t.Helper()
	const page = 1 << 16 // a multiple of every machine's page size
	m, err := syscall.Mmap(-1, 0, 2*page, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { syscall.Munmap(m) })
	if err := syscall.Mprotect(m[page:], syscall.PROT_NONE); err != nil {
		t.Fatal(err)
	}
	end := unsafe.Slice((*T)(unsafe.Pointer(&m[page-len(v)*int(unsafe.Sizeof(v[0]))])), len(v))
	copy(end, v)
	return end
}

// TestKernelsStayInside crashes if a kernel reads or writes past the end of an argument.
func TestKernelsStayInside(t *testing.T) {
	eachLevel(t, func(t *testing.T) {
		floats := func(n int) []float32 { return guarded(t, random(n)) }
		rotate(floats(24), floats(24), floats(24))
		for _, n := range []int{16, 32, 48, 80, 384} {
			quantize(guarded(t, make([]byte, n)), floats(n), floats(n), floats(2))
			rotate(floats(n), floats(n), floats(n))
			gelu(floats(n))
			softmax(floats(n), 1)
			normalize(floats(n), floats(n), floats(n), floats(n), 1e-12)
			for rows := 1; rows <= 2*group+1; rows++ {
				room := roundUp(rows, group)
				m := packed(t, n, random(n*panelColumns), random(panelColumns))
				m.weights, m.columns = guarded(t, m.weights), guarded(t, m.columns)
				numbers := guarded(t, make([]byte, room*n))
				m.multiplyCodes(floats(room*panelColumns), &codes{rows: rows, numbers: numbers, ranges: floats(2 * room)})

				inputs := rows // attention has any number of them
				product{dst: floats(room * n), dstStride: n, a: floats(room * inputs), aStride: inputs,
					b: floats(inputs * n), bStride: n, rows: rows, inputs: inputs, columns: n}.compute()
			}
		}
	})
}
