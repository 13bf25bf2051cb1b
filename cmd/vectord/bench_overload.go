package main

import (
	"time"

	"github.com/vectord/vectord/bench"
)

// overloadAttempts is the number of attempts for requests that are not measured, such as those that
// prepare the collection.
const overloadAttempts = 10

type benchOverloadCmd struct {
	serverFlags `embed:""`
	Collection  string        `help:"Collection for this benchmark, created if missing; it is not deleted afterwards." default:"bench-overload"`
	Points      int           `help:"Points of the collection." default:"50000"`
	Dim         int           `help:"Dimension of their vectors." default:"128"`
	Duration    time.Duration `help:"Length of each load." default:"5s"`
	Rounds      int           `help:"Number of measurements under overload; the medians count." default:"5"`
	PeakClients int           `help:"Clients of the peak, which the overloads multiply; 0: find the peak."`
	Deadline    time.Duration `help:"Time after which clients cancel a request." default:"5s"`
	Impatient   bool          `help:"Clients retry a refused request at once instead of waiting as told."`
	Texts       bool          `help:"Overload the sentence encoder with searches and uploads of texts."`
	JSON        bool          `help:"Print one line of JSON instead of a table." name:"json"`
}

// Help is shown by bench overload --help.
func (benchOverloadCmd) Help() string {
	return `Example:

    vectord bench overload --url http://127.0.0.1:6333

Seven of ten requests are cheap searches; the others are an exact search, a page of 2,000 points with
vectors and an upload of 100 points. The benchmark first sends each kind alone, and then all of them
from 1 to 32 clients, to find the peak of the goodput. Each of the following rounds measures the idle
server, the peak, and 4 and 100 times its clients. Only responses within the deadline count.

At the end, a loud tenant sends the larger load to a collection whose name ends with -tenants. A quiet
tenant sends the same requests from one client. It should never be refused.

With --texts, each client sends a cheap search, a search by text and an upload of 8 passages of 200
words in turn. The texts are always new, and go to a second collection with the server's default model.

Goodput is the processor time that the same responses would cost an idle server, per second of processor
time that the server got. It does not depend on which requests the server prefers, and hardly on other
programs. But latencies do, so measure on a quiet machine.

"busy cores" is the number of cores that the server has used on average. "cpu ms" is its processor
time for one request when it is idle.

"arrival p99" is the p99 latency until the responses have reached this machine (on Linux). With many
clients on few processors, "p99" is much higher, because a response waits until its client may run.

Good figures: 80 % of the peak's goodput or more under both loads. Latencies have no target.`
}

// Run runs the benchmark.
func (c *benchOverloadCmd) Run(s *session) error {
	key, err := readSecret("api-key", c.APIKey, c.APIKeyFile)
	if err != nil {
		return err
	}
	b := bench.Overload{URL: c.URL, APIKey: key, Collection: c.Collection, Points: c.Points, Dim: c.Dim,
		Duration: c.Duration, Rounds: c.Rounds, Deadline: c.Deadline, PeakClients: c.PeakClients, Impatient: c.Impatient,
		Texts: c.Texts}
	if b.Client, err = c.Client(overloadAttempts); err != nil {
		return err
	}
	return printRun(s, c.JSON, b.Run)
}
