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
	"os"
	"path/filepath"
	"strings"

	"github.com/vectord/vectord/internal/durable"
	"github.com/vectord/vectord/models/embedding/hub"
)

// DirVariable is the environment variable for Source.Dir.
const DirVariable = "VECTORD_MINILM_DIR"

// Advice tells people how to add the model if Fetch fails.
const Advice = "connect to huggingface.co, set HF_ENDPOINT to a mirror, or set " + DirVariable +
	" to a folder with the model's " + weightsFile

const weightsFile = "model.safetensors"

// Source says where the weights come from and where they are kept. The zero value downloads them
// from huggingface.co into the user's cache.
type Source struct {
	hub.Client
	Dir string // a folder with the original model.safetensors; "": download the file

	release *release // nil: pinned
}

// SourceFromEnv returns the source that DirVariable and the variables of hub.FromEnv describe.
func SourceFromEnv() Source { return Source{Client: hub.FromEnv(), Dir: os.Getenv(DirVariable)} }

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
	// The file needs no fsync, because Cached notices damage from a power cut.
	if err := durable.SaveBytes(path, durable.SaveOptions{Mode: 0o644}, converted.Bytes()); err != nil {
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
	dir, err := s.Cache()
	if err != nil {
		return "", err
	}
	return filepath.Join(dir, fmt.Sprintf("minilm-%.16s.safetensors", s.pinned().convertedSum)), nil
}

// original returns the verified weights as their authors published them.
func (s Source) original(ctx context.Context) (string, error) {
	if s.Dir != "" {
		return s.readDir()
	}
	weights, err := s.download(ctx, s.pinned().revision)
	if errors.Is(err, hub.ErrNotFound) {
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

func (s Source) download(ctx context.Context, revision string) (weights string, err error) {
	err = s.Get(ctx, Name, revision, weightsFile, func(f hub.File) (err error) {
		weights, err = s.pinned().read(f)
		return err
	})
	return weights, err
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
