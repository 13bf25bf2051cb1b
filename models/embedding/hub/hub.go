// Package hub downloads the files of models from Hugging Face or a mirror.
package hub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	defaultEndpoint = "https://huggingface.co"
	defaultTimeout  = 30 * time.Second
	downloadMax     = time.Hour // ends a download that keeps sending a few bytes
)

// Client says where files come from and where they are kept. The zero value downloads them from
// huggingface.co into the user's cache.
type Client struct {
	Endpoint string        // the address of the hub or of a mirror; "": huggingface.co
	Offline  bool          // never download
	Timeout  time.Duration // how long the hub may send nothing; 0: 30 seconds
	CacheDir string        // "": the folder vectord in os.UserCacheDir

	// Progress gets the number of bytes of a file that have arrived, starting with 0. total is -1 if
	// the hub does not tell it. Progress may be nil.
	Progress func(file string, done, total int64)
}

// FromEnv returns the client that the variables of Hugging Face's own clients describe:
// HF_ENDPOINT, HF_HUB_OFFLINE and HF_HUB_DOWNLOAD_TIMEOUT.
func FromEnv() Client {
	seconds, _ := strconv.Atoi(os.Getenv("HF_HUB_DOWNLOAD_TIMEOUT")) // anything else means the default
	return Client{
		Endpoint: os.Getenv("HF_ENDPOINT"),
		Offline:  slices.Contains([]string{"1", "on", "yes", "true"}, strings.ToLower(os.Getenv("HF_HUB_OFFLINE"))),
		Timeout:  time.Duration(max(seconds, 0)) * time.Second,
	}
}

// Cache returns the folder for downloaded files. It may not exist yet.
func (c Client) Cache() (string, error) {
	if c.CacheDir != "" {
		return c.CacheDir, nil
	}
	user, err := os.UserCacheDir()
	return filepath.Join(user, "vectord"), err
}

// ErrNotFound means that the hub has no such model, revision or file.
var ErrNotFound = errors.New("404 Not Found")

// File is a file that is arriving from the hub.
type File struct {
	io.Reader
	Commit string // of the model's repository; "" if the hub does not tell it
	Sum    string // SHA-256 in hexadecimal; "" if the hub does not tell it
}

// Get downloads one file of a model and passes it to read.
func (c Client) Get(ctx context.Context, model, revision, name string, read func(File) error) error {
	if c.Offline {
		return errors.New("the model is not in the cache, and HF_HUB_OFFLINE forbids a download")
	}
	ctx, cancel := context.WithTimeout(ctx, downloadMax)
	defer cancel()
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	timeout := cmp.Or(c.Timeout, defaultTimeout)
	stalled := time.AfterFunc(timeout, func() { abort(fmt.Errorf("received nothing for %v", timeout)) })
	defer stalled.Stop()

	endpoint := strings.TrimRight(cmp.Or(c.Endpoint, defaultEndpoint), "/")
	path := url.URL{Path: "/" + model + "/resolve/" + revision + "/" + name}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, endpoint+path.EscapedPath(), nil)
	if err != nil {
		return errors.New("HF_ENDPOINT is not a URL") // the error would quote its password
	}
	err = get(request, read, func(done, total int64) {
		stalled.Reset(timeout)
		if c.Progress != nil {
			c.Progress(name, done, total)
		}
	})
	if err != nil {
		return fmt.Errorf("download %s from %s: %w", name, request.URL.Host, cmp.Or(context.Cause(ctx), err))
	}
	return nil
}

func get(request *http.Request, read func(File) error, progress func(done, total int64)) error {
	client := http.Client{Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return errors.Unwrap(err) // without the long URL
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK:
	case http.StatusNotFound:
		return ErrNotFound
	default:
		return errors.New(response.Status)
	}
	file := File{Reader: &progressReader{from: response.Body, total: response.ContentLength, report: progress}}
	// The hub describes a large file in the response that redirects to it.
	for r := response; r != nil; r = r.Request.Response {
		file.Commit = cmp.Or(r.Header.Get("X-Repo-Commit"), file.Commit)
		if tag := strings.Trim(r.Header.Get("X-Linked-Etag"), `"`); len(tag) == sumLength {
			file.Sum = tag
		}
	}
	progress(0, response.ContentLength)
	return read(file)
}

// sumLength is the length of a SHA-256 sum in hexadecimal. Small files have a shorter tag, which is
// Git's hash.
const sumLength = 64

// progressReader reports how many bytes have been read.
type progressReader struct {
	from        io.Reader
	done, total int64
	report      func(done, total int64)
}

func (p *progressReader) Read(b []byte) (int, error) {
	n, err := p.from.Read(b)
	if n > 0 {
		p.done += int64(n)
		p.report(p.done, p.total)
	}
	return n, err
}
