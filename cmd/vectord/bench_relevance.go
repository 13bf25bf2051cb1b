package main

import (
	"log/slog"
	"time"

	"github.com/vectord/vectord/bench/nodes"
	"github.com/vectord/vectord/bench/relevance"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/node"
)

type benchRelevanceCmd struct {
	Data      string         `help:"Folder with the public data sets." placeholder:"DIR" xor:"input" required:""`
	Sets      []string       `help:"Data sets to measure; default: the usual ones." placeholder:"SET" xor:"sets"`
	CSV       string         `help:"Your own requests instead, with the columns text and agent." name:"csv" placeholder:"FILE" xor:"input,sets" required:""`
	Folder    string         `help:"With --csv: your own documents. The columns are then text, document and answer." placeholder:"DIR"`
	Examples  int            `help:"With --csv: how many requests of each agent describe it." default:"10"`
	RunTime   time.Duration  `help:"Mean run time of a task in the sets with load." default:"300ms"`
	DataDir   string         `help:"Directory for the node's temporary data; default: the system's temporary directory." placeholder:"DIR"`
	Embedding embeddingFlags `embed:""`
	JSON      bool           `help:"Print one line of JSON instead of a table." name:"json"`
}

// Help is shown by bench relevance --help.
func (benchRelevanceCmd) Help() string {
	return `Examples:

    vectord bench relevance --csv requests.csv
    vectord bench relevance --csv questions.csv --folder ./handbook
    vectord bench relevance --data data --sets clinc-10,banking-sentence-learn

The first line of the CSV file names the columns text and agent. The first requests of each agent describe it, and the others
test it. To choose them yourself, add a column use with the values describe and test. A request without an agent should reach
nobody. The report lists the agents that are confused most.

With --folder, each row has a question in text, and the path of a file below the folder in document. One of the first three hits
must be in that file, and contain the words in answer if the row has any. The report lists the first questions that were missed.

The sets for memories are locomo, locomo-facts, locomo-long, beam, beam-context and identifiers. Those for contexts are longmem and
prefs. Those for documents are finance, codebase, chunking and xquad-LANGUAGE.

The name of a set for routing has two or three parts. The agents: clinc (150), banking (77) or teams (10). Their description:
sentence, or 5 or 10 examples. The situation: warm (the agents have different run times), load50 (they are busy for half of the
time), nobody (some requests fit no agent), learn (they have handed back or completed 20 tasks each), edited (after that, their
texts get another word) or joined (after that, new agents join, and only their requests count).

In bfcl-10, bfcl-100 and bfcl-1000, so many functions have only a name and a description. The situation: parameters (they describe
these too), mail (a greeting and a signature surround the request), first, middle or end (its place in 300 pasted words) or nobody.

docs/concepts/routing.md, docs/concepts/memories.md and docs/guides/documents.md say where to get the data sets, and which
figures to expect.`
}

// Run runs the benchmark.
func (c *benchRelevanceCmd) Run(s *session) error {
	embedder, err := c.Embedding.embedder(s.Ctx, slog.New(slog.NewTextHandler(s.Stderr, nil)))
	if err != nil {
		return err
	}
	server := nodes.Local{Below: c.DataDir, Stderr: s.Stderr, Node: node.Config{Embedder: embedder}}
	return server.Run(func(d *daemon.Daemon) error {
		n := d.Node()
		b := relevance.Bench{Engine: n.Engine(), Scheduler: n.Scheduler(), Data: c.Data, Sets: c.Sets, CSV: c.CSV, Folder: c.Folder, Examples: c.Examples,
			RunTime: c.RunTime}
		return printRun(s, c.JSON, b.Run)
	})
}
