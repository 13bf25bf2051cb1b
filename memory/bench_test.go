package memory_test

import (
	"fmt"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/memory"
)

// BenchmarkAmongUsers shows how much the messages of other users slow down a user's calls.
func BenchmarkAmongUsers(b *testing.B) {
	const perUser = 50
	for _, users := range []int{100, 4000} {
		f := start(b, nil)
		remember := func(user int, session string, messages int) {
			texts := make([]string, messages)
			for i := range texts {
				texts[i] = fmt.Sprintf("parcel %d of %s is late", i, session)
			}
			_, err := f.Remember(b.Context(), "c", api.Conversation{Scope: api.MemoryScope{UserID: fmt.Sprint(user), SessionID: session},
				Messages: chat(texts...)}, memory.Caller{})
			testutil.Must(b, err)
		}
		for user := range users {
			remember(user, "first", perUser)
		}
		calls := 0
		recall := func() {
			calls++
			f.recall(api.RecallQuery{Text: "Which parcel is late?", Scope: api.MemoryScope{UserID: fmt.Sprint(calls % users)}})
		}
		recall() // waits for the word index
		b.Run(fmt.Sprint("recall/users=", users), func(b *testing.B) {
			for b.Loop() {
				recall()
			}
		})
		b.Run(fmt.Sprint("remember/users=", users), func(b *testing.B) {
			for b.Loop() {
				calls++
				remember(calls%users, fmt.Sprint(calls), 2)
			}
		})
	}
}
