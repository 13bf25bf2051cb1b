package main

import (
	"fmt"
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

// completions tell each shell to run vectord with the command line in COMP_LINE. The function run
// answers such calls.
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
