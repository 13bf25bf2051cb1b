package main

import (
	"fmt"
	"maps"

	"github.com/alecthomas/kong"
	"github.com/posener/complete"
	"github.com/willabides/kongplete"
)

type completionCmd struct {
	Shell string `arg:"" help:"bash, zsh or fish." enum:"bash,zsh,fish"`
}

// Help is shown by completion --help.
func (completionCmd) Help() string {
	return `The shell then completes commands and flags when you press Tab. Load the script in each new shell:

    echo 'source <(vectord completion bash)' >> ~/.bashrc
    echo 'source <(vectord completion zsh)' >> ~/.zshrc
    vectord completion fish > ~/.config/fish/completions/vectord.fish`
}

// completions tell each shell to run vectord with the command line in COMP_LINE.
var completions = map[string]string{
	"bash": "complete -o default -C vectord vectord\n",
	"zsh":  "autoload -Uz compinit bashcompinit && compinit && bashcompinit\ncomplete -o default -C vectord vectord\n",
	"fish": "complete -c vectord -a '(COMP_LINE=(commandline -cp) vectord)'\n",
}

// Run prints the script.
func (c *completionCmd) Run(s *session) error {
	_, err := fmt.Fprint(s.Stdout, completions[c.Shell])
	return err
}

// completeLine answers a shell that has set COMP_LINE, and reports whether there is one.
func completeLine(parser *kong.Kong) bool {
	all, _ := kongplete.Command(parser) // it fails only for a tag "predictor"
	all.Sub["help"] = complete.Command{Sub: maps.Clone(all.Sub)}
	completer := complete.New(parser.Model.Name, all)
	completer.Out = parser.Stdout
	return completer.Complete()
}
