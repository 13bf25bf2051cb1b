package ledger

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logversion"
)

// TestMembers checks that a list of members is read as it was written, and that wrong ones are
// refused.
func TestMembers(t *testing.T) {
	dir := t.TempDir()
	var lines []string
	for i := range 4 {
		key, err := CreateKey(filepath.Join(dir, fmt.Sprint(i)))
		if err != nil {
			t.Fatal(err)
		}
		lines = append(lines, Member{Address: fmt.Sprintf("10.0.0.%d:1", i), Key: key}.String())
	}
	file := filepath.Join(dir, "members")
	read := func(lines ...string) (Group, error) {
		if err := os.WriteFile(file, []byte(strings.Join(lines, "\n")), 0o600); err != nil {
			t.Fatal(err)
		}
		return ReadMembers(file)
	}
	g, err := read(append([]string{"# ours", ""}, lines...)...)
	if err != nil || g.ID == 0 || g.Members[3].String() != lines[3] {
		t.Fatalf("got %+v (%v)", g, err)
	}
	key, err := ReadKey(filepath.Join(dir, "2"))
	if err != nil {
		t.Fatal(err)
	}
	if self, err := g.Find(key); self != 2 || err != nil {
		t.Errorf("the key belongs to member %d (%v), want 2", self, err)
	}
	refuse := func(want string, lines ...string) {
		t.Helper()
		if _, err := read(lines...); api.KindOf(err) != api.KindInvalid || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if named, err := read(append(lines, fmt.Sprint("version ", logversion.First))...); err != nil || named.ID != g.ID {
		t.Errorf("with the default version, the ID %d becomes %d (%v)", g.ID, named.ID, err)
	}
	if later := (Group{Members: g.Members, Version: g.Version + 1}); later.derivedID() == g.ID {
		t.Error("members with different versions would accept each other's messages")
	}
	refuse("knows the versions", fmt.Sprint("version ", logversion.Newest+1))
	refuse("knows the versions", "version 5")
	refuse("has 3 members", lines[:3]...)
	refuse("line 2: the same address or key as member 0", lines[0], lines[0])
	refuse("expected an address, a space", "10.0.0.1:1")
	refuse("expected HOST:PORT", "10.0.0.1 x")
	refuse("is not a public key", "10.0.0.1:1 x")

	if _, err := CreateKey(filepath.Join(dir, "2")); api.KindOf(err) != api.KindExists {
		t.Errorf("a key is overwritten: %v", err)
	}
	if _, err := ReadKey(file); api.KindOf(err) != api.KindInvalid {
		t.Errorf("a list of members as a key: %v", err)
	}
}
