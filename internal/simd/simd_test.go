package simd

import (
	"os"
	"testing"
)

func TestChoose(t *testing.T) {
	f := func(name string, available []Level, want Level, ok bool) {
		t.Helper()
		got, err := choose(name, available)
		if got != want || (err == nil) != ok {
			t.Errorf("choose(%q, %s) = %s, %v; want %s, ok %v", name, available, got, err, want, ok)
		}
	}
	amd64, old, arm64 := []Level{Go, AVX2, AVX512, VNNI}, []Level{Go}, []Level{Go, NEON}
	f("", old, Go, true)
	f("", amd64, VNNI, true)
	f("", arm64, NEON, true)
	f("go", amd64, Go, true)
	f("avx2", amd64, AVX2, true)
	f("avx2", amd64[:2], AVX2, true)
	f("avx2", old, Go, false)
	f("avx2", arm64, NEON, false)
	f("avx512", amd64, AVX512, true)
	f("avx512vnni", amd64[:3], AVX512, false)
	f("neon", amd64, VNNI, false)
	f("sse", amd64, VNNI, false)
	f("AVX2", amd64, VNNI, false)
}

func TestAvailableBeginsWithGo(t *testing.T) {
	levels := Available()
	if levels[0] != Go {
		t.Errorf("the levels are %s, expected Go first", levels)
	}
	for _, l := range All() {
		t.Logf("%s", l)
	}
}

// TestEnv checks that the level named in the environment is in use. A run that is meant to test one
// level must not silently test another.
func TestEnv(t *testing.T) {
	if name := os.Getenv(Env); name != "" && Chosen.String() != name {
		t.Errorf("%s=%s, but %s is in use: %v", Env, name, Chosen, Err())
	}
}
