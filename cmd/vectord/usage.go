package main

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"syscall"

	"github.com/alecthomas/kong"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/suggest"
)

// synonymsTag lists the names that other programs have for a flag. They are errors that name the
// flag.
const synonymsTag = "synonyms"

// commandSynonyms has the words of other programs for our commands. Unlike kong's aliases, they do
// not crowd the help.
var commandSynonyms = map[string]string{"get": "show", "retry": "redrive"}

// normalize replaces synonyms of commands, and adds --help to the other ways to ask for help: "help
// COMMAND", and the name of the program or of a group of commands, alone or before "help".
func normalize(node *kong.Node, args []string) []string {
	switch {
	case len(node.Children) == 0 || len(args) == 0 && node.DefaultCmd != nil:
		return args
	case len(args) == 0:
		return []string{"--help"}
	case args[0] == "help" || isHelpFlag(args[0]):
		// kong prints the help once for each flag. After "--", it would be no flag.
		rest := slices.DeleteFunc(slices.Clone(normalize(node, args[1:])), isHelpFlag)
		return append([]string{"--help"}, rest...)
	case args[0] == "--config" && len(args) > 2: // without a command, it is an error
		return slices.Concat(args[:2], normalize(node, args[2:]))
	case strings.HasPrefix(args[0], "--config=") && len(args) > 1:
		return slices.Concat(args[:1], normalize(node, args[1:]))
	}
	for _, child := range node.Children {
		if child.Name == args[0] || child.Name == commandSynonyms[args[0]] {
			return append([]string{child.Name}, normalize(child, args[1:])...)
		}
	}
	return args
}

func isHelpFlag(arg string) bool { return arg == "--help" || arg == "-h" }

// describeUsageError returns an error of the parser, and a line that names the command's help.
func describeUsageError(err error) string {
	text, command := err.Error(), "vectord"
	if parsed, ok := errors.AsType[*kong.ParseError](err); ok && parsed.Context != nil {
		if selected := parsed.Context.Selected(); selected != nil {
			command = selected.FullPath()
		}
		text = cmp.Or(describeBadFlag(parsed.Context), text)
	}
	return fmt.Sprintf("%s\nRun \"%s --help\" for usage.", text, command)
}

// describeBadFlag returns the error for the argument at which the parser has stopped, if that is an
// unknown flag or lacks its value. Otherwise it returns "". kong exports neither error.
func describeBadFlag(c *kong.Context) string {
	rest := c.Path[len(c.Path)-1].Remainder()
	if c.Error == nil || len(rest) == 0 {
		return ""
	}
	flagsHaveEnded := slices.Contains(c.Args[:len(c.Args)-len(rest)+1], "--")
	if flagsHaveEnded || !strings.HasPrefix(rest[0], "-") || rest[0] == "-" {
		return ""
	}

	given, _, _ := strings.Cut(rest[0], "=")
	if !strings.HasPrefix(given, "--") {
		given = string([]rune(rest[0])[:2]) // a value or more flags may follow
	}
	flags := c.Flags()
	if node := cmp.Or(c.Selected(), c.Model.Node); node.DefaultCmd != nil {
		flags = append(flags, node.DefaultCmd.Flags...)
	}

	at := slices.IndexFunc(flags, func(f *kong.Flag) bool { return given == "--"+f.Name || given == "-"+string(f.Short) })
	if at < 0 {
		return "unknown flag " + given + suggestFlag(strings.TrimLeft(given, "-"), flags)
	}
	if given == rest[0] && (len(rest) == 1 || strings.HasPrefix(rest[1], "--")) {
		return "--" + flags[at].Name + " needs a value"
	}
	return ""
}

// suggestFlag returns the end of the error for an unknown flag. kong's own suggestion allows two
// wrong letters in a name of any length, so it offers --cors for --port.
func suggestFlag(unknown string, flags []*kong.Flag) string {
	var extended, similar []string
	for _, flag := range flags {
		switch {
		case flag.Hidden || unknown == "":
		case slices.Contains(strings.Fields(flag.Tag.Get(synonymsTag)), unknown):
			return fmt.Sprintf(", did you mean --%s, as in --%[1]s %s?", flag.Name, cmp.Or(flag.Default, flag.PlaceHolder))
		case strings.HasPrefix(flag.Name, unknown) || strings.HasPrefix(unknown, flag.Name):
			extended = append(extended, "--"+flag.Name)
		case len(unknown) > 2 && strings.HasPrefix(flag.Name, unknown[:2]): // a typo is rarely at the start
			similar = append(similar, "--"+flag.Name)
		}
	}
	if len(extended) > 0 {
		return fmt.Sprintf(", did you mean %s?", strings.Join(extended, " or "))
	}
	return suggest.Nearest("--"+unknown, similar)
}

// describeError returns the error of a command, and for common mistakes a line with the remedy.
func describeError(command *kong.Context, err error) string {
	if serverIsAbsent(command, err) {
		return err.Error() + "\nNo server listens there. Start one with \"vectord serve\", or name another with --url. " +
			"Coding assistants have their data at --url local."
	}
	refused, ok := errors.AsType[*client.Error](err)
	if !ok || refused.Status/100 != 4 || refused.Text == "" || !onlyRefused(err) {
		return err.Error()
	}
	// The command has added nothing, and the method and path mean nothing to its user.
	text := fmt.Sprintf("%s (HTTP %d)", refused.Text, refused.Status)
	if refused.Status == http.StatusUnauthorized {
		text += "\nGive a valid key or token with --api-key-file, or in $VECTORD_API_KEY."
	}
	return text
}

// onlyRefused reports whether err adds nothing to a refusal, except the method and the path.
func onlyRefused(err error) bool {
	switch e := err.(type) { //nolint:errorlint // any other wrapper adds something
	case *client.Error:
		return true
	case *client.RequestError:
		return onlyRefused(e.Err)
	case *client.Partial[api.Submitted]:
		return len(e.Stored) == 0 && onlyRefused(e.Unwrap())
	case interface{ Unwrap() []error }:
		return len(e.Unwrap()) == 1 && onlyRefused(e.Unwrap()[0])
	}
	return false
}

// serverIsAbsent reports whether the address in --url has refused the connection. Some commands
// also connect to other addresses.
func serverIsAbsent(command *kong.Context, err error) bool {
	request, ok := errors.AsType[*url.Error](err)
	if !ok || !errors.Is(request, syscall.ECONNREFUSED) {
		return false
	}
	asked, err := url.Parse(request.URL)
	if err != nil {
		return false
	}

	for _, flag := range command.Flags() {
		if flag.Name == "url" {
			server, err := url.Parse(flag.Target.String())
			return err == nil && server.Host == asked.Host
		}
	}
	return false
}
