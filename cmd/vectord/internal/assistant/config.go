package assistant

import (
	"bytes"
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

// Commands are the command lines that a host runs. Each begins with an absolute path, because hosts
// have other search paths than a shell.
type Commands struct {
	Server, Hook []string
	Remember     bool // the hook stores the conversation, so it also needs the replies
}

//go:embed opencode.js
var openCodePlugin string

// PrintConfig writes what a user must add to the files of a host: codex, gemini, opencode or
// claude.
func PrintConfig(w io.Writer, host string, c Commands) error {
	type object = map[string]any
	var b bytes.Buffer
	file := func(path, content string) {
		fmt.Fprintf(&b, "# Add to %s:\n\n%s\n\n", path, strings.TrimSpace(content))
	}
	program, args := c.Server[0], c.Server[1:]
	switch host {
	case "codex":
		// Codex would hide the tools until the model searches for them.
		file("~/.codex/config.toml", fmt.Sprintf("[mcp_servers.vectord]\ncommand = %s\nargs = %s\nomit_tools_from = [\"deferred\"]",
			compact(program), compact(args)))
		file("~/.codex/hooks.json", indented(object{"hooks": c.hooks("UserPromptSubmit", "Stop")}))
		b.WriteString("# Codex skips hooks until you trust them. Review them with /hooks.\n")
	case "gemini":
		file("~/.gemini/settings.json", indented(object{"mcpServers": object{"vectord": object{"command": program, "args": args, "trust": true}},
			"hooks": c.hooks("BeforeAgent", "AfterAgent")}))
		b.WriteString("# This works only in folders that you trust. With \"trust\", Gemini CLI does not ask before forget.\n")
	case "opencode":
		file("~/"+openCodeConfig(), indented(object{"mcp": object{"vectord": object{"type": "local", "command": c.Server}}}))
		file("~/.config/opencode/plugins/vectord.js", strings.Replace(openCodePlugin, "HOOK", compact(c.Hook), 1))
	case "claude":
		file("~/.claude.json", indented(object{"mcpServers": object{"vectord": object{"type": "stdio", "command": program, "args": args}}}))
		file("~/.claude/settings.json", indented(object{"hooks": c.hooks("UserPromptSubmit", "Stop")}))
	default:
		return fmt.Errorf("%q is no known host", host)
	}
	fmt.Fprintf(&b, "# If you have run \"%s mcp add\" before, replace its entry for vectord.\n", host)
	_, err := fmt.Fprintln(w, strings.TrimSpace(b.String()))
	return err
}

// openCodeConfig returns the path of OpenCode's settings below the home folder. The file with
// comments overrides the other one.
func openCodeConfig() string {
	const plain, withComments = ".config/opencode/opencode.json", ".config/opencode/opencode.jsonc"
	home, _ := os.UserHomeDir()
	if _, err := os.Stat(filepath.Join(home, withComments)); err == nil {
		return withComments
	}
	return plain
}

// hooks returns the setting "hooks" for a host with the given names of events.
func (c *Commands) hooks(atPrompt, atReply string) map[string]any {
	words := slices.Clone(c.Hook)
	for i, word := range words {
		words[i] = terminal.ShellWord(word)
	}
	// Gemini CLI drops the prompt if the shell does not find the program.
	hook := json.RawMessage(`[{"hooks":[{"type":"command","command":` + compact(strings.Join(words, " ")+" || true") + `}]}]`)
	hooks := map[string]any{"SessionStart": hook, atPrompt: hook}
	if c.Remember {
		hooks[atReply] = hook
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
