package pool

import (
	"errors"
	"log/slog"
	"os/exec"
	"testing"

	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/testutil"
)

func TestPanicsOfSpawnerAndReaper(t *testing.T) {
	logger, s := slog.New(slog.DiscardHandler), newSpawner()
	defer s.close()
	if _, ok := errors.AsType[*service.Panic](s.start(nil, logger)); !ok {
		t.Error("got no panic as the error of a start")
	}

	p := &process{cmd: exec.Command("sleep", "3600")}
	p.cmd.SysProcAttr = attributes()
	testutil.Must(t, s.start(p.cmd, logger))
	p.reapAfter(func(*exec.Cmd) { panic("a fault") }, logger)
	if fate := p.fate(); fate != deathPanic || !p.reaped {
		t.Errorf("got %q and reaped %v, want %q and true", fate, p.reaped, deathPanic)
	}
}
