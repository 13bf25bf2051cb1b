package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSecret(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	f := func(value, file, want, wantErr string) {
		t.Helper()
		got, err := readSecret("api-key", value, file)
		if got != want || (err == nil) != (wantErr == "") || err != nil && !strings.Contains(err.Error(), wantErr) {
			t.Errorf("secret(%q, %q) = %q, %v", value, file, got, err)
		}
	}
	good := write("good", " key \nsecond line\n")
	f("", "", "", "")
	f("key", "", "key", "")
	f("", good, "key", "")
	f("key", good, "", "both given")
	f("", filepath.Join(dir, "absent"), "", "no such file")
	f("", write("empty", "\nkey"), "", "is empty")
	f("", write("long", strings.Repeat("x", secretBytesMax+1)), "", "longer than")
	f("", dir, "", "is empty")
}
