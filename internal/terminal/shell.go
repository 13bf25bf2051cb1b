package terminal

import (
	"regexp"
	"strings"
)

// plainWord matches what a shell needs no quotes for.
var plainWord = regexp.MustCompile(`^[\w./=:@-]+$`)

// ShellWord returns a text as one word for a POSIX shell, in quotes if it needs them.
func ShellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
