package durable

import (
	"fmt"
	"log/slog"
)

// Logger is a pebble.Logger.
type Logger struct {
	Log   *slog.Logger
	Name  string      // message of all entries
	Fatal func(error) // gets the errors after which Pebble cannot continue
}

// Infof implements pebble.Logger.
func (l Logger) Infof(format string, args ...any) {
	l.Log.Debug(l.Name, "text", fmt.Sprintf(format, args...))
}

// Errorf implements pebble.Logger.
func (l Logger) Errorf(format string, args ...any) {
	l.Log.Error(l.Name, "text", fmt.Sprintf(format, args...))
}

// Fatalf implements pebble.Logger.
func (l Logger) Fatalf(format string, args ...any) { l.Fatal(fmt.Errorf(format, args...)) }
