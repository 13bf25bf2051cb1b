package main

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"runtime"
	"strconv"
	"strings"

	"github.com/vectord/vectord/bench/nodes"
)

// etcd is the store of the peer. It runs with its default settings, and gets its requests through
// its JSON gateway.
type etcd struct{}

func (etcd) start(ctx context.Context, c *cluster) (err error) {
	var listen, advertise, members [clusterSize]string
	for i := range clusterSize {
		listen[i], advertise[i], err = c.newPeerAddress()
		if err != nil {
			return err
		}
		members[i] = fmt.Sprintf("%d=http://%s", i, advertise[i])
	}

	environ := environWithout("ETCD_")
	if runtime.GOARCH != "amd64" {
		environ = append(environ, "ETCD_UNSUPPORTED_ARCH="+runtime.GOARCH) // etcd 3.4 exits without it
	}

	for i := range clusterSize {
		node, err := nodes.NewPeerProcess(c.log, environ, c.program, c.options.dir, func(dir, address string) []string {
			return []string{"--name", strconv.Itoa(i), "--data-dir", dir,
				"--listen-client-urls", "http://" + address, "--advertise-client-urls", "http://" + address,
				"--listen-peer-urls", "http://" + listen[i], "--initial-advertise-peer-urls", "http://" + advertise[i],
				"--initial-cluster", strings.Join(members[:], ",")}
		})
		if err != nil {
			return err
		}
		c.nodes = append(c.nodes, node)

		if err := node.Start(); err != nil {
			return err
		}
	}

	_, err = c.settle(ctx)
	return err
}

func (etcd) put(key int64, text string) request {
	value := base64.StdEncoding.EncodeToString([]byte(text))
	return request{http.MethodPost, "/v3/kv/put", fmt.Sprintf(`{"key": "%s", "value": "%s"}`, etcdKey(key), value)}
}

func (etcd) has(ctx context.Context, c *cluster, node *nodes.Process, key int64) error {
	var found struct {
		Count int `json:"count,string"`
	}
	body := fmt.Sprintf(`{"key": "%s", "serializable": true, "count_only": true}`, etcdKey(key))
	if err := c.call(ctx, node, request{http.MethodPost, "/v3/kv/range", body}, &found); err != nil {
		return err
	}

	if found.Count == 0 {
		return fmt.Errorf("the node lacks key %d", key)
	}
	return nil
}

func (etcd) leads(ctx context.Context, c *cluster, node *nodes.Process) error {
	var status struct {
		Header struct {
			ID string `json:"member_id"`
		}
		Leader string
	}
	if err := c.call(ctx, node, request{http.MethodPost, "/v3/maintenance/status", "{}"}, &status); err != nil {
		return err
	}

	if status.Leader != status.Header.ID {
		return errFollows
	}
	return nil
}

func etcdKey(key int64) string {
	return base64.StdEncoding.EncodeToString(strconv.AppendInt(nil, key, 10))
}
