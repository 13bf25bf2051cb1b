package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"testing"
)

// TestIfsTestWhatTheyAssign finds statements such as "if n += k; err != nil". A reader expects the
// condition to be about the statement before it, so these are two statements.
func TestIfsTestWhatTheyAssign(t *testing.T) {
	packages, err := list("linux/amd64")
	if err != nil {
		t.Fatal(err)
	}
	files := token.NewFileSet()
	for _, p := range packages {
		for _, name := range slices.Concat(p.GoFiles, p.TestGoFiles, p.XTestGoFiles, p.IgnoredGoFiles) {
			file, err := parser.ParseFile(files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			for n := range ast.Preorder(file) {
				if s, ok := n.(*ast.IfStmt); ok && s.Init != nil && !testsAssigned(s) {
					t.Errorf("%s: the condition does not use what the statement before it assigns", files.Position(s.Pos()))
				}
			}
		}
	}
}

func testsAssigned(s *ast.IfStmt) bool {
	var targets []ast.Expr
	switch init := s.Init.(type) {
	case *ast.AssignStmt:
		targets = init.Lhs
	case *ast.IncDecStmt:
		targets = []ast.Expr{init.X}
	}
	assigned := map[string]bool{}
	for _, target := range targets {
		if pointer, ok := target.(*ast.StarExpr); ok {
			target = pointer.X
		}
		assigned[types.ExprString(target)] = true
	}
	for n := range ast.Preorder(s.Cond) {
		if e, ok := n.(ast.Expr); ok && assigned[types.ExprString(e)] {
			return true
		}
	}
	return false
}
