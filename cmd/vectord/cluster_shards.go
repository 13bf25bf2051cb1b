package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/terminal"
)

// collectionShards is a server's response about the replicas of a collection's shards.
type collectionShards struct {
	Peer   uint64 `json:"peer_id"`
	Shards int    `json:"shard_count"`
	Local  []struct {
		shardCopy
		Points int `json:"points_count"`
	} `json:"local_shards"`
	Remote      []shardCopy `json:"remote_shards"`
	Distributed bool        `json:"distributed"`
	Resharding  *struct {
		Shards int `json:"shard_number"`
		Points int `json:"points_count"`
	} `json:"resharding"`
}

// copies returns the replicas on all nodes, ordered by shard.
func (of *collectionShards) copies() []shardCopy {
	copies := slices.Clone(of.Remote)
	for _, l := range of.Local {
		l.Peer = of.Peer
		copies = append(copies, l.shardCopy)
	}
	slices.SortStableFunc(copies, func(a, b shardCopy) int { return a.Shard - b.Shard })
	return copies
}

// settled reports whether the list has every shard, and no replica is catching up. While a shard is
// being replaced or moved, it has too few or too many replicas.
func (of *collectionShards) settled() bool {
	copies := of.copies()
	return !slices.ContainsFunc(copies, func(c shardCopy) bool { return c.State == "Recovery" }) &&
		len(slices.CompactFunc(copies, func(a, b shardCopy) bool { return a.Shard == b.Shard })) >= of.Shards
}

type shardCopy struct {
	Shard int           `json:"shard_id"`
	Peer  uint64        `json:"peer_id"`
	State string        `json:"state"`
	Key   *api.ShardKey `json:"shard_key"`
}

type clusterShardsCmd struct {
	Collection string `arg:"" help:"Name of the collection."`
	onceFlags  `embed:""`
}

// Help is shown by cluster shards --help.
func (clusterShardsCmd) Help() string {
	return `If a collection was created with a replication_factor, that many nodes keep each shard. All nodes keep the shards of other
collections. STATE is Active, Recovery while the replica catches up, or Dead if its node does not answer.`
}

// Run prints a line for each replica of each shard.
func (c *clusterShardsCmd) Run(s *session, server *client.Client) error {
	var of collectionShards
	if err := server.Do(s.Ctx, http.MethodGet, shardsPath(c.Collection), nil, &of); err != nil {
		return err
	}
	copies := of.copies()
	t := tabwriter.NewWriter(s.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprint(t, "SHARD\tNODE\tSTATE")
	if len(copies) > 0 && copies[0].Key != nil {
		fmt.Fprint(t, "\tKEY")
	}
	for _, l := range copies {
		fmt.Fprintf(t, "\n%d\t%d\t%s", l.Shard, l.Peer, l.State)
		if l.Key != nil {
			fmt.Fprintf(t, "\t%s", l.Key)
		}
	}
	fmt.Fprintln(t)
	if err := t.Flush(); err != nil || of.Resharding == nil {
		return err
	}
	_, err := fmt.Fprintf(s.Stdout, "the points are being copied to new shards (%d), which have %d so far\n",
		of.Resharding.Shards, of.Resharding.Points)
	return err
}

func shardsPath(collection string) string {
	return "/collections/" + url.PathEscape(collection) + "/cluster"
}

type clusterMoveShardCmd struct {
	Collection string `arg:"" help:"Name of the collection."`
	Shard      uint32 `arg:"" help:"Number of the shard, as shown by cluster shards."`
	From       uint64 `help:"Id of the node that loses its replica." placeholder:"ID"`
	To         uint64 `help:"Id of the node that gets a replica." placeholder:"ID"`
	onceFlags  `embed:""`
}

// Help is shown by cluster move-shard --help.
func (clusterMoveShardCmd) Help() string {
	return `--from and --to together move a replica, --to alone adds one, and --from alone drops one. Reads and writes continue. The old
replica stays until the new one has caught up. cluster shards shows the progress.`
}

// Run starts the move.
func (c *clusterMoveShardCmd) Run(s *session, server *client.Client) error {
	type move struct {
		Shard uint32 `json:"shard_id"`
		From  uint64 `json:"from_peer_id,omitempty"`
		To    uint64 `json:"to_peer_id,omitempty"`
		Peer  uint64 `json:"peer_id,omitempty"`
	}
	var operation string
	of := move{Shard: c.Shard, From: c.From, To: c.To}
	switch {
	case c.From != 0 && c.To != 0:
		operation = "move_shard"
	case c.To != 0:
		operation = "replicate_shard"
	case c.From != 0:
		operation, of = "drop_replica", move{Shard: c.Shard, Peer: c.From}
	default:
		return errors.New("give --from, --to or both")
	}
	body, err := json.Marshal(map[string]move{operation: of})
	if err != nil {
		return err
	}
	if err := server.Do(s.Ctx, http.MethodPost, shardsPath(c.Collection), body, nil); err != nil {
		return err
	}
	_, err = fmt.Fprintln(s.Stdout, "the cluster has started the move: cluster shards shows the progress")
	return err
}

type clusterReshardCmd struct {
	Collection        string `arg:"" help:"Name of the collection."`
	Shards            int    `arg:"" optional:"" help:"The new number of shards, for each shard key if there are any; default: it stays."`
	ReplicationFactor int    `help:"The new number of copies of each shard." placeholder:"N"`
	ShardKey          string `help:"Change only this shard key of a distributed collection." placeholder:"KEY"`
	Wait              bool   `help:"Return only when the change has ended, and fail if it is aborted."`
	Abort             bool   `help:"End a running change. The collection keeps its present shards."`
	onceFlags         `embed:""`
}

// Help is shown by cluster reshard --help.
func (clusterReshardCmd) Help() string {
	return `A collection that all servers keep needs --replication-factor, and becomes a distributed one. Reads and writes continue while
the points are copied to new shards. Until that is done, the collection needs twice as much disk and memory. cluster shards shows the progress.`
}

// Run starts the change, or ends it.
func (c *clusterReshardCmd) Run(s *session, server *client.Client) error {
	if numbers := c.Shards != 0 || c.ReplicationFactor != 0; numbers == c.Abort || c.Abort && (c.ShardKey != "" || c.Wait) {
		return errors.New("give the new number of shards or --replication-factor, or only --abort")
	}
	if whole, tenant, ok := api.SplitTenant(c.Collection); ok {
		return fmt.Errorf("name the collection %s; --shard-key %s changes only that key", whole, tenant)
	}
	key, err := c.key(s, server)
	if err != nil {
		return err
	}
	body, err := json.Marshal(map[string]api.Reshard{"reshard": {Shards: c.Shards, Copies: c.ReplicationFactor, Key: key}})
	if err != nil {
		return err
	}
	said := "accepted: if points must be copied, cluster shards shows the progress"
	if c.Abort {
		body, said = []byte(`{"abort_resharding":{}}`), "the collection keeps its present shards"
	}
	if err := server.Do(s.Ctx, http.MethodPost, shardsPath(c.Collection), body, nil); err != nil {
		return err
	}
	if c.Wait {
		return c.follow(s, key)
	}
	_, err = fmt.Fprintln(s.Stdout, said)
	return err
}

// settleWaitMax is how long --wait lets moving shards hide the result. Tests shorten it.
var settleWaitMax = 10 * time.Minute

// follow shows the progress until the change has ended.
func (c *clusterReshardCmd) follow(s *session, key *api.ShardKey) error {
	server, err := c.serverFlags.ProvideClient() // reads may be retried
	if err != nil {
		return err
	}
	bar := terminal.NewProgress(s.Stderr)
	defer bar.Clear()
	for copied := time.Now(); service.Sleep(s.Ctx, changePollInterval) == nil; {
		var of collectionShards
		if err := server.Do(s.Ctx, http.MethodGet, shardsPath(c.Collection), nil, &of); err != nil {
			return fmt.Errorf("the change has begun, but its progress is unknown: %w", err)
		}
		if of.Resharding != nil {
			bar.Show(terminal.Counted(of.Resharding.Points, "point") + " copied")
			copied = time.Now()
			continue
		}
		err := c.checkResult(s, server, &of, key)
		if err != nil && !of.settled() {
			if time.Since(copied) >= settleWaitMax {
				return fmt.Errorf("some shards still move after %s, so this may change: %w", settleWaitMax, err)
			}
			bar.Show("waiting for shards that move")
			continue
		}
		bar.Clear()
		if err == nil {
			_, err = fmt.Fprintf(s.Stdout, "%s has %s, with %s in all\n", c.Collection,
				terminal.Counted(of.Shards, "shard"), terminal.Counted(len(of.Local)+len(of.Remote), "replica"))
		}
		return err
	}
	return s.Ctx.Err()
}

// checkResult returns an error unless the collection, or its key, has the wanted shards. key may be
// nil.
func (c *clusterReshardCmd) checkResult(s *session, server *client.Client, of *collectionShards, key *api.ShardKey) error {
	info, err := server.Collections().Info(s.Ctx, c.Collection)
	if err != nil {
		return fmt.Errorf("the change has ended, but its result is unknown: %w", err)
	}
	replicas, widths := map[int]int{}, map[string]int{} // by shard; shards by key
	for _, r := range of.copies() {
		if key == nil || r.Key != nil && *r.Key == *key {
			if replicas[r.Shard]++; replicas[r.Shard] == 1 {
				widths[fmt.Sprint(r.Key)]++
			}
		}
	}
	factor := info.Config.Params.ReplicationFactor
	if key != nil && len(replicas) > 0 {
		factor = slices.Min(slices.Collect(maps.Values(replicas))) // a shard that moves has one more
	}
	done := (of.Distributed || of.Shards == 0) && cmp.Or(c.ReplicationFactor, factor) == factor
	for _, shards := range widths {
		done = done && cmp.Or(c.Shards, shards) == shards
	}
	if !done {
		return fmt.Errorf("%s lacks the wanted shards, so the change was aborted or replaced: see cluster shards", c.Collection)
	}
	return nil
}

// key returns the key that --shard-key means, or nil. Digits may be a name or a number.
func (c *clusterReshardCmd) key(s *session, server *client.Client) (*api.ShardKey, error) {
	if c.ShardKey == "" {
		return nil, nil
	}
	meant := api.TenantKeys(c.ShardKey)
	if len(meant) == 1 {
		return &meant[0], nil
	}
	keys, err := server.Collections().ShardKeys(s.Ctx, c.Collection)
	if slices.Contains(keys, meant[0]) {
		return &meant[0], nil
	}
	return &meant[1], err
}
