package simd_test

import (
	"os"
	"testing"

	// These packages have kernels, and verify them when the test starts.
	_ "github.com/vectord/vectord/index"
	_ "github.com/vectord/vectord/index/hnsw"
	_ "github.com/vectord/vectord/index/quant"
	_ "github.com/vectord/vectord/index/sparse"
	"github.com/vectord/vectord/internal/simd"
	_ "github.com/vectord/vectord/models/embedding/bert"
)

// TestKernelsAgreeWithGo fails if the start has switched off a level. Otherwise all other tests
// would pass with the kernels of a lower level, and nobody would notice.
func TestKernelsAgreeWithGo(t *testing.T) {
	if faults := simd.Faults(); len(faults) > 0 {
		t.Errorf("%s=%s fell back to %s: %v", simd.Env, os.Getenv(simd.Env), simd.Chosen, faults)
	}
}
