package main

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/health"
)

// removePause is the time between two looks at the progress of a removal.
const removePause = time.Second

type clusterRemoveCmd struct {
	ID         uint64 `arg:"" help:"Id of the node, as shown by cluster status."`
	AcceptLoss bool   `help:"Remove the node even if some of its copies cannot move. Run the command without this flag first: it names them."`
	Abort      bool   `help:"Let a node stay whose copies are still moving."`
	onceFlags  `embed:""`
}

// Help is shown by cluster remove --help.
func (clusterRemoveCmd) Help() string {
	return `Moves the node's copies of shards and teams to other nodes, and then ends its membership. Stop the node only after the command
has succeeded. If you interrupt the command, the cluster continues; run it again to see the progress.

It fails without a change if a copy cannot move, or if the remaining nodes would have no live majority. A removed node that is
started again with its data directory becomes a member again.`
}

// Run removes the node from the cluster.
func (c *clusterRemoveCmd) Run(s *session, server *client.Client) error {
	path := "/cluster/peer/" + strconv.FormatUint(c.ID, 10)
	switch {
	case c.Abort && c.AcceptLoss:
		return errors.New("give either --abort or --accept-loss")
	case c.Abort:
		if err := server.Do(s.Ctx, http.MethodDelete, path+"/removal", nil, nil); err != nil {
			return err
		}
		_, err := fmt.Fprintf(s.Stdout, "node %d stays a member\n", c.ID)
		return err
	case c.AcceptLoss:
		h, err := healthOf(s, server)
		if err != nil {
			return err
		}
		for _, o := range h.Obstacles(c.ID) {
			fmt.Fprintf(s.Stdout, "accepted: %s\n", o.Loss)
		}
		path += "?force=true"
	}
	if err := c.remove(s, server, path); err != nil {
		return err
	}
	_, err := fmt.Fprintf(s.Stdout, "node %d is no longer a member: stop it\n", c.ID)
	return err
}

// remove sends the request until the node is gone.
func (c *clusterRemoveCmd) remove(s *session, server *client.Client, path string) error {
	said := ""
	result := make(chan error, 1)
	send := func() { result <- server.Do(s.Ctx, http.MethodDelete, path, nil, nil) }
	go send()
	for repeated := false; ; {
		var failed error
		select {
		case failed = <-result:
			status := client.StatusOf(failed)
			if failed == nil || repeated && status == http.StatusNotFound {
				return nil
			}
			if status != http.StatusRequestTimeout {
				return failed
			}
		case <-time.After(removePause):
		}
		h, err := healthOf(s, server)
		if err != nil { // the request itself decides
			if failed != nil {
				return failed
			}
			continue
		}
		n := h.Node(c.ID)
		if n != nil && n.Leaving && progressOf(h, n) != said {
			said = progressOf(h, n)
			fmt.Fprintln(s.Stdout, said)
		}
		if failed != nil && n != nil && !n.Leaving { // the removal has not begun
			return failed
		}
		if failed != nil {
			// The operator has not accepted a loss that arises while the copies move.
			path, repeated = "/cluster/peer/"+strconv.FormatUint(c.ID, 10), true
			go send()
		}
	}
}

// progressOf says how many copies a leaving node has left, and what the first of them waits for.
func progressOf(h *health.Cluster, n *health.Node) string {
	text := fmt.Sprintf("node %d has %d copies left", n.ID, n.Copies)
	for _, g := range h.Distributed() {
		if g.Copy(n.ID) != nil && g.Problem != "" {
			return text + "; " + g.Name + " " + g.Problem
		}
	}
	return text
}

func healthOf(s *session, server *client.Client) (*health.Cluster, error) {
	var h health.Cluster
	if err := server.Do(s.Ctx, http.MethodGet, "/cluster/health", nil, &h); err != nil {
		return nil, err
	}
	if len(h.Groups) == 0 {
		return nil, errors.New("the server reports no groups")
	}
	return &h, nil
}
