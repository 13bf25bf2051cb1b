package vectord_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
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

// TestProgramOfAnotherModule builds and runs the first program of the guide. It may download
// go.mod files, because a workspace reads the go.mod of every dependency, even of an unused one.
func TestProgramOfAnotherModule(t *testing.T) {
	root, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	// In a workspace, the compiler reuses our packages from its cache. With a replace directive they
	// would get a version, and so be compiled again.
	version := regexp.MustCompile(`(?m)^go .*\n`).FindString(readFile(t, "go.mod"))
	dir := t.TempDir()
	for name, content := range map[string]string{
		"go.mod":  "module example.com/hello\n" + version,
		"go.work": version + "use .\nuse " + strconv.Quote(root) + "\n",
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
		command.Env = append(command.Environ(), "GOWORK="+filepath.Join(dir, "go.work"))
		output, err := command.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", command, err, output)
		}
		return string(output)
	}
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
