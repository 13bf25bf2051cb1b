package hub

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"time"
)

const (
	fileBytesMax = 16 << 30
	// A staging folder that has not changed for so long belongs to a process that was killed.
	abandonedAfter = 2 * downloadMax
	stagingPrefix  = ".download-"
)

var modelName = regexp.MustCompile(`^\w[\w.-]*/\w[\w.-]*$`)

// IsName reports whether s has the form owner/model.
func IsName(s string) bool { return modelName.MatchString(s) }

// Load calls load with a folder for the files of a model. load must call need before it opens a
// file, with the file's path in the folder. If the model has no such file, need succeeds and the
// file is missing.
//
// If the cache has the model, need does nothing and the hub gets no request. Otherwise need
// downloads the file into a staging folder, which moves into the cache if load succeeds. So the
// cache has only complete models that work, and only the files that they use. Several processes may
// download the same model at the same time.
func (c Client) Load(ctx context.Context, model string, load func(dir string, need func(name string) error) error) error {
	if !IsName(model) {
		return fmt.Errorf("%q is not the name of a model, expected owner/model", model)
	}
	cache, err := c.Cache()
	if err != nil {
		return fmt.Errorf("find the cache: %w", err)
	}
	dir := filepath.Join(cache, "models", model)
	if _, err := os.Stat(dir); err == nil {
		if err := load(dir, func(string) error { return nil }); err != nil {
			return fmt.Errorf("%w; delete %s to download the model again", err, dir)
		}
		return nil
	}
	staging, err := newStaging(filepath.Dir(dir))
	if err != nil {
		return fmt.Errorf("create the cache: %w", err)
	}
	defer os.RemoveAll(staging)
	d := download{client: c, model: model, dir: staging, results: map[string]error{}}
	if err := load(staging, func(name string) error { return d.need(ctx, name) }); err != nil {
		return err
	}
	if err := os.Rename(staging, dir); err != nil {
		if _, missing := os.Stat(dir); missing != nil { // otherwise another process was faster
			return fmt.Errorf("cache the model: %w", err)
		}
	}
	return nil
}

// newStaging creates a staging folder in parent, and removes abandoned ones.
func newStaging(parent string) (string, error) {
	if err := os.MkdirAll(parent, 0o755); err != nil {
		return "", err
	}
	entries, err := os.ReadDir(parent)
	if err != nil {
		return "", err
	}
	for _, entry := range entries {
		isStaging, _ := filepath.Match(stagingPrefix+"*", entry.Name()) // the pattern is valid
		if info, err := entry.Info(); isStaging && err == nil && time.Since(info.ModTime()) > abandonedAfter {
			_ = os.RemoveAll(filepath.Join(parent, entry.Name())) // it only wastes space
		}
	}
	dir, err := os.MkdirTemp(parent, stagingPrefix)
	if err != nil {
		return "", err
	}
	return dir, os.Chmod(dir, 0o755)
}

// download fills a staging folder.
type download struct {
	client  Client
	model   string
	dir     string
	commit  string           // of the files so far
	results map[string]error // of the files that were needed
}

func (d *download) need(ctx context.Context, name string) error {
	if !filepath.IsLocal(name) {
		return fmt.Errorf("%q is outside the model's folder", name)
	}
	err, done := d.results[name]
	if !done {
		// Some mirrors keep only the main branch, so save compares the commits instead.
		err = d.client.Get(ctx, d.model, "main", name, func(f File) error { return d.save(name, f) })
		d.results[name] = err
	}
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

func (d *download) save(name string, from File) error {
	if d.commit = cmp.Or(d.commit, from.Commit); from.Commit != "" && from.Commit != d.commit {
		return errors.New("the model changed during the download; try again")
	}
	path := filepath.Join(d.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	hash := sha256.New()
	size, err := io.Copy(io.MultiWriter(f, hash), io.LimitReader(from, fileBytesMax+1))
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if size > fileBytesMax {
		return fmt.Errorf("the file has more than %d bytes", int64(fileBytesMax))
	}
	if sum := hex.EncodeToString(hash.Sum(nil)); from.Sum != "" && sum != from.Sum {
		return fmt.Errorf("the SHA-256 sum is %s, expected %s", sum, from.Sum)
	}
	return nil
}
