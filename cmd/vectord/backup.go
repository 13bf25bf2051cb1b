package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/durable"
)

type backupCmd struct {
	onceFlags
	To      string       `arg:"" help:"File to write or replace, folder for a file named after the current time, or s3://BUCKET/KEY."`
	Storage storageFlags `embed:"" prefix:"s3-"`
	Missing bool         `help:"If the cluster, a shard or a team has no majority, back up what is left." name:"allow-missing-shards"`
}

// Help is shown by backup --help.
func (backupCmd) Help() string {
	return `Writes the whole state of a server or a cluster to a file: points, tasks, queues, agents and states. For a cluster, give any
node. The backup is consistent, except that each team and each shard of a distributed collection has its own point in time. Reads
and writes continue. vectord restore restores the backup into an empty data directory.

    vectord backup --url http://127.0.0.1:6333 /backups/
    vectord backup s3://backups/monday.vdsnap --s3-endpoint https://s3.example.com`
}

// backupSuffix is the file name extension of backups.
const backupSuffix = ".vdsnap"

// Run writes the backup.
func (c *backupCmd) Run(s *session, server *client.Client) error {
	bucket, key, remote, err := parseS3(c.To)
	if err != nil {
		return err
	}
	if remote && (key == "" || strings.HasSuffix(key, "/")) {
		key += backupName()
	}
	path := c.To
	if !remote && strings.HasSuffix(path, "/") {
		if err := os.MkdirAll(path, 0o700); err != nil {
			return err
		}
	}
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		path = filepath.Join(path, backupName())
	}
	backup, err := server.OpenBackup(s.Ctx, c.Missing)
	if err != nil {
		return fmt.Errorf("back up: %w", err)
	}
	if remote {
		path = "s3://" + bucket + "/" + key
		err = c.Storage.put(s.Ctx, bucket, key, backup, backup.Size)
	} else {
		err = save(path, backup)
	}
	if err = errors.Join(err, backup.Close()); err != nil {
		return fmt.Errorf("back up to %s: %w", path, err)
	}
	return c.report(s, backup, path)
}

// save writes a file. The file appears under its name only when it is complete.
func save(path string, content io.Reader) error {
	return durable.SaveFile(path, durable.SaveOptions{Sync: true, Temp: path + ".tmp"}, func(w io.Writer) error {
		_, err := io.Copy(w, content)
		return err
	})
}

// report prints where the backup was written, and the collections that are incomplete in it.
func (c *backupCmd) report(s *session, b *api.Backup, where string) error {
	if _, err := fmt.Fprintf(s.Stdout, "wrote %d bytes to %s\n", b.Size, where); err != nil || len(b.LeftOut) == 0 {
		return err
	}
	_, err := fmt.Fprintf(s.Stdout, "the backup may lack data of %s (/ stands for the data that all nodes keep)\n",
		strings.Join(b.LeftOut, ", "))
	return err
}

func backupName() string {
	return "vectord-" + time.Now().UTC().Format("20060102-150405") + backupSuffix
}
