package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/replication/logstore"
	"github.com/vectord/vectord/replication/transport"
)

// clusterFlags configure a server that is part of a cluster.
type clusterFlags struct {
	Listen       string        `help:"Address to listen on for the other servers of the cluster; without it the server is standalone." setting:"" placeholder:"ADDRESS"`
	Advertise    string        `help:"Address at which the other servers reach this one; default: the same." setting:"" placeholder:"ADDRESS"`
	Join         string        `help:"Comma-separated addresses of servers in the cluster; without it the server starts a new cluster." setting:"" placeholder:"ADDRESSES"`
	Name         string        `help:"Name of the cluster; servers of other clusters are refused." default:"vectord" setting:""`
	Secret       string        `help:"Shared secret of all servers, at least 16 characters; encrypts the traffic between them." setting:"" placeholder:"SECRET"`
	SecretFile   string        `help:"File with that secret in its first line." setting:"" placeholder:"FILE"`
	CA           string        `help:"PEM file with the cluster's certificate authority, instead of a secret; see vectord cert." name:"ca" setting:"" placeholder:"FILE"`
	Cert         string        `help:"PEM file with this server's certificate from that authority; reloaded when it changes." setting:"" placeholder:"FILE"`
	Key          string        `help:"PEM file with the certificate's key." setting:"" placeholder:"FILE"`
	LogStore     string        `help:"Storage of the replicated log: pebble or boltdb." enum:"pebble,boltdb" default:"pebble" setting:""`
	UpgradeWait  time.Duration `help:"How long all servers must run a new version before its new features are used; until then you can go back to the old version." default:"1m" setting:""`
	RemoveAfter  time.Duration `help:"How long a server may be absent before it is removed from the cluster, if three others are left; 0 means forever." default:"24h" setting:""`
	ReplaceAfter time.Duration `help:"How long a server may be absent before other servers take over its shards of distributed collections." default:"10m" setting:""`
	Insecure     bool          `help:"No encryption and no authentication; only allowed on this machine." setting:""`
}

// options returns the cluster's configuration, or nil for a standalone server.
func (f *clusterFlags) options() (*node.Cluster, error) {
	if f.Listen == "" {
		if f.Join != "" || f.Secret != "" || f.SecretFile != "" || f.CA != "" || f.Cert != "" || f.Key != "" || f.Advertise != "" || f.Insecure {
			return nil, errors.New("the other flags that begin with --cluster- require --cluster-listen")
		}
		return nil, nil
	}
	if f.UpgradeWait <= 0 || f.RemoveAfter < 0 {
		return nil, fmt.Errorf("--cluster-upgrade-wait is %v and --cluster-remove-after %v: the first must be above 0, the second at least 0", f.UpgradeWait, f.RemoveAfter)
	}
	if f.ReplaceAfter < time.Second {
		return nil, fmt.Errorf("--cluster-replace-after is %v: it must be a second at least", f.ReplaceAfter)
	}
	given, err := readSecret("cluster-secret", f.Secret, f.SecretFile)
	if err != nil {
		return nil, err
	}
	c := &node.Cluster{Name: f.Name, Listen: f.Listen, Advertise: f.Advertise, LogStore: logstore.Kind(f.LogStore),
		UpgradeWait: f.UpgradeWait, RemoveAfter: f.RemoveAfter, ReplaceAfter: f.ReplaceAfter,
		Security: transport.Security{Secret: given, CA: f.CA, Certificate: f.Cert, Key: f.Key, Insecure: f.Insecure}}
	if f.RemoveAfter == 0 {
		c.RemoveAfter = -1
	}
	c.Join = listed(f.Join)
	return c, nil
}
