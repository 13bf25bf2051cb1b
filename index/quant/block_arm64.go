package quant

import "github.com/vectord/vectord/internal/simd"

// compareBlockAt does the same as compareBlockPortable, with the kernel of level l.
func compareBlockAt(l simd.Level, scores *[BlockRows]int32, block, operand []byte, limit int32) (near uint64) {
	if l == simd.Go {
		return compareBlockPortable(scores, block, operand, limit)
	}
	blockNEON(&scores[0], &near, &block[0], &operand[0], (len(operand)-operandTail)/stepCodes, limit)
	return near
}
