package engine

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestWall checks that the types of one side of the engine, and their methods, name no type of the
// other side. See wall.go.
func TestWall(t *testing.T) {
	node := []string{"Coordinator", "fanout", "runningWrite", "snapshotter", "staging"}
	log := []string{"DB", "Applier", "proposer", "proposal", "recovery", "budget", "versionGate", "handover",
		"pendingWrites", "pendingDriver", "fieldBuilder", "expirer", "stagingJanitor", "backfiller", "modelChecker"}
	files, seen := token.NewFileSet(), map[string]bool{}
	check := func(owner string, declaration ast.Node) {
		seen[owner] = true
		var forbidden []string
		switch {
		case slices.Contains(node, owner):
			forbidden = log
		case slices.Contains(log, owner):
			forbidden = node
		}
		ast.Inspect(declaration, func(n ast.Node) bool {
			if id, ok := n.(*ast.Ident); ok && slices.Contains(forbidden, id.Name) {
				t.Errorf("%s: %s names %s, which is on the other side", files.Position(id.Pos()), owner, id.Name)
			}
			return true
		})
	}
	paths, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.TypeSpec:
				check(n.Name.Name, n)
			case *ast.FuncDecl:
				check(receiverType(n), n)
			}
			return true
		})
	}
	for _, name := range slices.Concat(node, log) {
		if !seen[name] {
			t.Errorf("there is no type %s any more", name)
		}
	}
}

// receiverType returns the name of a method's type, and "" for a function.
func receiverType(f *ast.FuncDecl) string {
	if f.Recv == nil {
		return ""
	}
	receiver := f.Recv.List[0].Type
	if pointer, ok := receiver.(*ast.StarExpr); ok {
		receiver = pointer.X
	}
	if id, ok := receiver.(*ast.Ident); ok {
		return id.Name
	}
	return ""
}

// main returns the main DB, which only tests may see as a whole.
func (co *Coordinator) main() *DB { return co.db.(*DB) }
