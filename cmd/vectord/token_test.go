package main

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
)

func TestToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := func(want token.Claims, args ...string) {
			t.Helper()
			code, stdout, stderr := invoke(t, []string{"VECTORD_API_KEY=k"}, append([]string{"token"}, args...)...)
			if code != exitOK {
				t.Errorf("token %q: exit code %d: %s", args, code, stderr)
				return
			}
			got, err := token.Parse("k", strings.TrimSpace(stdout))
			if err != nil || !got.Expires.Equal(want.Expires) {
				t.Errorf("token %q says %+v (%v), want %+v", args, got, err, want)
				return
			}
			got.Expires = want.Expires
			if !reflect.DeepEqual(*got, want) {
				t.Errorf("token %q says %+v, want %+v", args, got, want)
			}
		}
		day := time.Now().Add(24 * time.Hour)
		f(token.Claims{Access: token.Read, Expires: day}, "--access", "r")
		f(token.Claims{Access: token.Manage}, "--access=m", "--exp=0")
		f(token.Claims{Subject: "me", Expires: time.Now().Add(time.Minute), Collections: []token.Collection{{Name: "a,b", Access: token.Write}, {Name: "c=d", Access: token.WritePoints}}},
			"--collection", "a,b=rw", "--collection", "c=d=prw", "--exp", "1m", "--subject", "me")
		f(token.Claims{Expires: day, Queues: []token.Queue{{Name: "mail", Access: token.QueueWork}, {Team: "red", Name: "a=b", Access: token.QueueSubmit}},
			Teams:    []token.Team{{Name: "blue", Access: token.Write}},
			Memories: []token.Memories{{Collection: "notes", Scope: api.MemoryScope{UserID: "ada=1", RunID: "7"}, Access: token.Read}}},
			"--queue", "mail=work", "--queue", "red/a=b=submit", "--team", "blue=rw", "--memories", "notes=r",
			"--scope", "user_id=ada=1", "--scope", "run_id=7")
		values := []token.Match{{Key: "s", Value: json.RawMessage(`"a=b"`)}, {Key: "n", Value: json.RawMessage(`7`)}, {Key: "b", Value: json.RawMessage(`true`)},
			{Key: "q", Value: json.RawMessage(`"7"`)}, {Key: "f", Value: json.RawMessage(`"1.5"`)},
			{Key: "e", Value: json.RawMessage(`""`)}}
		f(token.Claims{Access: token.Read, Expires: day, Exists: &token.Exists{Collection: "users", Matches: values}}, "--access", "r", "--value-exists", "users",
			"--match", "s=a=b", "--match", "n=7", "--match", "b=true", "--match", `q="7"`, "--match",
			"f=1.5", "--match", "e=")
	})
}

func TestTokenRefuses(t *testing.T) {
	f := func(wantCode int, want string, args ...string) {
		t.Helper()
		code, stdout, stderr := invoke(t, nil, append([]string{"token"}, args...)...)
		if code != wantCode || !strings.Contains(stderr, want) {
			t.Errorf("token %q: exit code %d, %s%s, want %q", args, code, stdout, stderr, want)
		}
	}
	f(exitError, "give --api-key", "--access", "r")
	f(exitError, "to say what the token permits", "--api-key", "k")
	f(exitError, "give only one of them", "--api-key", "k", "--access", "r", "--collection", "a=r")
	f(exitUsage, "--access must be one of", "--api-key", "k", "--access", "rw")
	f(exitError, `got "a"`, "--api-key", "k", "--collection", "a")
	f(exitError, `--collection a=x: access "x" is unknown`, "--api-key", "k", "--collection", "a=x")
	f(exitError, "m is not for single collections", "--api-key", "k", "--collection", "a=m")
	f(exitError, "add --tenant b", "--api-key", "k", "--collection", "a:b=r")
	f(exitError, "add --tenant b", "--api-key", "k", "--memories", "a:b=r", "--scope", "user_id=ada")
	f(exitError, "forbidden character", "--api-key", "k", "--collection", "a/b=r")
	f(exitError, "expected r, submit, work or rw", "--api-key", "k", "--queue", "a=m")
	f(exitError, "the name of the team is empty", "--api-key", "k", "--queue", "/a=r")
	f(exitError, "prw is not for a team", "--api-key", "k", "--team", "a=prw")
	f(exitError, "--memories and --scope must be given together", "--api-key", "k", "--memories", "a=r")
	f(exitError, "--memories and --scope must be given together", "--api-key", "k", "--team", "a=r", "--scope", "user_id=x")
	f(exitError, "--scope: expected user_id", "--api-key", "k", "--memories", "a=r", "--scope", "user_id=")
	f(exitError, "--scope: expected user_id", "--api-key", "k", "--memories", "a=r", "--scope", "user=x")
	f(exitError, "is given twice", "--api-key", "k", "--collection", "a=r", "--collection", "a=rw")
	f(exitError, "in the past", "--api-key", "k", "--access", "r", "--exp=-1h")
	f(exitError, "must be given together", "--api-key", "k", "--access", "r", "--match", "a=1")
	f(exitError, "must be given together", "--api-key", "k", "--access", "r", "--value-exists", "c")
	f(exitError, "expected PATH=VALUE", "--api-key", "k", "--access", "r", "--value-exists", "c", "--match", "a")
}
