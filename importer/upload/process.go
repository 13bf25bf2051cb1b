package upload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/convert"
	"github.com/vectord/vectord/importer/folder"
)

// This file has the code of a Converter's process.

// job begins the input of a process, as JSON. The bytes of the file follow it.
type job struct {
	Name        string
	Bytes       int
	MemoryBytes int64 // the limit of the process
}

// result is the output of a process, as JSON.
type result struct {
	Content convert.Document
	Problem string // continues a sentence that begins with the file's name; "": none
	Kind    api.Kind
}

const (
	// The exit codes of the watchdog. Go's runtime uses 2.
	exitNoMemory = 10
	exitOrphaned = 11

	// watchInterval is so short that a process can fill only a few megabytes meanwhile.
	watchInterval = 2 * time.Millisecond
)

// Serve reads one file for a Converter. It must have the process to itself: it lowers the priority,
// and exits if the memory exceeds its limit or the server is gone.
func Serve(ctx context.Context, stdin io.Reader, stdout io.Writer) error {
	var j job
	input := json.NewDecoder(stdin)
	if err := input.Decode(&j); err != nil {
		return fmt.Errorf("read the job: %w", err)
	}

	yieldToServer()
	debug.SetMemoryLimit(j.MemoryBytes / 8 * 7) // garbage must not reach the limit
	go watch(j.MemoryBytes, os.Getppid())

	data := make([]byte, j.Bytes)
	if _, err := io.ReadFull(io.MultiReader(input.Buffered(), stdin), data); err != nil {
		return fmt.Errorf("read the file: %w", err)
	}
	return json.NewEncoder(stdout).Encode(read(ctx, j.Name, data))
}

func read(ctx context.Context, name string, data []byte) result {
	reader := folder.Reader{CacheDir: folder.UserCacheDir()} // the exit closes it
	content, err := reader.Parse(ctx, name, data)
	if err == nil && (&api.NewDocument{Text: content.Text, Pages: content.Pages}).Bytes() > api.MaxDocumentTextBytes {
		err = convert.ErrTooLong
	}

	switch {
	case err == nil:
		return result{Content: content}
	case errors.Is(err, convert.ErrTooLong), errors.Is(err, convert.ErrTooLarge):
		return result{Problem: err.Error(), Kind: api.KindTooLarge}
	}
	return result{Problem: err.Error(), Kind: api.KindInvalid}
}

// watch ends the process if it has too much memory, or no longer its parent. The limits of the
// operating system would not do: macOS ignores them, and Go reserves far more than it uses.
// PDFium's memory is a part of Go's heap.
func watch(memoryBytes int64, parent int) {
	samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	for range time.Tick(watchInterval) {
		metrics.Read(samples)
		if used := samples[0].Value.Uint64() - samples[1].Value.Uint64(); used > uint64(memoryBytes) {
			os.Exit(exitNoMemory)
		}
		if os.Getppid() != parent {
			os.Exit(exitOrphaned)
		}
	}
}
