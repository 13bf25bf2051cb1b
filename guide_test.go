package vectord_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const module = "github.com/vectord/vectord"

// guideBlocks returns the code blocks of one language in the guide.
func guideBlocks(t *testing.T, language string) (blocks []string) {
	t.Helper()
	block := regexp.MustCompile("(?s)```" + language + "\n(.*?)```")
	for _, found := range block.FindAllStringSubmatch(readFile(t, "docs/guides/go-library.md"), -1) {
		blocks = append(blocks, found[1])
	}
	if len(blocks) == 0 {
		t.Fatalf("the guide has no block of %s", language)
	}
	return blocks
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	content, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// TestProgramOfAnotherModule builds and runs the first program of the guide, without a network.
func TestProgramOfAnotherModule(t *testing.T) {
	root, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	// The module starts with our requirements. To find them itself, the go command would load
	// modules that this test does not need, and that may not be in the cache.
	goMod := strings.Replace(readFile(t, "go.mod"), "module "+module, "module example.com/hello", 1)
	dir := t.TempDir()
	for name, content := range map[string]string{
		"go.mod":  goMod + "\nrequire " + module + " v0.0.0\n",
		"go.sum":  readFile(t, "go.sum"),
		"main.go": guideBlocks(t, "go")[0],
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	run := func(name string, args ...string) string {
		t.Helper()
		command := exec.CommandContext(t.Context(), name, args...)
		command.Dir = dir
		command.Env = append(command.Environ(), "GOFLAGS="+os.Getenv("GOFLAGS")+" -mod=mod", "GOPROXY=off", "GOWORK=off")
		output, err := command.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", command, err, output)
		}
		return string(output)
	}
	run("go", "mod", "edit", "-replace", module+"="+root)
	run("go", "build", "-buildvcs=false", "-ldflags=-w", "-o", "hello")
	for range 2 { // the second run finds the data of the first
		if got, want := run(filepath.Join(dir, "hello")), guideBlocks(t, "console")[0]; got != want {
			t.Errorf("the program prints %q, want %q", got, want)
		}
	}
	packages := run("go", "list", "-deps")
	for _, unwanted := range []string{module + "/server", "github.com/valyala/fasthttp", "google.golang.org/grpc"} {
		if strings.Contains(packages, unwanted) {
			t.Errorf("the program links %s", unwanted)
		}
	}
}

func TestGuideQuotesTheExamples(t *testing.T) {
	words := func(code string) string { return strings.Join(strings.Fields(code), " ") }
	examples := words(readFile(t, "example_test.go") + readFile(t, "worker/example_test.go"))
	for _, block := range guideBlocks(t, "go")[1:] {
		if !strings.Contains(examples, words(block)) {
			t.Errorf("the examples lack this code of the guide:\n%s", block)
		}
	}
}
