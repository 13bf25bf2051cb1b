package arch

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

// A rule says which other packages of this module a package and its subpackages may import; "." is
// the root package. Every package may import its own subpackages, and every test may import
// internal/eventually.
type rule struct {
	pkg     string
	imports []string
	tests   []string // additional imports allowed in tests
}

// rules has a line for every package of the module. A new package without a line fails the test, so
// that its author decides what it may import.
var rules = []rule{
	{pkg: ".", imports: []string{"internal/datetime", "internal/toposort"}},
	{pkg: "index", imports: []string{".", "internal/yield"}},
	{pkg: "replication/transport", imports: []string{"."}},
	{pkg: "storage", imports: []string{".", "internal/escapes", "internal/fsync", "internal/synced"}},
	{pkg: "replication/logstore", imports: []string{".", "internal/fsync", "internal/synced"},
		tests: []string{"storage"}},
	{pkg: "replication/group", imports: []string{".", "internal/binary", "internal/fsync", "internal/span", "replication"},
		tests: []string{"replication/logstore"}},
	{pkg: "replication/pbft/ledger", imports: []string{".", "internal/binary", "internal/fsync", "internal/synced", "replication",
		"replication/pbft"}},
	{pkg: "replication/pbft", imports: []string{"internal/binary"}},
	{pkg: "replication/gossip", imports: []string{".", "internal/binary", "replication/transport"}},
	{pkg: "replication", imports: []string{".", "internal/span"}},
	{pkg: "scheduler/pool", imports: []string{"."}},
	{pkg: "schedules", imports: []string{"."}},
	{pkg: "webhooks", imports: []string{"."}},
	{pkg: "scheduler/format", imports: []string{".", "internal/binary", "internal/crosslog"}},
	{pkg: "scheduler/limits", imports: []string{"."}},
	{pkg: "scheduler/load", imports: []string{"."}},
	{pkg: "scheduler/median"},
	{pkg: "scheduler/refuse", imports: []string{"."}},
	{pkg: "scheduler/sorted"},
	{pkg: "scheduler/metrics", imports: []string{"."}},
	{pkg: "scheduler/events", imports: []string{"."}},
	{pkg: "scheduler/listing", imports: []string{".", "engine/payload", "scheduler/format", "storage"}},
	{pkg: "scheduler/ready", imports: []string{".", "internal/binary", "scheduler/sorted"}},
	{pkg: "scheduler/affinity", imports: []string{".", "index"}},
	{pkg: "scheduler/states", imports: []string{".", "internal/binary", "internal/requests", "scheduler/format", "storage"}},
	{pkg: "scheduler/salvage", imports: []string{".", "scheduler/format", "scheduler/listing", "storage"}},
	{pkg: "scheduler/outbox", imports: []string{".", "internal/crosslog", "scheduler/format", "storage"}},
	{pkg: "scheduler", imports: []string{".", "internal/answers", "internal/binary", "internal/clock", "internal/crosslog", "internal/requests", "storage"},
		tests: []string{"engine/payload", "internal/node"}},
	{pkg: "engine/payload", imports: []string{".", "index/field", "internal/escapes", "internal/text"}, tests: []string{"internal/model"}},
	{pkg: "engine/fields", imports: []string{".", "engine/payload", "index", "internal/text", "storage"}},
	{pkg: "engine/ranking", imports: []string{".", "engine/payload", "internal/admission"}},
	{pkg: "engine/budget", imports: []string{".", "engine/vectors"}},
	{pkg: "engine/strict", imports: []string{".", "engine/fields", "internal/requests"}},
	{pkg: "engine/recall", imports: []string{".", "engine/vectors", "index", "internal/yield"}},
	{pkg: "engine/snapshot", imports: []string{".", "internal/binary", "storage"}},
	{pkg: "engine/vectors", imports: []string{".", "index", "internal/admission", "internal/yield", "storage"}},
	{pkg: "engine/commands", imports: []string{".", "internal/binary", "internal/crosslog"}},
	{pkg: "engine/layout", imports: []string{".", "index", "internal/admission"}, tests: []string{"bench/dataset", "bench/words"}},
	{pkg: "engine/texts", imports: []string{".", "engine/vectors", "internal/text"}},
	{pkg: "engine/placed", imports: []string{".", "engine/catalog", "engine/commands", "engine/memory", "engine/query", "engine/reshard",
		"engine/schema", "internal/crosslog", "internal/requests"}},
	{pkg: "engine/reshard", imports: []string{".", "engine/schema", "internal/crosslog", "storage"}},
	{pkg: "engine/schema", imports: []string{".", "engine/fields", "engine/payload", "engine/vectors", "storage"}},
	{pkg: "engine/shard", imports: []string{".", "engine/fields", "engine/payload", "engine/ranking", "engine/recall",
		"engine/schema", "engine/snapshot", "engine/vectors", "index", "internal/admission", "internal/requests", "internal/span",
		"internal/yield", "storage"}},
	{pkg: "engine/catalog", imports: []string{".", "engine/fields", "engine/recall", "engine/reshard", "engine/schema", "engine/shard",
		"engine/strict", "engine/vectors"}},
	{pkg: "engine/query", imports: []string{".", "engine/catalog", "engine/fields", "engine/layout", "engine/payload", "engine/ranking",
		"engine/recall", "engine/schema", "engine/shard", "engine/strict", "engine/texts", "engine/vectors", "index",
		"internal/admission", "internal/crosslog", "internal/requests", "storage"}},
	{pkg: "engine/memory", imports: []string{".", "engine/catalog", "engine/commands", "engine/payload", "engine/query",
		"engine/schema", "engine/shard", "internal/binary", "storage"}},
	{pkg: "engine", imports: []string{".", "index", "internal/admission", "internal/binary", "internal/crosslog", "internal/history", "internal/requests",
		"internal/settings", "internal/slow", "internal/text", "internal/yield", "storage"},
		tests: []string{"replication", "internal/model", "bench/zoo"}},
	{pkg: "flags", imports: []string{".", "engine/payload"}},
	{pkg: "server/grpc", imports: []string{".", "internal/access", "internal/backend", "internal/conns", "internal/requests",
		"internal/decoded", "internal/share"},
		tests: []string{"internal/model", "internal/node", "internal/token", "server"}},
	{pkg: "server/tcp", imports: []string{".", "internal/access", "internal/backend", "internal/conns", "internal/requests",
		"internal/decoded", "internal/share", "internal/wire"},
		tests: []string{"client", "internal/model", "internal/token"}},
	{pkg: "server/mcp", imports: []string{".", "internal/access", "internal/answers", "internal/backend", "internal/requests", "internal/scope"},
		tests: []string{"internal/model", "internal/share", "internal/token", "server"}},
	{pkg: "server/apidoc", imports: []string{".", "internal/access", "internal/wire"}},
	{pkg: "server/coding"},
	{pkg: "server/connection", imports: []string{"internal/arrival", "internal/conns", "internal/share"}},
	{pkg: "server/dashboard"},
	{pkg: "server/hosts"},
	{pkg: "server/telemetry", imports: []string{".", "internal/backend", "internal/rest"}},
	{pkg: "server", imports: []string{".", "internal/access", "internal/admission", "internal/backend", "internal/conns", "internal/demo",
		"internal/decoded", "internal/health", "internal/history", "internal/nearest", "internal/overview", "internal/requests", "internal/slow",
		"internal/rest", "internal/share", "internal/wire", "internal/yield"},
		tests: []string{"flags", "internal/model", "internal/openapi", "internal/token"}},
	{pkg: "client", imports: []string{".", "internal/floats", "internal/rest", "internal/wire"},
		tests: []string{"flags", "server", "internal/model", "internal/openapi"}},
	{pkg: "bench/dataset", imports: []string{".", "client", "internal/rest"}},
	{pkg: "bench/zoo", imports: []string{".", "index", "bench/dataset", "bench/words"}},
	{pkg: "bench/lab", imports: []string{".", "bench", "index", "internal/node"}},
	{pkg: "bench/plot"},
	{pkg: "bench/suite", imports: []string{"bench/plot"}},
	{pkg: "bench/nodes", imports: []string{".", "client", "internal/node", "replication/gossip", "replication/transport"}},
	{pkg: "bench/peers/encoder", imports: []string{"internal/embed"}},
	{pkg: "bench", imports: []string{".", "index", "client", "internal/arrival"},
		tests: []string{"server", "internal/model", "internal/wire"}},
	{pkg: "internal/admission", imports: []string{".", "internal/span", "internal/yield"}},
	{pkg: "internal/backend", imports: []string{".", "internal/slow"}},
	{pkg: "internal/health", imports: []string{"."}},
	{pkg: "internal/overview", imports: []string{".", "internal/backend", "internal/health"}, tests: []string{"internal/model"}},
	{pkg: "internal/slow", imports: []string{"."}},
	{pkg: "internal/binary"},
	{pkg: "internal/clock"},
	{pkg: "internal/arrival", imports: []string{"internal/conns"}},
	{pkg: "internal/conns", imports: []string{"internal/share", "internal/yield"}},
	{pkg: "internal/share", imports: []string{"."}},
	{pkg: "internal/crosslog", imports: []string{"."}},
	{pkg: "internal/datetime"},
	{pkg: "internal/decoded", tests: []string{".", "engine/payload", "internal/rest", "internal/share"}},
	{pkg: "internal/demo", imports: []string{".", "docs", "internal/backend"}, tests: []string{"internal/node"}},
	{pkg: "internal/history"},
	{pkg: "docs"},
	{pkg: "internal/access", imports: []string{".", "internal/answers", "internal/backend", "internal/requests", "internal/share",
		"internal/token"}, tests: []string{"internal/model"}},
	{pkg: "internal/answers", imports: []string{".", "internal/requests"}},
	{pkg: "internal/arch"},
	{pkg: "internal/config", imports: []string{".", "internal/nearest"}},
	{pkg: "internal/nearest"},
	{pkg: "internal/embed/bert", imports: []string{"index/simd"}},
	{pkg: "internal/embed/unigram"},
	{pkg: "internal/embed", imports: []string{".", "internal/endpoint"}},
	{pkg: "internal/endpoint", imports: []string{"."}},
	{pkg: "internal/facts", imports: []string{".", "internal/backend", "internal/endpoint"}},
	{pkg: "internal/eventually"},
	{pkg: "internal/floats", imports: []string{"."}},
	{pkg: "internal/escapes"},
	{pkg: "internal/fsync", imports: []string{"internal/yield"}},
	{pkg: "internal/model", imports: []string{".", "internal/settings", "internal/slow", "internal/text"}},
	{pkg: "internal/node", imports: []string{".", "engine", "flags", "index", "internal/access", "internal/admission", "internal/embed",
		"internal/clock", "internal/health", "internal/history", "internal/overview", "internal/replica", "internal/requests", "internal/shards", "replication/gossip", "replication/group", "replication/logstore",
		"replication/pbft/ledger", "replication/transport", "scheduler", "schedules", "server", "storage", "webhooks"},
		tests: []string{"bench/glosses", "client", "internal/backend", "internal/model", "internal/openapi", "internal/token"}},
	{pkg: "internal/openapi"},
	{pkg: "internal/plan", imports: []string{".", "engine/budget", "index/quant"}, tests: []string{"bench/dataset", "internal/node"}},
	{pkg: "internal/synced", imports: []string{"internal/fsync"}},
	{pkg: "internal/replica", imports: []string{".", "engine", "internal/clock", "engine/budget", "internal/crosslog", "internal/requests", "replication", "replication/group",
		"replication/pbft/ledger", "replication/transport", "scheduler", "scheduler/format", "storage"}},
	{pkg: "internal/requests"},
	{pkg: "internal/scope", imports: []string{"."}},
	{pkg: "internal/settings", imports: []string{"."}},
	{pkg: "internal/shards", imports: []string{".", "engine", "internal/admission", "internal/crosslog", "internal/clock", "internal/health", "internal/replica", "internal/requests", "replication/group",
		"internal/span", "replication/logstore", "replication/transport", "scheduler"}},
	{pkg: "internal/warnings", imports: []string{"."}},
	{pkg: "internal/rest", imports: []string{".", "internal/floats", "internal/health", "internal/scope", "internal/warnings", "internal/wire", "internal/yield"}},
	{pkg: "internal/token", imports: []string{".", "internal/scope"}},
	{pkg: "internal/wire", imports: []string{".", "internal/decoded"}},
	{pkg: "internal/text", imports: []string{"."}},
	{pkg: "internal/span"},
	{pkg: "internal/toposort"},
	{pkg: "internal/tracing", imports: []string{".", "internal/span"}},
	{pkg: "internal/yield"},
	{pkg: "cmd/vectord", imports: []string{".", "bench", "client", "cmd/vectord/cli", "cmd/vectord/operate", "index/simd", "internal/access", "internal/config", "internal/embed", "internal/facts", "internal/clock", "internal/health", "internal/node", "internal/overview", "internal/plan", "internal/rest", "internal/token",
		"internal/share", "internal/tracing", "replication/logstore", "replication/pbft/ledger", "replication/transport", "scheduler", "server", "web"},
		tests: []string{"internal/model", "internal/wire", "replication/pbft"}},
	{pkg: "cmd/vectord/cli", imports: []string{"client"}},
	{pkg: "cmd/vectord/operate", imports: []string{".", "client", "cmd/vectord/cli", "internal/rest"}},
	{pkg: "deploy/monitoring"},
	{pkg: "web"},
	{pkg: "test/mcp", imports: []string{".", "internal/node", "server"}},
	{pkg: "test/soak", imports: []string{".", "client"}},
	{pkg: "test/crash", tests: []string{".", "client", "internal/wire", "storage"}},
	{pkg: "test", imports: []string{"internal/openapi"}},
}

// owners lists modules that only certain packages may import. All packages may import modules that
// are not listed, except the root package, which imports no other modules.
var owners = map[string][]string{
	"github.com/alecthomas/kong":        {"cmd/vectord", "bench/lab"},
	"github.com/blevesearch":            {"internal/text"},
	"github.com/boltdb/bolt":            {"replication"},
	"github.com/clipperhouse/uax29":     {"internal/embed/unigram", "internal/text"},
	"github.com/cockroachdb/datadriven": nil, // tests only
	"github.com/cockroachdb/pebble": {"storage", "replication/group", "replication/logstore",
		"replication/pbft/ledger", "internal/fsync", "internal/synced"},
	"github.com/fasthttp":              {"server"},
	"github.com/goccy/go-yaml":         {"cmd/vectord", "internal/config"},
	"github.com/golang-jwt/jwt":        {"internal/token"},
	"github.com/google/jsonschema-go":  {"server/mcp"},
	"github.com/grafana":               nil, // tests only
	"github.com/google/pprof":          {"bench/suite"},
	"github.com/hashicorp/go-hclog":    {"replication"},
	"github.com/hashicorp/memberlist":  {"replication/gossip"},
	"github.com/hashicorp/raft":        {"replication"},
	"github.com/hashicorp/raft-boltdb": {"replication"},
	"github.com/minio/minio-go":        {"cmd/vectord"},
	"github.com/modelcontextprotocol":  {"server/mcp", "test/mcp"},
	"github.com/santhosh-tekuri":       {"internal/openapi"},
	"github.com/standard-webhooks":     {"internal/node", "webhooks"},
	"github.com/tinylib/msgp":          {"internal/wire"},
	"github.com/valyala/fasthttp":      {"server"},
	"github.com/valyala/fastjson":      {"engine/payload"},
	"go.etcd.io/bbolt":                 {"replication"},
	"go.etcd.io/raft":                  {"replication"},
	"github.com/open-feature":          nil, // tests only
	"github.com/qdrant/go-client":      {"server/grpc"},
	"go.opentelemetry.io/otel":         {"cmd/vectord", "internal/node", "internal/shards", "internal/span", "internal/tracing", "server"},
	"google.golang.org/grpc":           {"server/grpc"},
	"google.golang.org/protobuf":       {"cmd/vectord", "internal/embed/bert", "server/grpc"},
	"go.uber.org/goleak":               nil, // tests only
	"pgregory.net/rapid":               nil, // tests only
	"github.com/rogpeppe/go-internal":  nil, // tests only
}

// TestImports checks all packages for every supported platform, including files that are only built
// for one of them.
func TestImports(t *testing.T) {
	for _, platform := range []string{"linux/amd64", "linux/arm64", "darwin/arm64"} {
		packages, err := list(platform)
		if err != nil {
			t.Fatal(err)
		}
		if len(packages) < len(rules) {
			t.Fatalf("%s: found %d packages for %d rules", platform, len(packages), len(rules))
		}
		for _, p := range packages {
			for _, v := range violations(p) {
				t.Errorf("%s: %s", platform, v)
			}
		}
	}
}

// TestViolations checks that a violation of each kind of rule is reported.
func TestViolations(t *testing.T) {
	f := func(p build.Package, want string) {
		t.Helper()
		p.ImportPath = strings.TrimSuffix(module+"/"+p.ImportPath, "/")
		got := strings.Join(violations(&p), "\n")
		if want == "" && got != "" || !strings.Contains(got, want) {
			t.Errorf("violations of %s: got %q, want %q in it", p.ImportPath, got, want)
		}
	}
	imports := func(paths ...string) []string { return paths }
	f(build.Package{Imports: imports("fmt", "net/http")}, "")
	f(build.Package{Imports: imports("golang.org/x/sys/unix")}, "the root imports the standard library only")
	f(build.Package{Imports: imports(module + "/index")}, "may not import index")
	f(build.Package{ImportPath: "index/hnsw", Imports: imports(module, module+"/index/quant")}, "")
	f(build.Package{ImportPath: "index", Imports: imports(module + "/storage")}, "may not import storage")
	f(build.Package{ImportPath: "storage", Imports: imports(module + "/index/quant")}, "may not import index/quant")
	f(build.Package{ImportPath: "server", Imports: imports(module + "/engine")}, "may not import engine")
	f(build.Package{ImportPath: "server", TestImports: imports(module + "/internal/model")}, "")
	f(build.Package{ImportPath: "server", Imports: imports(module + "/internal/model")},
		"may not import internal/model")
	f(build.Package{ImportPath: "replication", XTestImports: imports(module + "/server")}, "may not import server")
	f(build.Package{ImportPath: "storage", Imports: imports("github.com/cockroachdb/pebble/v2/vfs")}, "")
	f(build.Package{ImportPath: "engine", Imports: imports("github.com/cockroachdb/pebble/v2")},
		"only storage, replication/group, replication/logstore, replication/pbft/ledger, internal/fsync, internal/synced may")
	f(build.Package{ImportPath: "engine", TestImports: imports("github.com/cockroachdb/pebble/v2/vfs")},
		"only storage, replication/group, replication/logstore, replication/pbft/ledger, internal/fsync, internal/synced may")
	f(build.Package{ImportPath: "client", Imports: imports("github.com/valyala/fasthttp")}, "only server may")
	f(build.Package{ImportPath: "engine", TestImports: imports("pgregory.net/rapid")}, "")
	f(build.Package{ImportPath: "engine", Imports: imports("pgregory.net/rapid")}, "only tests may")
	f(build.Package{ImportPath: "stray", Imports: imports("fmt")}, "has no rule")
	f(build.Package{ImportPath: "indexes"}, "has no rule")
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

// violations returns one line for every import of p that the rules forbid.
func violations(p *build.Package) []string {
	name := relative(p.ImportPath)
	i := slices.IndexFunc(rules, func(r rule) bool { return within(name, r.pkg) })
	if i < 0 {
		return []string{fmt.Sprintf("package %s has no rule in internal/arch: add the line that says what it may import", name)}
	}
	var found []string
	for _, path := range p.Imports {
		if err := rules[i].check(name, path, false); err != nil {
			found = append(found, err.Error())
		}
	}
	for _, path := range slices.Concat(p.TestImports, p.XTestImports) {
		if err := rules[i].check(name, path, true); err != nil {
			found = append(found, "in a test: "+err.Error())
		}
	}
	return found
}

// check returns an error if rule r forbids that package name imports path.
func (r rule) check(name, path string, inTest bool) error {
	if path == module || strings.HasPrefix(path, module+"/") {
		target := relative(path)
		allowed := func(pkg string) bool { return within(target, pkg) }
		if within(target, r.pkg) || slices.ContainsFunc(r.imports, allowed) ||
			inTest && (target == "internal/eventually" || slices.ContainsFunc(r.tests, allowed)) {
			return nil
		}
		return fmt.Errorf("%s may not import %s: the rules let it import %q", name, target, r.imports)
	}
	if first, _, _ := strings.Cut(path, "/"); !strings.Contains(first, ".") {
		return nil // the standard library
	}
	if name == "." {
		return fmt.Errorf("the root imports the standard library only, not %s", path)
	}
	for owned, by := range owners {
		if !within(path, owned) || inTest && by == nil {
			continue
		}
		if by == nil {
			return fmt.Errorf("%s may not import %s: only tests may", name, path)
		}
		if !slices.ContainsFunc(by, func(pkg string) bool { return within(name, pkg) }) {
			return fmt.Errorf("%s may not import %s: only %s may", name, path, strings.Join(by, ", "))
		}
	}
	return nil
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
