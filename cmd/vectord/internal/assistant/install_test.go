package assistant

import (
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

// homeWith returns a home folder with files, by their paths.
func homeWith(t *testing.T, files map[string]string) Home {
	h := Home{Folder: t.TempDir(), Getenv: func(string) string { return "" }}
	for path, content := range files {
		testutil.Must(t, replaceFile(filepath.Join(h.Folder, path), []byte(content), unsynced))
	}
	return h
}

func (h Home) read(path string) string {
	content, _ := os.ReadFile(filepath.Join(h.Folder, path))
	return string(content)
}

func commandsOf(program string, remember bool) Commands {
	return Commands{Server: []string{program, "mcp"}, Hook: []string{program, "mcp", "hook"}, Remember: remember}
}

func TestInstallKeepsOtherSettings(t *testing.T) {
	files := map[string]string{
		".codex/config.toml":              "# mine\nmodel = \"m\"\n\n[mcp_servers.other]\ncommand = \"x\" # why\n",
		".codex/hooks.json":               `{"hooks": {"Stop": [{"hooks": [{"type": "command", "command": "other mcp hook || true"}]}]}}`,
		".gemini/settings.json":           "{\n  // mine\n  \"theme\": \"dark\"\n}\n",
		".config/opencode/opencode.jsonc": "{\n  \"mcp\": {\n    \"other\": {} // why\n  }\n}\n",
		".claude.json":                    "{\n  \"big\": 12345678901234567890,\n  \"mcpServers\": {\n    \"other\": {}\n  }\n}",
		".claude/settings.json":           "{\n  \"model\": \"m\"\n}",
	}
	h := homeWith(t, files)

	testutil.Must(t, h.Install(io.Discard, Hosts, commandsOf("/old/vectord", true)))
	for path, before := range files {
		if backup := h.read(path + backupSuffix); backup != before {
			t.Errorf("the backup of %s has %q", path, backup)
		}
	}

	var report strings.Builder
	for range 2 {
		report.Reset()
		testutil.Must(t, h.Install(&report, Hosts, commandsOf("/new/vectord", false)))
	}
	if !strings.HasPrefix(report.String(), "nothing to change") {
		t.Errorf("a repeated installation says %s", &report)
	}
	for path := range files {
		got := h.read(path)
		isBroken := strings.Contains(path, "claude") && !json.Valid([]byte(got))
		if strings.Contains(got, "/old/") || !strings.Contains(got, "/new/vectord") || isBroken {
			t.Errorf("%s has:\n%s", path, got)
		}
	}

	testutil.Must(t, h.Uninstall(io.Discard, Hosts))
	for path, before := range files {
		if got := h.read(path); got != before {
			t.Errorf("after the removal, %s has:\n%s\nwant:\n%s", path, got, before)
		}
	}
	if exists(filepath.Join(h.Folder, ".config/opencode/plugins/vectord.js")) {
		t.Error("the plugin is still there")
	}
}

func TestInstallKeepsTheUsersSettingsOfVectord(t *testing.T) {
	files := map[string]string{
		".codex/config.toml":    "[mcp_servers.vectord]\ncommand = \"old\"\nurl = \"old\"\n[mcp_servers.vectord.env]\nKEY = \"mine\"\n",
		".gemini/settings.json": `{"mcpServers": {"vectord": {"httpUrl": "old", "env": {"KEY": "mine"}}}}`,
	}
	h := homeWith(t, files)
	testutil.Must(t, h.Install(io.Discard, Hosts, commandsOf("/new", true)))
	for path := range files {
		if got := h.read(path); !strings.Contains(got, "mine") || strings.Contains(got, "old") {
			t.Errorf("%s has:\n%s", path, got)
		}
	}

	testutil.Must(t, h.Uninstall(io.Discard, Hosts))
	for path, before := range files {
		if backup := h.read(path + backupSuffix); backup != before {
			t.Errorf("the first backup of %s has %q", path, backup)
		}
	}
}

func TestInstallRefusesWhatItCannotMerge(t *testing.T) {
	f := func(path, content string) {
		t.Helper()
		h := homeWith(t, map[string]string{path: content})
		err := h.Install(io.Discard, Hosts, commandsOf("/vectord", true))
		if err == nil || !strings.Contains(err.Error(), path) || h.read(path) != content || h.read(".codex/hooks.json") != "" {
			t.Errorf("%s with %s: got the error %v, want one that names it, and no change", path, content, err)
		}
	}
	f(".claude/settings.json", `{"hooks": `)
	f(".claude/settings.json", `{"hooks": []}`)
	f(".claude.json", `[]`)
	f(".codex/config.toml", `model = `)
	f(".codex/config.toml", `mcp_servers = {vectord = {command = "x"}}`)
}
