package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/vectord/vectord/cmd/vectord/internal/doctor"
)

// doctorInterval is the time between the two checks of the nodes.
const doctorInterval = time.Second

type clusterDoctorCmd struct {
	Nodes       []string `arg:"" optional:"" help:"Addresses of the nodes' HTTP APIs; default: only --url." placeholder:"URL"`
	serverFlags `embed:""`
}

// Help is shown by cluster doctor --help.
func (clusterDoctorCmd) Help() string {
	return `Example:

    vectord cluster doctor http://10.0.0.1:6333 http://10.0.0.2:6333 http://10.0.0.3:6333

It checks each node twice, one second apart: its view of the other nodes, whether it is ready, its metrics and its clock. The
exit code is 1 if it finds a problem, such as a shard or team that lacks a current copy. It also says which nodes may stop. For
the members of a ledger, it shows evidence against those that have lied.`
}

// Run checks the nodes and prints the problems.
func (c *clusterDoctorCmd) Run(s *session) error {
	key, err := readSecret("api-key", c.APIKey, c.APIKeyFile)
	if err != nil {
		return err
	}
	urls := c.Nodes
	if len(urls) == 0 {
		urls = []string{c.URL}
	}
	report, err := doctor.Examine(s.Ctx, urls, key, doctorInterval)
	if err != nil {
		return err
	}
	for i, f := range report.Findings {
		fmt.Fprintf(s.Stdout, "%d. %s\n   %s\n", i+1, f.Wrong, f.Remedy)
	}
	for _, line := range report.Notes {
		fmt.Fprintln(s.Stdout, line)
	}
	switch {
	case report.Problems == 1:
		return errors.New("found 1 problem")
	case report.Problems > 1:
		return fmt.Errorf("found %d problems", report.Problems)
	}
	return nil
}
