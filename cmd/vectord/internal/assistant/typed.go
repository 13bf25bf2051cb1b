package assistant

import (
	"regexp"
	"slices"
	"strings"

	"github.com/vectord/vectord/internal/history"
)

// This file tells what a user has typed from what hosts and models put into a prompt.

// contextLabel begins the text that the hook adds.
const contextLabel = "Notes from your long-term memory (vectord). "

var (
	// reportTags enclose what a sub-agent has written.
	reportTags = []string{"agent-message", "task-notification", "teammate-message", "subagent_notification"}
	// hostTags enclose what a host has written.
	hostTags = []string{
		"system-reminder", "command-message", "command-name", "command-args", "local-command-caveat", "local-command-stdout",
		"local-command-stderr", "bash-input", "bash-stdout", "bash-stderr", "ide_opened_file", "ide_selection", // Claude Code
		"environment_context", "user_instructions", "turn_aborted", "user_shell_command", "skill", "stdin", // Codex
		"hook_context", "session_context", "state_snapshot", // Gemini CLI
	}
)

// hostText matches these tags with their content, if they begin a line. A user may mention one
// within a sentence. A report reaches to its last end tag, because a sub-agent may quote one.
var hostText = regexp.MustCompile(`(?ms)^(?:[ \t]*(?:` + elements(reportTags, `.*`) + `|` + elements(hostTags, `.*?`) + `))+`)

// elements returns the pattern for any of some tags with its content. Without an end tag, that
// reaches to the end, unless words follow on its line.
func elements(tags []string, content string) string {
	var each []string
	for _, tag := range tags {
		each = append(each, `<`+tag+`(?:\s[^>]*)?>(?:`+content+`</`+tag+`>|\n.*)`)
	}
	return strings.Join(each, "|")
}

// appended matches the files that Gemini CLI puts after a prompt, and our own context.
var appended = regexp.MustCompile(`(?s:--- Content from referenced files ---.*)|` +
	`(?m:^)` + regexp.QuoteMeta(contextLabel) + `Today is .*(\n(- .*|  .*|[A-Z][a-z ]+:(?m:$)))*`)

// templates begin the prompts that hosts write for commands such as /init, and their notices.
var templates = []string{
	"Generate a file named AGENTS.md that", "# AGENTS.md instructions for ", // Codex
	"You are an AI agent that brings the power of Gemini", "System: Please continue", // Gemini CLI
	"Create or update `AGENTS.md` for this repository", // OpenCode
	"Please analyze this codebase and create a CLAUDE.md", "This session is being continued from a previous conversation",
	"[Request interrupted by user", "Caveat: The messages below were generated", "Stop hook feedback:", // Claude Code
}

// command matches a command without arguments.
var command = regexp.MustCompile(`^/[\w:-]+$`)

// typed returns the part of a prompt that the user has typed, without its private text.
func typed(prompt string) string {
	prompt = hostText.ReplaceAllString(prompt, "")
	prompt = strings.TrimSpace(history.WithoutPrivate(appended.ReplaceAllString(prompt, "")))

	isTemplate := func(beginning string) bool { return strings.HasPrefix(prompt, beginning) }
	if slices.ContainsFunc(templates, isTemplate) || command.MatchString(prompt) {
		return ""
	}
	return prompt
}
