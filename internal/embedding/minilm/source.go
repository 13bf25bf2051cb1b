package minilm

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// DirVariable is the environment variable for Source.Dir.
const DirVariable = "VECTORD_MINILM_DIR"

// Advice tells people how to add the model if Fetch fails.
const Advice = "connect to huggingface.co, set HF_ENDPOINT to a mirror, or set " + DirVariable +
	" to a folder with the model's " + weightsFile

const (
	weightsFile     = "model.safetensors"
	defaultEndpoint = "https://huggingface.co"
	defaultTimeout  = 30 * time.Second
	downloadMax     = time.Hour // ends a download that keeps sending a few bytes
)

// Source says where the weights come from and where they are kept. The zero value downloads them
// from huggingface.co into the user's cache.
type Source struct {
	Dir      string        // a folder with the original model.safetensors; "": download the file
	Endpoint string        // the address of the hub or of a mirror; "": huggingface.co
	Offline  bool          // never download
	Timeout  time.Duration // how long the hub may send nothing; 0: 30 seconds
	CacheDir string        // "": the folder vectord in os.UserCacheDir

	// Progress gets the number of bytes that have arrived, starting with 0. It may be nil.
	Progress func(done, total int64)

	release *release // nil: pinned
}

// SourceFromEnv returns the source that the environment describes. Besides DirVariable, it reads
// the variables of Hugging Face's own clients: HF_ENDPOINT, HF_HUB_OFFLINE and
// HF_HUB_DOWNLOAD_TIMEOUT.
func SourceFromEnv() Source {
	seconds, _ := strconv.Atoi(os.Getenv("HF_HUB_DOWNLOAD_TIMEOUT")) // anything else means the default
	return Source{
		Dir:      os.Getenv(DirVariable),
		Endpoint: os.Getenv("HF_ENDPOINT"),
		Offline:  slices.Contains([]string{"1", "on", "yes", "true"}, strings.ToLower(os.Getenv("HF_HUB_OFFLINE"))),
		Timeout:  time.Duration(max(seconds, 0)) * time.Second,
	}
}

// Fetch returns the path of the converted weights in the cache. If they are missing or damaged, it
// first reads or downloads the original, and converts it. That needs about 200 MB of memory.
//
// Several processes may fetch at the same time. Each one writes the same bytes to a file of its own
// and renames it, so nobody sees a partial file.
func (s Source) Fetch(ctx context.Context) (string, error) {
	if path, ok := s.Cached(); ok {
		return path, nil
	}
	path, err := s.path()
	if err == nil {
		err = os.MkdirAll(filepath.Dir(path), 0o755)
	}
	if err != nil {
		return "", fmt.Errorf("create the cache: %w", err)
	}
	original, err := s.original(ctx)
	if err != nil {
		return "", err
	}
	var converted bytes.Buffer
	if err := s.pinned().convert(&converted, original); err != nil {
		return "", fmt.Errorf("convert the weights: %w", err)
	}
	if err := verify(bytes.NewReader(converted.Bytes()), s.pinned().convertedSum); err != nil {
		return "", fmt.Errorf("convert the weights: %w", err)
	}
	if err := replaceFile(path, converted.Bytes()); err != nil {
		return "", fmt.Errorf("cache the weights: %w", err)
	}
	return path, nil
}

// Cached returns the path of the converted weights if the cache has an intact copy.
func (s Source) Cached() (path string, ok bool) {
	path, err := s.path()
	if err != nil {
		return "", false
	}
	f, err := os.Open(path)
	if err != nil {
		return "", false
	}
	defer f.Close()
	return path, verify(f, s.pinned().convertedSum) == nil
}

func (s Source) pinned() *release { return cmp.Or(s.release, &pinned) }

// path returns the name of the cached file. The name contains the checksum, so that versions of
// vectord with different weights can share the cache.
func (s Source) path() (string, error) {
	dir := s.CacheDir
	if dir == "" {
		user, err := os.UserCacheDir()
		if err != nil {
			return "", err
		}
		dir = filepath.Join(user, "vectord")
	}
	return filepath.Join(dir, fmt.Sprintf("minilm-%.16s.safetensors", s.pinned().convertedSum)), nil
}

// original returns the verified weights as their authors published them.
func (s Source) original(ctx context.Context) (string, error) {
	if s.Dir != "" {
		return s.readDir()
	}
	if s.Offline {
		return "", errors.New("the weights are not in the cache, and HF_HUB_OFFLINE forbids a download")
	}
	weights, err := s.download(ctx, s.pinned().revision)
	if errors.Is(err, errNotFound) {
		// Some mirrors keep only the main branch. The checksum shows whether it has the same file.
		return s.download(ctx, "main")
	}
	return weights, err
}

func (s Source) readDir() (string, error) {
	f, err := os.Open(filepath.Join(s.Dir, weightsFile))
	if err != nil {
		return "", err
	}
	defer f.Close()
	weights, err := s.pinned().read(f)
	if err != nil {
		return "", fmt.Errorf("read %s: %w", f.Name(), err)
	}
	return weights, nil
}

var errNotFound = errors.New("404 Not Found")

func (s Source) download(ctx context.Context, revision string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, downloadMax)
	defer cancel()
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	timeout := cmp.Or(s.Timeout, defaultTimeout)
	stalled := time.AfterFunc(timeout, func() { abort(fmt.Errorf("received nothing for %v", timeout)) })
	defer stalled.Stop()

	endpoint := strings.TrimRight(cmp.Or(s.Endpoint, defaultEndpoint), "/")
	request, err := http.NewRequestWithContext(ctx, http.MethodGet,
		endpoint+"/"+Name+"/resolve/"+revision+"/"+weightsFile, nil)
	if err != nil {
		return "", errors.New("HF_ENDPOINT is not a URL") // the error would quote its password
	}
	weights, err := s.get(request, func(done int64) {
		stalled.Reset(timeout)
		if s.Progress != nil {
			s.Progress(done, s.pinned().size)
		}
	})
	if err != nil {
		return "", fmt.Errorf("download the weights from %s: %w", request.URL.Host, cmp.Or(context.Cause(ctx), err))
	}
	return weights, nil
}

func (s Source) get(request *http.Request, progress func(done int64)) (string, error) {
	client := http.Client{Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return "", errors.Unwrap(err) // without the long URL
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK:
		progress(0)
		return s.pinned().read(&progressReader{from: response.Body, report: progress})
	case http.StatusNotFound:
		return "", errNotFound
	default:
		return "", errors.New(response.Status)
	}
}

// progressReader reports how many bytes have been read.
type progressReader struct {
	from   io.Reader
	done   int64
	report func(done int64)
}

func (p *progressReader) Read(b []byte) (int, error) {
	n, err := p.from.Read(b)
	if n > 0 {
		p.done += int64(n)
		p.report(p.done)
	}
	return n, err
}

// read returns the original weights, or an error if the reader has anything else.
func (r *release) read(from io.Reader) (string, error) {
	var weights strings.Builder
	weights.Grow(int(r.size))
	if err := verify(io.TeeReader(io.LimitReader(from, r.size), &weights), r.originalSum); err != nil {
		return "", err
	}
	return weights.String(), nil
}

// verify reads to the end and returns an error if the data has another SHA-256 sum than want.
func verify(from io.Reader, want string) error {
	hash := sha256.New()
	if _, err := io.Copy(hash, from); err != nil {
		return err
	}
	if got := hex.EncodeToString(hash.Sum(nil)); got != want {
		return fmt.Errorf("the SHA-256 sum is %s, expected %s", got, want)
	}
	return nil
}

// replaceFile writes a file under a unique name and renames it. It needs no fsync, because Cached
// notices a file that a power cut has damaged.
func replaceFile(path string, content []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err = errors.Join(err, f.Chmod(0o644), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // the first error says more
	}
	return err
}
