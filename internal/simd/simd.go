// Package simd selects the instruction set of the kernels. It takes the machine's best, unless an
// environment variable names another or the kernels turn out to be wrong.
package simd

import (
	"fmt"
	"os"
	"strings"
)

// Env is the environment variable that selects a level other than the best.
const Env = "VECTORD_KERNEL"

// A Level is an instruction set for which kernels exist.
type Level int

// The levels. Go stands for kernels written in plain Go, which run on every machine. An amd64
// machine may also have AVX2, AVX512 (F, BW, DQ and VL) and VNNI (AVX512 and dot products of
// bytes); each of them includes the earlier ones. An arm64 machine may have NEON (with the dot
// product instructions).
const (
	Go Level = iota
	AVX2
	AVX512
	VNNI
	NEON
)

var names = [...]string{Go: "go", AVX2: "avx2", AVX512: "avx512", VNNI: "avx512vnni", NEON: "neon"}

func (l Level) String() string { return names[l] }

// Wide reports whether the level includes AVX512.
func (l Level) Wide() bool { return l == AVX512 || l == VNNI }

// Chosen is the level in use. All levels compute the same integers, but floating-point sums may
// differ in their last bits. It does not change once the program has been initialized (see Verify).
var Chosen, chosenErr = choose(os.Getenv(Env), Available())

// Err returns an error if VECTORD_KERNEL names a level that does not exist or that this machine
// lacks. Then the best level is in use instead.
func Err() error { return chosenErr }

// Available returns the levels that this machine and build support, from Go to the best.
func Available() []Level { return append([]Level{Go}, available()...) }

// All returns every level, whether or not this machine supports it.
func All() []Level { return []Level{Go, AVX2, AVX512, VNNI, NEON} }

// choose returns the level called name. If name is empty, it returns the best of the available
// levels, which is the last. If the level is unknown or not available, it returns an error and the
// best level.
func choose(name string, available []Level) (Level, error) {
	best := available[len(available)-1]
	if name == "" {
		return best, nil
	}
	for _, l := range available {
		if l.String() == name {
			return l, nil
		}
	}
	for _, l := range All() {
		if l.String() == name {
			return best, fmt.Errorf("%s=%s: not available on this machine, using %s", Env, name, best)
		}
	}
	return best, fmt.Errorf("%s=%q: unknown, expected one of %s; using %s", Env, name, strings.Join(names[:], ", "), best)
}
