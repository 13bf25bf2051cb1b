package facts

import (
	"strings"
	"testing"
)

func TestScore(t *testing.T) {
	c := conversation{finds: texts{"ghent", "pool"}, isFalse: "brussels", changed: texts{"In Lille.", "In Metz."}, holds: texts{"Likes a pool."}}
	var r Report
	r.score(&c, texts{"In Ghent.", "In Brussels.", "In Metz.", "Likes a pool."})

	const want = "missed: pool|false: In Brussels.|not replaced: In Metz."
	if got := strings.Join(r.Notes, "|"); got != want || r.Found != (Count{1, 2}) || r.Replaced != (Count{1, 2}) || r.Lost != (Count{0, 1}) {
		t.Errorf("got %+v, want the notes %q", r, want)
	}
	for i := range conversations { // their patterns must compile
		r.score(&conversations[i], texts{"anything"})
	}
}
