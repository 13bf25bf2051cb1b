package main

import (
	"errors"
	"log/slog"

	"github.com/vectord/vectord/bench/facts"
	"github.com/vectord/vectord/bench/nodes"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/node"
)

type benchFactsCmd struct {
	LLM     llmFlags `embed:""`
	DataDir string   `help:"Directory for the node's temporary data; default: the system's temporary directory." placeholder:"DIR"`
	JSON    bool     `help:"Print one line of JSON instead of a table." name:"json"`
}

// Help is shown by bench facts --help.
func (benchFactsCmd) Help() string {
	return `Example:

    vectord bench facts --llm-url http://127.0.0.1:11434/v1/chat/completions --llm-model llama3.2

The model gets 26 short conversations in English. The report lists what it has missed, and what it has stored or replaced wrongly.`
}

// Run runs the benchmark.
func (c *benchFactsCmd) Run(s *session) error {
	finder, err := c.LLM.finder(slog.New(slog.DiscardHandler)) // the benchmark returns the errors
	if err != nil {
		return err
	}
	if finder == nil {
		return errors.New("--llm-url and --llm-model must name the model")
	}

	server := nodes.Local{Below: c.DataDir, Stderr: s.Stderr, Node: node.Config{Finder: finder}}
	return server.Run(func(d *daemon.Daemon) error {
		b := facts.Bench{Memories: d.Node().Memories(), Tasks: d.Node().Scheduler().Tasks()}
		return printRun(s, c.JSON, b.Run)
	})
}
