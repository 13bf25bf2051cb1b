package api

import (
	"encoding/json"
	"testing"
)

func TestWrongScopes(t *testing.T) {
	f := func(scope string, kind Kind, want string) {
		t.Helper()
		err := json.Unmarshal([]byte(scope), new(ScopeSelector))
		if err == nil || KindOf(err) != kind || err.Error() != want {
			t.Errorf("%s: got %v of kind %v, want %s of kind %v", scope, err, KindOf(err), want, kind)
		}
	}
	f(`{"user":"a"}`, KindInvalid, `scope: unknown field "user", expected one of user_id, agent_id, session_id, run_id`)
	f(`"ada"`, KindInvalid, `scope: expected an object, got "ada"`)
	f(`{"user_id":7}`, KindInvalid, `scope: got 7, expected an id as a string`)
	f(`{}`, KindUnprocessable, `scope: got {}, which selects nobody; perhaps a variable was not set`)
}
