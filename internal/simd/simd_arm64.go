package simd

import (
	"runtime"

	"golang.org/x/sys/cpu"
)

func available() []Level {
	// macOS before 13 does not report the dot product instructions, but every Mac with an arm64
	// processor has them.
	if cpu.ARM64.HasASIMDDP || runtime.GOOS == "darwin" {
		return []Level{NEON}
	}
	return nil
}
