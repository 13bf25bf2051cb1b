package engine

import (
	"fmt"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
)

// TestTeamsOfCatalog checks that teams and shards never share a number, that the number of teams is
// limited, and that teams survive a restart.
func TestTeamsOfCatalog(t *testing.T) {
	r := newReplica(t)
	co := func() *Coordinator {
		r.join(newCluster(t))
		last, _, err := r.db.LastApplied()
		if err != nil {
			t.Fatal(err)
		}
		r.db.Start(&logOf{r: r, last: last})
		return r.engine
	}
	ctx := t.Context()
	if err := r.engine.CreateTeam(ctx, "a", 1); api.KindOf(err) != api.KindUnsupported {
		t.Errorf("a team on a server of its own: %v", err)
	}
	r.close()
	r.open()
	if err := co().CreateTeam(ctx, "a/b", 1); api.KindOf(err) != api.KindUnprocessable {
		t.Errorf("a team with a slash: %v", err)
	}
	for i := range maxTeams {
		if err := r.engine.CreateTeam(ctx, fmt.Sprint(i), 2); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.engine.CreateTeam(ctx, "further", 2); api.KindOf(err) != api.KindConflict {
		t.Errorf("more teams than there can be: %v", err)
	}
	if err := r.engine.CreateCollection(ctx, "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	if existed, err := r.engine.DeleteTeam(ctx, "0"); err != nil || !existed {
		t.Errorf("delete a team: %t, %v", existed, err)
	}
	moved, err := r.db.Team("1")
	if err != nil {
		t.Fatal(err)
	}
	if err := r.db.PlaceTeam(ctx, "1", moved.Version+1, []uint64{3}); api.KindOf(err) != api.KindConflict {
		t.Errorf("a team is moved from where it was not: %v", err)
	}
	if err := r.db.PlaceTeam(ctx, "1", moved.Version, []uint64{2, 3}); err != nil {
		t.Error(err)
	}
	if err := r.db.PlaceTeam(ctx, "0", 1, []uint64{2, 3}); api.CodeOf(err) != api.CodeTeamNotFound {
		t.Errorf("a team that is gone is moved: %v", err)
	}
	before := r.db.Teams()
	if moved, _ = r.db.Team("1"); !slices.Equal(moved.Nodes, []uint64{2, 3}) ||
		!slices.Equal(moved.Former, []uint64{1}) || moved.Version != 2 {
		t.Errorf("a team that was moved: %+v", moved)
	}
	r.close()
	r.open()
	after := r.db.Teams()
	if len(after) != maxTeams-1 || fmt.Sprint(after) != fmt.Sprint(before) {
		t.Errorf("teams after a restart: %v, want %v", after, before)
	}
	numbers := map[uint32]bool{r.db.catalog.Collections["c"].Shards[0].ID: true}
	for _, team := range after {
		if numbers[team.Shard] {
			t.Errorf("number %d is given twice", team.Shard)
		}
		numbers[team.Shard] = true
	}
	r.close()
}
