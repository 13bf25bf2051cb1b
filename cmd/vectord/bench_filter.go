package main

import (
	"github.com/vectord/vectord/bench"
)

type benchFilterCmd struct {
	indexFlags   `embed:""`
	Keep         []float64 `help:"Percentages of the vectors that a filter keeps; two measurements for each." default:"100,50,20,10,5,2,1,0.5,0.1"`
	Ef           int       `help:"Candidates while searching; 0 means the fewest that reach the recall target without a filter." default:"0"`
	RecallTarget float64   `help:"Recall without a filter, which determines ef." default:"0.98"`
}

// Help is shown by bench filter --help.
func (benchFilterCmd) Help() string {
	return `Example:

    vectord bench filter --base base.fvecs --query query.fvecs --metric cosine --keep 50,10,1

Measures two kinds of filters for each percentage: random, which keeps vectors regardless of the query, and far, which keeps
the vectors farthest from the center of the query's cluster. Recall refers to the matching vectors. The first row has no
filter.`
}

// Run runs the benchmark.
func (c *benchFilterCmd) Run(s *session) error {
	a, err := c.load()
	if err != nil {
		return err
	}
	f := bench.Filtered{ANN: a, Keep: c.Keep, RecallTarget: c.RecallTarget}
	if c.Ef != 0 {
		f.Ef = []int{c.Ef}
	}
	return printRun(s, c.JSON, f.Run)
}
