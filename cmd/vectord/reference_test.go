package main

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
)

var update = flag.Bool("update", false, "write docs/reference/commands.md instead of checking it")

const referenceHead = `# Commands

Use this page to find a command of ` + "`vectord`" + `, or a setting of the server.
` + "`vectord COMMAND --help`" + ` shows the flags of each command, with examples.

<!-- Generated from the help by make commands. Do not edit. -->
`

func TestCommandReferenceIsCurrent(t *testing.T) {
	const path = "../../docs/reference/commands.md"
	want := commandReference(t)
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("%s differs from the help, run make commands (error: %v)", path, err)
	}
}

// commandReference returns a page with a table of commands for each group, and the help of serve.
func commandReference(t *testing.T) string {
	var page strings.Builder
	page.WriteString(referenceHead)
	group := ""
	for _, command := range newParser(&commands{}, &session{}, nil).Model.Leaves(true) {
		if command.ClosestGroup() == nil {
			t.Fatalf("the command %s has no group", command.Path())
		}
		if title := command.ClosestGroup().Title; title != group {
			group = title
			fmt.Fprintf(&page, "\n## %s\n\n| Command | Purpose |\n|---|---|\n", strings.TrimSuffix(title, ":"))
		}
		fmt.Fprintf(&page, "| `%s` | %s |\n", synopsis(command), command.Help)
	}
	t.Setenv("COLUMNS", "100")
	_, help, _ := invoke(t, nil, "serve", "--help")
	fmt.Fprintf(&page, "\n## Settings of the server\n\n```\n%s```\n", help)
	return page.String()
}

// synopsis returns a command with its arguments and required flags, for a cell of a table.
func synopsis(command *kong.Node) string {
	return strings.ReplaceAll(strings.TrimSuffix(command.Summary(), " [flags]"), "|", `\|`)
}
