package effect

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

// after returns the error of a request whose parts have ended with the given errors.
func after(parts ...error) error {
	_, err := Whole(context.Background(), func(ctx context.Context) (_ int, err error) {
		for _, err = range parts {
			Note(ctx, err)
		}
		return 0, err
	})
	return err
}

func TestErrorIsTrueForTheWholeRequest(t *testing.T) {
	f := func(err error, kind api.Kind, code api.Code, want api.Effect) {
		t.Helper()
		if api.KindOf(err) != kind || api.CodeOf(err) != code || api.EffectOf(err) != want {
			t.Errorf("%v: got %s, code %q, effect %s; want %s, %q, %s",
				err, api.KindOf(err), api.CodeOf(err), api.EffectOf(err), kind, code, want)
		}
		if want == api.EffectUnknown && strings.Contains(err.Error(), phrases[api.EffectNone]) {
			t.Errorf("the text %q contradicts the effect", err)
		}
	}
	late, lost := NotAccepted("late"), Unknown(api.KindTimeout, "lost")
	overloaded := api.Errorf(api.KindOverloaded, "busy")
	full := api.Refuse(api.KindOverloaded, api.CodeQueueFull, "full")
	missing := api.Errorf(api.KindNotFound, "missing")
	follower := api.Refuse(api.KindClosed, api.CodeNotLeader, "no leader")

	f(after(late), api.KindTimeout, "", api.EffectNone)
	f(after(late, overloaded), api.KindOverloaded, "", api.EffectNone)
	f(after(lost), api.KindTimeout, "", api.EffectUnknown)
	f(after(lost, late), api.KindTimeout, "", api.EffectUnknown)
	f(after(nil, fmt.Errorf("shard 1: %w", late)), api.KindTimeout, "", api.EffectUnknown)
	f(after(nil, overloaded), api.KindTimeout, "", api.EffectUnknown)
	f(after(nil, follower), api.KindTimeout, "", api.EffectUnknown)
	f(after(nil, full), api.KindOverloaded, api.CodeQueueFull, api.EffectUnknown)
	f(after(nil, missing), api.KindNotFound, "", api.EffectUnknown)
	f(after(context.Canceled, missing), api.KindNotFound, "", api.EffectUnknown)

	if err := after(nil, missing); !errors.Is(err, missing) || err.Error() != "missing" {
		t.Errorf("a refusal after an effect is %q, want the refusal itself", err)
	}
	for _, cause := range []error{overloaded, Unfinished(api.KindTimeout, "do not stop the node")} {
		if err := after(nil, cause); !strings.HasSuffix(err.Error(), cause.Error()) {
			t.Errorf("%q lacks its cause %q", err, cause)
		}
	}
	if api.EffectOf(missing) != api.EffectNone {
		t.Error("Judge has changed the error that it got")
	}
}

func TestPartsOfARequest(t *testing.T) {
	refusal := api.Errorf(api.KindInvalid, "refused")
	ctx, request := Track(t.Context())

	Note(Aside(ctx), nil)
	if request.EffectOf(refusal, false) != api.EffectNone {
		t.Error("a preparation counts as an effect")
	}

	part, _ := Track(ctx)
	Note(part, nil)
	if request.EffectOf(refusal, true) != api.EffectUnknown {
		t.Error("the effect of a part does not count for its request")
	}

	_, err := Whole(ctx, func(context.Context) (int, error) { return 0, refusal })
	if api.EffectOf(err) != api.EffectNone {
		t.Error("the effect of one part counts for another one")
	}
}
