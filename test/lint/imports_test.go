package lint

import (
	"errors"
	"fmt"
	"go/build"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/vectord/vectord"

// layers lists the top-level folders from the top down; "." is the root package. A package may
// import packages of its own folder and of the folders after it. Tests may import any layer, so
// that they can run a part against a real server.
var layers = []string{"cmd", "test", "bench", "deploy", "examples", "daemon", "vectordtest", ".", "node", "server", "importer", "worker", "client", "memory",
	"flags", "engine", "scheduler", "replication", "storage", "index", "models", "internal", "api", "docs", "web"}

// owners lists modules that only certain packages may import. All packages may import modules that
// are not listed.
var owners = map[string][]string{
	"github.com/pelletier/go-toml":      {"cmd/vectord/internal/assistant"},
	"github.com/tailscale/hujson":       {"cmd/vectord/internal/assistant"},
	"modernc.org/sqlite":                {"cmd/vectord/internal/assistant"},
	"github.com/alecthomas/kong":        {"cmd/vectord", "bench/lab"},
	"github.com/apache/arrow-go":        {"importer/table"},
	"github.com/blevesearch":            {"internal/text"},
	"github.com/git-pkgs/gitignore":     {"importer/folder"},
	"github.com/klippa-app/go-pdfium":   {"importer/folder"},
	"github.com/tetratelabs/wazero":     {"importer/folder"},
	"github.com/boltdb/bolt":            {"replication"},
	"github.com/clipperhouse/uax29":     {"models/embedding/unigram", "internal/text"},
	"github.com/cockroachdb/datadriven": nil, // tests only
	"github.com/cockroachdb/pebble": {"storage", "replication/raftgroup", "replication/logstore",
		"replication/pbft/ledger", "internal/durable"},
	"github.com/fasthttp":              {"server"},
	"github.com/goccy/go-yaml":         {"cmd/vectord", "importer"},
	"github.com/golang-jwt/jwt":        {"internal/auth/token"},
	"github.com/google/jsonschema-go":  {"server/mcp"},
	"github.com/grafana":               nil, // tests only
	"github.com/google/pprof":          {"bench/suite"},
	"github.com/hashicorp/go-hclog":    {"replication"},
	"github.com/hashicorp/memberlist":  {"replication/gossip"},
	"github.com/hashicorp/raft":        {"replication"},
	"github.com/hashicorp/raft-boltdb": {"replication"},
	"github.com/minio/minio-go":        {"cmd/vectord"},
	"github.com/modelcontextprotocol":  {"server/mcp", "test/mcp"},
	"github.com/parquet-go":            {"importer/table"},
	"github.com/santhosh-tekuri":       {"test/apicheck"},
	"github.com/standard-webhooks":     {"node", "scheduler/webhook"},
	"github.com/tinylib/msgp":          {"internal/wire"},
	"github.com/valyala/fasthttp":      {"server"},
	"github.com/valyala/fastjson":      {"internal/payload"},
	"github.com/xuri/excelize":         {"importer/convert"},
	"github.com/yuin/goldmark":         {"models/passages"},
	"go.etcd.io/bbolt":                 {"replication"},
	"go.etcd.io/raft":                  {"replication"},
	"github.com/open-feature":          nil, // tests only
	"github.com/qdrant/go-client":      {"server/grpc", "test/system", "deploy/proxies"},
	"go.opentelemetry.io/otel":         {"cmd/vectord", "daemon", "node", "internal/tracing", "server"},
	"google.golang.org/grpc":           {"server/grpc", "test/system"},
	"google.golang.org/protobuf":       {"cmd/vectord", "models/embedding/bert", "server/grpc", "test/system"},
	"go.uber.org/goleak":               nil, // tests only
	"pgregory.net/rapid":               nil, // tests only
	"github.com/rogpeppe/go-internal":  nil, // tests only
}

// TestImportsPointDown checks all packages for every supported platform, including files that are
// only built for one of them.
func TestImportsPointDown(t *testing.T) {
	for _, platform := range []string{"linux/amd64", "linux/arm64", "darwin/arm64"} {
		packages, err := list(platform)
		if err != nil || len(packages) < len(layers) {
			t.Fatalf("%s: found %d packages: %v", platform, len(packages), err)
		}
		for _, p := range packages {
			for _, v := range violations(p) {
				t.Errorf("%s: %s", platform, v)
			}
		}
	}
}

func TestViolationsAreReported(t *testing.T) {
	f := func(p build.Package, want string) {
		t.Helper()
		p.ImportPath = path.Join(module, p.ImportPath)
		got := strings.Join(violations(&p), "\n")
		if want == "" && got != "" || !strings.Contains(got, want) {
			t.Errorf("violations of %s: got %q, want %q in it", p.ImportPath, got, want)
		}
	}
	imports := func(paths ...string) []string { return paths }
	f(build.Package{Imports: imports("fmt", module+"/node")}, "")
	f(build.Package{ImportPath: "node", Imports: imports(module)}, "a layer above")
	f(build.Package{ImportPath: "index/hnsw", Imports: imports(module+"/api", module+"/index/quant")}, "")
	f(build.Package{ImportPath: "index", Imports: imports(module + "/storage")}, "a layer above")
	f(build.Package{ImportPath: "client", XTestImports: imports(module + "/server")}, "")
	f(build.Package{ImportPath: "server", Imports: imports(module + "/internal/testutil")}, "only tests may")
	f(build.Package{ImportPath: "storage", Imports: imports("github.com/cockroachdb/pebble/v2/vfs")}, "")
	f(build.Package{ImportPath: "engine", TestImports: imports("github.com/cockroachdb/pebble/v2/vfs")}, "only storage, ")
	f(build.Package{ImportPath: "client", Imports: imports("github.com/valyala/fasthttp")}, "only server may")
	f(build.Package{ImportPath: "engine", TestImports: imports("pgregory.net/rapid")}, "")
	f(build.Package{ImportPath: "engine", Imports: imports("pgregory.net/rapid")}, "only tests may")
	f(build.Package{ImportPath: "indexes"}, "is in no layer")
}

// list returns the packages of the module as they are built for a platform. It reads the sources
// itself instead of calling `go list`. Otherwise `go test` would return a cached result after a
// change, because it only tracks files that the test process itself opens.
func list(platform string) ([]*build.Package, error) {
	const root = "../.."
	platformBuild := build.Default
	platformBuild.GOOS, platformBuild.GOARCH, _ = strings.Cut(platform, "/")
	platformBuild.CgoEnabled = false
	var packages []*build.Package
	err := filepath.WalkDir(root, func(dir string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return err
		}
		if dir != root {
			if name := entry.Name(); name[0] == '.' || name[0] == '_' || name == "testdata" || name == "node_modules" {
				return fs.SkipDir
			}
			if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
				return fs.SkipDir // another module
			}
		}
		// Ignore errors in sources, which the compiler reports. Their imports are checked all the
		// same.
		p, err := platformBuild.ImportDir(dir, 0)
		if _, none := errors.AsType[*build.NoGoError](err); none {
			return nil
		}
		below, err := filepath.Rel(root, dir)
		p.ImportPath = path.Join(module, filepath.ToSlash(below))
		packages = append(packages, p)
		return err
	})
	return packages, err
}

// violations returns one line for every import of p that layers or owners forbid.
func violations(p *build.Package) (found []string) {
	name := relative(p.ImportPath)
	if layerOf(name) < 0 {
		return []string{fmt.Sprintf("package %s is in no layer: add its folder to the list in test/lint", name)}
	}
	for _, path := range p.Imports {
		if reason := forbidden(name, path, false); reason != "" {
			found = append(found, fmt.Sprintf("%s may not import %s: %s", name, path, reason))
		}
	}
	for _, path := range slices.Concat(p.TestImports, p.XTestImports) {
		if reason := forbidden(name, path, true); reason != "" {
			found = append(found, fmt.Sprintf("the tests of %s may not import %s: %s", name, path, reason))
		}
	}
	return found
}

func layerOf(pkg string) int {
	return slices.IndexFunc(layers, func(layer string) bool { return within(pkg, layer) })
}

// forbidden says why the package name may not import path, or returns "" if it may.
func forbidden(name, path string, inTest bool) string {
	if within(path, module) {
		switch target := relative(path); {
		case inTest:
		case layerOf(target) < layerOf(name):
			return "it is in a layer above"
		case helpsTests(target) && !helpsTests(name) && !within(name, "test"):
			return "only tests may"
		}
		return ""
	}
	for owned, by := range owners {
		switch {
		case !within(path, owned) || inTest && by == nil:
		case by == nil:
			return "only tests may"
		case !slices.ContainsFunc(by, func(pkg string) bool { return within(name, pkg) }):
			return fmt.Sprintf("only %s may", strings.Join(by, ", "))
		}
	}
	return ""
}

// helpsTests reports whether a package is only for tests, such as storage/storagetest.
func helpsTests(pkg string) bool {
	return within(pkg, "internal/testutil") || strings.HasSuffix(pkg, "test")
}

// relative converts an import path of this module to a path relative to its root, which is ".".
func relative(path string) string {
	if path == module {
		return "."
	}
	return strings.TrimPrefix(path, module+"/")
}

// within reports whether path is dir or below it. Only the root itself is within ".".
func within(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, dir+"/")
}
