package engine

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

// nextVersion exists only in tests, and so does nextCommand, which needs it.
const nextVersion = logversion.Newest + 1

var nextCommand = []byte{nextVersion, byte(commands.KindUpdateAliases), '{', '}'}

// TestVersionBeforeItsCommands checks that no command reaches the log before all nodes know it, and
// that a raised version survives a restart.
func TestVersionBeforeItsCommands(t *testing.T) {
	r := &replica{t: t, disk: storagetest.NewCrashFS(nil), newestVersion: nextVersion}
	r.open()
	log := &logOf{r: r}
	r.db.Start(log)
	if v := r.db.Version(); v != logversion.OldestLog {
		t.Errorf("version %d is active in a new DB", v)
	}
	if _, err := r.db.Propose(t.Context(), catalog.MetaGroup, nextCommand); api.CodeOf(err) != api.CodeUpgrade || log.last != 0 {
		t.Errorf("a command that not all nodes know was proposed: %v", err)
	}
	for range 2 { // as after a change of leader
		if err := proposeCatalog(t.Context(), r.db.log, commands.KindSetVersion, setVersion{nextVersion}); err != nil {
			t.Fatal(err)
		}
	}
	r.close()
	r.open()
	defer r.close()
	r.db.Start(log)
	if v := r.db.Version(); v != nextVersion {
		t.Errorf("version %d is active after a restart, want %d", v, nextVersion)
	}
	if _, err := r.db.Propose(t.Context(), catalog.MetaGroup, nextCommand); err != nil {
		t.Error(err)
	}
}

// TestVersionAlone checks that a single node may use all commands that it knows at once.
func TestVersionAlone(t *testing.T) {
	r := newBlankReplica(t, false)
	for range 2 {
		if err := r.db.RaiseVersionAlone(logversion.Newest); err != nil {
			t.Fatal(err)
		}
		if index, _, err := r.db.LastApplied(); r.db.Version() != logversion.Newest || index != 1 || err != nil {
			t.Errorf("version %d is active at index %d, want %d at 1: %v", r.db.Version(), index, logversion.Newest, err)
		}
		r.close()
		r.open()
	}
	r.close()
}

// TestVersionOfANewerProgram checks that a program refuses to continue if a newer version than its
// own is active.
func TestVersionOfANewerProgram(t *testing.T) {
	r := newReplica(t)
	newer, err := commands.Encode(commands.KindSetVersion, setVersion{nextVersion})
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := applyAll(r.db, []logentry.Entry{{Index: 1, Command: newer}}); err == nil ||
		!strings.Contains(err.Error(), "start a newer vectord") {
		t.Errorf("a version that this program does not know became active: %v", err)
	}
	r.storeVersion(nextVersion)
	r.refusesToOpen("start a newer vectord")
}

// refusesToOpen closes the replica, and checks that opening its data fails with the given text.
func (r *replica) refusesToOpen(text string) {
	r.t.Helper()
	r.close()
	store, err := storage.Open(storage.Options{Dir: "data", FS: r.disk, Logger: quiet})
	if err != nil {
		r.t.Fatal(err)
	}
	defer store.Close()
	if _, err := Open(store, Options{Logger: quiet}); err == nil || !strings.Contains(err.Error(), text) {
		r.t.Errorf("opened with error %v, want one with %q", err, text)
	}
}

func TestOlderDataAreRefused(t *testing.T) {
	r := newReplica(t)
	r.storeVersion(logversion.OldestLog - 1)
	r.refusesToOpen("too old")

	r = newBlankReplica(t, false)
	r.db.Start(&logOf{r: r})
	if err := r.engine.CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	if err := CheckAge(r.store.Reader); api.KindOf(err) != api.KindUnsupported {
		t.Errorf("a log without a version: %v", err)
	}
	archive := r.archive()
	r.close()

	r = newReplica(t)
	defer r.close()
	err := r.engine.recoverFile(t.Context(), "c", bytes.NewReader(archive), int64(len(archive)), api.RecoverOptions{})
	if api.KindOf(err) != api.KindUnsupported || !strings.Contains(err.Error(), "too old") {
		t.Errorf("a snapshot without a version: %v", err)
	}
}

// TestLogMayBeginWithoutVersion follows the log of a shard, whose first entries precede its
// version, and may be all that it has at a restart.
func TestLogMayBeginWithoutVersion(t *testing.T) {
	r := newBlankReplica(t, false)
	log := &logOf{r: r}
	r.db.Start(log)
	if err := r.engine.UpdateAliases(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	r.close()
	r.open()
	r.db.Start(log)
	defer r.close()
	if err := r.db.RaiseVersion(t.Context(), logversion.OldestLog); err != nil {
		t.Fatal(err)
	}
	if want := fmt.Sprintf("meta version %d\n", logversion.OldestLog); !strings.Contains(r.dump(), want) {
		t.Errorf("the store lacks %q", want)
	}
}
