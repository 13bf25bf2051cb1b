//go:build !amd64 && !arm64

package quant

import "github.com/vectord/vectord/internal/simd"

func compareBlockAt(_ simd.Level, scores *[BlockRows]int32, block, operand []byte, limit int32) uint64 {
	return compareBlockPortable(scores, block, operand, limit)
}
