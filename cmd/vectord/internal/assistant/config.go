package assistant

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vectord/vectord/internal/terminal"
)

// Hosts are the names of the known hosts.
var Hosts = []string{"codex", "gemini", "opencode", "claude"}

// Home finds the files of hosts.
type Home struct {
	Folder string
	Getenv func(string) string // the variables with which users move these files
}

// below returns the folder that a variable names, or else a path below the home folder.
func (h Home) below(variable, path string) string {
	if folder := h.Getenv(variable); folder != "" {
		return folder
	}
	return filepath.Join(h.Folder, path)
}

// folderOf returns the folder with the settings of a host.
func (h Home) folderOf(host string) string {
	switch host {
	case "codex":
		return h.below("CODEX_HOME", ".codex")
	case "gemini":
		return filepath.Join(h.below("GEMINI_CLI_HOME", ""), ".gemini")
	case "opencode":
		return filepath.Join(h.below("XDG_CONFIG_HOME", ".config"), "opencode")
	}
	return h.below("CLAUDE_CONFIG_DIR", ".claude")
}

// Used returns the hosts that have a folder.
func (h Home) Used() []string {
	return slices.DeleteFunc(slices.Clone(Hosts), func(host string) bool { return !exists(h.folderOf(host)) })
}

// short writes the home folder as ~.
func (h Home) short(path string) string {
	if rest, ok := strings.CutPrefix(path, h.Folder+"/"); ok {
		return "~/" + rest
	}
	return path
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// Commands are the command lines that a host runs. Each begins with an absolute path, because hosts
// have other search paths than a shell.
type Commands struct {
	Server, Hook []string
	Remember     bool // the hook stores the conversation, so it also needs the replies
}

// A setting is vectord's part of one file of a host.
type setting interface {
	// text returns it as a user would add it.
	text() string
	// merge returns the content of the file with this setting, instead of an earlier one. A missing
	// file is empty.
	merge(content []byte) ([]byte, error)
	// remove returns the content without it.
	remove(content []byte) ([]byte, error)
}

type file struct {
	path string
	setting
}

type object = map[string]any

//go:embed opencode.js
var openCodePlugin string

// filesOf returns the files in which a host needs a setting.
func (h Home) filesOf(host string, c Commands) []file {
	in := func(name string) string { return filepath.Join(h.folderOf(host), name) }
	program, args := c.Server[0], c.Server[1:]
	hooks := c.hooks("Stop", "SessionStart", "UserPromptSubmit", "SubagentStart")

	switch host {
	case "codex": // it would hide the tools until the model searches for them
		table := fmt.Sprintf("command = %s\nargs = %s\nomit_tools_from = [\"deferred\"]\n", compact(program), compact(args))
		return []file{{in("config.toml"), tomlTable(table)}, {in("hooks.json"), jsonSetting{hooks: hooks}}}

	case "gemini":
		return []file{{in("settings.json"), jsonSetting{"mcpServers", object{"command": program, "args": args, "trust": true},
			c.hooks("AfterAgent", "SessionStart", "BeforeAgent")}}}

	case "opencode":
		settings := in("opencode.jsonc") // it overrides the file without comments
		if !exists(settings) {
			settings = in("opencode.json")
		}
		return []file{{settings, jsonSetting{servers: "mcp", server: object{"type": "local", "command": c.Server}}},
			{in("plugins/vectord.js"), wholeFile(strings.Replace(openCodePlugin, "HOOK", compact(c.Hook), 1))}}
	}

	// Claude Code would show only the names of the tools.
	server := object{"type": "stdio", "command": program, "args": args, "alwaysLoad": true}
	return []file{{filepath.Join(h.below("CLAUDE_CONFIG_DIR", ""), ".claude.json"), jsonSetting{servers: "mcpServers", server: server}},
		{in("settings.json"), jsonSetting{hooks: hooks}}}
}

// advice has what a user must know or do after the installation.
var advice = map[string]string{
	"codex":  "Codex skips hooks until you trust them. Review them with /hooks.",
	"gemini": `This works only in folders that you trust. With "trust", Gemini CLI does not ask before forget.`,
}

// PrintConfig writes what a user must add to the files of one of the Hosts.
func (h Home) PrintConfig(w io.Writer, host string, c Commands) error {
	var b strings.Builder
	for _, f := range h.filesOf(host, c) {
		fmt.Fprintf(&b, "# Add to %s:\n\n%s\n\n", h.short(f.path), strings.TrimSpace(f.text()))
	}
	if advice[host] != "" {
		fmt.Fprintf(&b, "# %s\n", advice[host])
	}

	_, err := fmt.Fprintf(w, "%s# If you have run \"%s mcp add\" before, replace its entry for vectord.\n", &b, host)
	return err
}

// hooks returns the setting "hooks" for a host with the given names of events.
func (c *Commands) hooks(atReply string, others ...string) object {
	words := slices.Clone(c.Hook)
	for i, word := range words {
		words[i] = terminal.ShellWord(word)
	}
	// Gemini CLI drops the prompt if the shell does not find the program.
	command := strings.Join(words, " ") + " || true"
	if !ownHook.MatchString(command) {
		command += " " + hookMark
	}
	group := json.RawMessage(`{"hooks":[{"type":"command","command":` + compact(command) + `}]}`)

	if c.Remember {
		others = append(others, atReply)
	}
	hooks := object{}
	for _, event := range others {
		hooks[event] = []any{group}
	}
	return hooks
}

func compact(v any) string {
	text, _ := json.Marshal(v) // strings, lists and maps cannot fail
	return string(text)
}

// indented returns an object of objects as JSON, with a line for each inner member.
func indented(outer map[string]any) string {
	var groups []string
	for _, key := range slices.Sorted(maps.Keys(outer)) {
		var lines []string
		inner := outer[key].(map[string]any)
		for _, name := range slices.Sorted(maps.Keys(inner)) {
			lines = append(lines, fmt.Sprintf("    %q: %s", name, compact(inner[name])))
		}
		groups = append(groups, fmt.Sprintf("  %q: {\n%s\n  }", key, strings.Join(lines, ",\n")))
	}
	return "{\n" + strings.Join(groups, ",\n") + "\n}"
}
