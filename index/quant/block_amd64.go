package quant

import "github.com/vectord/vectord/internal/simd"

// compareBlockAt does the same as compareBlockPortable, with the kernel of level l.
func compareBlockAt(l simd.Level, scores *[BlockRows]int32, block, operand []byte, limit int32) uint64 {
	steps := (len(operand) - operandTail) / stepCodes
	switch l {
	case simd.VNNI:
		return blockVNNI(&scores[0], &block[0], &operand[0], steps, limit)
	case simd.AVX512:
		return blockAVX512(&scores[0], &block[0], &operand[0], steps, limit)
	case simd.AVX2:
		return blockAVX2(&scores[0], &block[0], &operand[0], steps, limit)
	}
	return compareBlockPortable(scores, block, operand, limit)
}
