package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/bench/nodes"
	"github.com/vectord/vectord/internal/service"
)

const (
	clusterSize      = 3
	settleTimeout    = time.Minute // for a cluster to start, or to apply a write everywhere
	callTimeout      = 30 * time.Second
	pollInterval     = 50 * time.Millisecond
	responseBytesMax = 4 * megabyte
)

// store has what differs between vectord and etcd.
type store interface {
	// start starts the nodes of a cluster, and waits until they accept writes.
	start(ctx context.Context, c *cluster) error
	// put returns a request that stores a text durably.
	put(key int64, text string) request
	// has returns nil if the node serves the key from its own copy.
	has(ctx context.Context, c *cluster, node *nodes.Process, key int64) error
	// leads returns nil if the node is the leader.
	leads(ctx context.Context, c *cluster, node *nodes.Process) error
}

var errFollows = errors.New("the node is not the leader")

// cluster is three servers that reach each other through a network of their own. Clients reach them
// directly.
type cluster struct {
	store   store
	program string
	options options
	log     io.Writer // nil: the servers' logs are dropped
	client  *http.Client

	network nodes.Network
	nodes   []*nodes.Process
	keys    atomic.Int64
}

func newCluster(s store, program string, o options, stderr io.Writer) *cluster {
	c := &cluster{store: s, program: program, options: o}
	c.client = &http.Client{Timeout: callTimeout, Transport: &http.Transport{MaxIdleConnsPerHost: manyClients}}
	if o.verbose {
		c.log = stderr
	}
	return c
}

// close kills the servers and removes their data.
func (c *cluster) close() (err error) {
	c.client.CloseIdleConnections()
	for _, node := range c.nodes {
		err = errors.Join(err, node.Kill(), node.Close())
	}
	c.network.Close()
	return err
}

// newPeerAddress returns where a new node listens for the others, and where they reach it.
func (c *cluster) newPeerAddress() (listen, advertise string, err error) {
	listen, err = nodes.FreeAddress()
	if err != nil {
		return "", "", err
	}

	advertise, err = c.network.Relay(listen)
	return listen, advertise, err
}

func (c *cluster) newKey() int64 { return c.keys.Add(1) }

// settle waits until all nodes have applied all writes. It returns them with the leader first.
func (c *cluster) settle(ctx context.Context) (byRole []*nodes.Process, err error) {
	key := c.newKey()
	err = await(ctx, settleTimeout, func(ctx context.Context) error {
		first := slices.IndexFunc(c.nodes, func(node *nodes.Process) bool { return c.store.leads(ctx, c, node) == nil })
		if first < 0 {
			return errors.New("no node leads")
		}
		byRole = slices.Concat(c.nodes[first:], c.nodes[:first])

		return c.call(ctx, byRole[leader], c.store.put(key, "settled"), nil)
	})
	if err != nil {
		return nil, err
	}

	for _, node := range c.nodes {
		err := await(ctx, settleTimeout, func(ctx context.Context) error { return c.store.has(ctx, c, node, key) })
		if err != nil {
			return nil, err
		}
	}
	return byRole, nil
}

// request is a call of an HTTP API with a body in JSON.
type request struct{ method, path, body string }

// call sends a request once, and decodes the response into out, unless that is nil. It uses no
// client library, because a library's retries would hide failures.
func (c *cluster) call(ctx context.Context, node *nodes.Process, r request, out any) error {
	req, err := http.NewRequestWithContext(ctx, r.method, node.URL+r.path, strings.NewReader(r.body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")

	response, err := c.client.Do(req)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	body, err := io.ReadAll(io.LimitReader(response.Body, responseBytesMax))
	if err != nil {
		return fmt.Errorf("%s %s: %w", r.method, r.path, err)
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s: %.200s", r.method, r.path, response.Status, strings.TrimSpace(string(body)))
	}

	if out == nil {
		return nil
	}
	return json.Unmarshal(body, out)
}

var errTimeout = errors.New("timed out")

// await calls try until it succeeds. After the limit, it returns errTimeout and the last failure.
func await(ctx context.Context, limit time.Duration, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, errTimeout)
	defer cancel()

	for {
		failure := try(ctx)
		if failure == nil {
			return nil
		}
		if err := service.Sleep(ctx, pollInterval); err != nil {
			return fmt.Errorf("%w: %w", err, failure)
		}
	}
}

// environWithout returns the environment without a server's settings, so that its defaults apply.
func environWithout(prefix string) []string {
	return slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, prefix) })
}
