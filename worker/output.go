package worker

import (
	"bytes"
	"context"
	"log/slog"
	"strings"

	"github.com/vectord/vectord/api"
)

// Stream adds a chunk to the task's stream: any JSON up to 64 KiB. It returns before the chunk is
// stored, and waits only if the server lags behind. All chunks are stored before the task ends.
//
// Stream from inside a [Step] what must appear once. Code outside of steps streams again in each
// run, and readers are then told to drop its earlier chunks.
func Stream(ctx context.Context, chunk any) error {
	s, err := scopeOf(ctx)
	if err != nil {
		return err
	}
	data, err := encodeAtMost("chunk", chunk, api.MaxChunkBytes)
	if err != nil {
		return err
	}
	return s.outbox.addChunk(s.ctx, api.Output{Chunk: data, Step: s.step})
}

// Progress stores how far the task is: any JSON up to 16 KiB. It does not wait for the server, and
// a newer value replaces one that was not sent yet.
func Progress(ctx context.Context, value any) error {
	s, err := scopeOf(ctx)
	if err != nil {
		return err
	}
	data, err := encodeAtMost("progress", value, api.MaxMetadataBytes)
	if err != nil {
		return err
	}
	return s.outbox.setProgress(data)
}

// Logger returns a logger for the task's log, which the console shows with the task. It takes all
// levels and never waits: if the server lags behind, it drops lines and says so. Outside of a
// function, Logger returns slog.Default.
func Logger(ctx context.Context) *slog.Logger {
	s, err := scopeOf(ctx)
	if err != nil {
		return slog.Default()
	}
	return slog.New(logHandler{s, func(h slog.Handler) slog.Handler { return h }})
}

// logHandler writes a record as its message, followed by its attributes as key=value.
type logHandler struct {
	scope scope
	with  func(slog.Handler) slog.Handler // adds the attributes and groups of Logger.With
}

// Enabled leaves out the lines that an earlier run has written.
func (h logHandler) Enabled(context.Context, slog.Level) bool {
	return h.scope.step != "" || !h.scope.replaying()
}

func (h logHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return logHandler{h.scope, func(next slog.Handler) slog.Handler { return h.with(next).WithAttrs(attrs) }}
}

func (h logHandler) WithGroup(name string) slog.Handler {
	return logHandler{h.scope, func(next slog.Handler) slog.Handler { return h.with(next).WithGroup(name) }}
}

func (h logHandler) Handle(ctx context.Context, r slog.Record) error {
	// slog's own handler formats the attributes. For a record without time and message, it begins
	// the line with a known text.
	const prefix = `level=INFO msg=""`
	var line bytes.Buffer
	var attributes slog.Record
	r.Attrs(func(a slog.Attr) bool {
		attributes.AddAttrs(a)
		return true
	})

	formatter := slog.NewTextHandler(&line, &slog.HandlerOptions{ReplaceAttr: errorAsMessage})
	if err := h.with(formatter).Handle(ctx, attributes); err != nil {
		return err
	}

	text := r.Message + strings.TrimSuffix(strings.TrimPrefix(line.String(), prefix), "\n")
	h.scope.outbox.addLog(api.Output{Log: clip(text, api.MaxLogLineBytes), Level: levelName(r.Level), Step: h.scope.step})
	return nil
}

// errorAsMessage replaces an error with its message. slog would format it with %+v, which may print
// the error's request with its headers.
func errorAsMessage(_ []string, a slog.Attr) slog.Attr {
	if err, ok := a.Value.Any().(error); ok {
		return slog.String(a.Key, messageOf(err))
	}
	return a
}

func levelName(level slog.Level) string {
	switch {
	case level < slog.LevelInfo:
		return "debug"
	case level < slog.LevelWarn:
		return "info"
	case level < slog.LevelError:
		return "warning"
	}
	return "error"
}
