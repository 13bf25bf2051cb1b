//go:build !race

package simd_test

import (
	"debug/elf"
	"debug/gosym"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/cpu"

	"github.com/vectord/vectord/internal/simd"
)

// TestEveryBrokenKernelIsSwitchedOff breaks one kernel after the other in a copy of this program,
// so that the kernel returns at once. The copy must notice that when it starts, and use a lower
// level. So the test also fails for a new kernel that no trial calls.
func TestEveryBrokenKernelIsSwitchedOff(t *testing.T) {
	const ret = 0xc3
	self := must(os.Executable())
	program, offsets := must(os.ReadFile(self)), assemblyOffsets(t, self)
	path := filepath.Join(t.TempDir(), "broken")
	start := func(level simd.Level) (string, error) {
		if err := os.WriteFile(path, program, 0o700); err != nil {
			t.Fatal(err)
		}
		cmd := exec.CommandContext(t.Context(), path, "-test.run=^TestKernelsAgreeWithGo$")
		cmd.Env = append(os.Environ(), simd.Env+"="+level.String())
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	available := simd.Available()
	for _, level := range available {
		if out, err := start(level); err != nil {
			t.Fatalf("%s, with no broken kernel: %v\n%s", level, err, out)
		}
	}
	for _, kernel := range kernelNames(t) {
		level := levelOf(kernel)
		at := slices.Index(available, level)
		if at < 0 || strings.Contains(kernel, ".prefetch") || // which computes nothing
			strings.HasSuffix(kernel, ".planesAVX512") && !cpu.X86.HasAVX512VPOPCNTDQ {
			continue
		}
		offset, ok := offsets[kernel]
		if !ok {
			t.Errorf("%s is not in the program: no trial calls it, or kernels_test.go lacks its package", kernel)
			continue
		}
		old := program[offset]
		program[offset] = ret
		out, _ := start(level)
		program[offset] = old
		if !slices.ContainsFunc(available[:at], func(lower simd.Level) bool {
			return strings.Contains(out, fmt.Sprintf("fell back to %s: [kernels for %s: ", lower, level))
		}) {
			t.Errorf("%s was broken, but not switched off:\n%s", kernel, out)
		}
	}
}

func levelOf(kernel string) simd.Level {
	switch {
	case strings.HasSuffix(kernel, "VNNI"):
		return simd.VNNI
	case strings.HasSuffix(kernel, "AVX512"):
		return simd.AVX512
	}
	return simd.AVX2
}

// kernelNames returns the full names of all functions in the module's assembly files for amd64.
func kernelNames(t *testing.T) (names []string) {
	const root = "../../"
	text := regexp.MustCompile(`(?m)^TEXT ·(\w+)`)
	for _, folders := range []string{"*", "*/*", "*/*/*", "*/*/*/*"} {
		for _, file := range must(filepath.Glob(root + folders + "/*_amd64.s")) {
			pkg := "github.com/vectord/vectord/" + strings.TrimPrefix(filepath.Dir(file), root)
			for _, m := range text.FindAllSubmatch(must(os.ReadFile(file)), -1) {
				names = append(names, pkg+"."+string(m[1]))
			}
		}
	}
	if len(names) == 0 {
		t.Fatal("found no kernels")
	}
	return names
}

// assemblyOffsets returns where the functions written in assembly begin in the file of a program.
func assemblyOffsets(t *testing.T, path string) map[string]uint64 {
	f := must(elf.Open(path))
	defer f.Close()
	text, lines := f.Section(".text"), f.Section(".gopclntab")
	if lines == nil || f.Section(".interp") != nil {
		t.Skip("the program is not linked statically, so its table of functions may be elsewhere")
	}
	table := must(gosym.NewTable(nil, gosym.NewLineTable(must(lines.Data()), text.Addr)))
	offsets := map[string]uint64{}
	for _, fn := range table.Funcs {
		if file, _, _ := table.PCToLine(fn.Entry); strings.HasSuffix(file, ".s") {
			offsets[fn.Name] = fn.Entry - text.Addr + text.Offset
		}
	}
	return offsets
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
