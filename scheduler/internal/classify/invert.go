package classify

import (
	"context"
	"math"
	"slices"

	"github.com/viterin/vek/vek32"
)

// blockRows is how many rows invert computes together. They stay in the processor's cache while the
// other rows pass by.
const blockRows = 32

// invert replaces a symmetric, positive definite matrix by its inverse. It reads only the lower
// triangle. All three steps consist of dot products of rows, which use vector instructions.
func invert(ctx context.Context, m [][]float32) error {
	n := len(m)
	// The Cholesky factor L, with M = L Lᵀ, replaces the lower triangle.
	err := byBlocks(ctx, n, func(from, to int) {
		for j := range to {
			for i := max(j, from); i < to; i++ {
				rest := m[i][j] - dot(m[i][:j], m[j][:j])
				if i > j {
					m[i][j] = rest / m[j][j]
				} else { // exactly computed, rest is at least the ridge
					m[i][i] = float32(math.Sqrt(float64(max(rest, ridge/2))))
				}
			}
		}
	})
	if err != nil {
		return err
	}
	// columns[i] is column i of the inverse of L, from its diagonal on.
	columns := make([][]float32, n)
	err = byBlocks(ctx, n, func(from, to int) {
		for i := from; i < to; i++ {
			columns[i] = slices.Grow(columns[i], n-i)
		}
		for j := from; j < n; j++ {
			for i := from; i < min(to, j+1); i++ {
				x := -dot(m[j][i:j], columns[i])
				if i == j {
					x = 1
				}
				columns[i] = append(columns[i], x/m[j][j])
			}
		}
	})
	if err != nil {
		return err
	}
	return byBlocks(ctx, n, func(from, to int) {
		for j := from; j < n; j++ {
			for i := from; i < min(to, j+1); i++ {
				m[i][j] = dot(columns[i][j-i:], columns[j])
				m[j][i] = m[i][j]
			}
		}
	})
}

func byBlocks(ctx context.Context, rows int, fn func(from, to int)) error {
	for from := 0; from < rows && ctx.Err() == nil; from += blockRows {
		fn(from, min(from+blockRows, rows))
	}
	return ctx.Err()
}

// dot also accepts empty vectors, for which vek32.Dot panics.
func dot(a, b []float32) float32 {
	if len(a) == 0 {
		return 0
	}
	return vek32.Dot(a, b)
}
