package node

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

// TestDamagedLedger damages each kind of file in the folder of a ledger. Check must report that,
// and a server must return errors instead of ending the process.
func TestDamagedLedger(t *testing.T) {
	t.Parallel()
	p := newParties(t)
	for i := range p.nodes {
		p.start(i)
		defer p.stop(i)
	}
	if err := p.nodes[0].Engine().CreateCollection(background, "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	first := p.write(0, 1)
	p.stop(0)
	p.start(0) // moves the first batches into a table
	p.write(0, 2)
	for i := range p.nodes {
		p.stop(i)
	}
	intact := p.config(0).DataDir
	if report, err := Check(background, intact, quiet, nil); report.ProblemCount > 0 || err != nil {
		t.Fatalf("an intact member: %v, %v", report.Problems, err)
	}

	f := func(pattern string, damage func(path string) error, want string) {
		t.Helper()
		c := p.config(0)
		c.DataDir = filepath.Join(t.TempDir(), "data")
		if err := os.CopyFS(c.DataDir, os.DirFS(intact)); err != nil {
			t.Fatal(err)
		}
		paths, _ := filepath.Glob(filepath.Join(c.DataDir, ledgerDir, pattern))
		for _, path := range paths {
			if err := damage(path); err != nil {
				t.Fatal(err)
			}
		}
		report, err := Check(background, c.DataDir, quiet, nil)
		if err != nil || report.ProblemCount != 1 || !strings.Contains(report.Problems[0], want) {
			t.Errorf("%s: Check reports %q, %v; want %q", pattern, report.Problems, err, want)
		}
		n, err := Open(c)
		if err == nil {
			_, err = n.replica.Ledger.Proof(first)
			_ = n.Close()
		}
		if err == nil {
			t.Errorf("%s: a server notices nothing", pattern)
		}
	}
	flip := func(path string) error {
		b, err := os.ReadFile(path)
		if err != nil || len(b) < 40 {
			return err
		}
		b[30] ^= 1
		return os.WriteFile(path, b, 0o600)
	}
	f("log/*.sst", flip, "is damaged")
	f("log/*.log", flip, "ledger: ")
	f("log", os.RemoveAll, "is missing")
	f("members", flip, "does not fit the members' keys")
	f("members", os.Remove, "members")
}
