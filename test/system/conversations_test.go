package system

import (
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/test/testserver"
)

// TestConversationInACluster sends each call to the next node. The collection is distributed, so a
// question and its answer may be in different shards.
func TestConversationInACluster(t *testing.T) {
	t.Parallel()
	ctx, urls, calls := t.Context(), startCluster(t), 0
	next := func() api.Database {
		calls++
		return testserver.Client(t, urls[calls%len(urls)])
	}

	config := api.DefaultCollectionConfig(embedding.StaticDim, api.Cosine)
	config.Params.ShardNumber, config.Params.ReplicationFactor, config.Params.Distributed = 3, 2, true
	config.MemoryTTLSeconds = 3600
	testutil.Must(t, next().Collections().Create(ctx, "c", config))

	scope := api.MemoryScope{UserID: "ada", SessionID: "old"}
	question := api.Message{ID: "q", Role: api.RoleAssistant, Content: "Do you keep bees?"}
	for _, answer := range []string{"No", "No", "Yes"} { // a retry, and an edit
		said := api.Conversation{Scope: scope, Messages: []api.Message{question, {ID: "a", Role: api.RoleUser, Content: answer}}}
		_, err := next().Memories().Remember(ctx, "c", said)
		testutil.Must(t, err)
	}

	scope.SessionID = "new"
	for _, q := range []api.RecallQuery{{Scope: scope, Text: "Do I keep bees?"}, {Scope: scope, Recent: 2}} {
		first, err := next().Memories().Recall(ctx, "c", q)
		testutil.Must(t, err)
		if want := "bees?\n  user: Yes\n"; !strings.HasSuffix(first.Text, want) {
			t.Errorf("got the context %q, want its end to be %q", first.Text, want)
		}

		q.Known = first.Keys
		again, err := next().Memories().Recall(ctx, "c", q)
		testutil.Must(t, err)
		if again.Text != "" {
			t.Errorf("got the known lines again: %q", again.Text)
		}
	}

	page, err := next().Memories().List(ctx, "c", api.MemoryList{AllUsers: true, Kind: api.MemoryMessage, IncludeSuperseded: new(true), Limit: 10})
	testutil.Must(t, err)
	if len(page.Memories) != 3 {
		t.Errorf("got %d messages, want the question and two versions of its answer", len(page.Memories))
	}
	for _, m := range page.Memories {
		if left := time.Until(time.UnixMilli(m.Expires)); left <= 0 || left > time.Hour {
			t.Errorf("a message expires in %v, want at most an hour", left)
		}
	}
}
