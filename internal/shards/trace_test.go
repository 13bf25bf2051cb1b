package shards

import (
	"context"
	"slices"
	"testing"

	sdk "go.opentelemetry.io/otel/sdk/trace"

	"github.com/vectord/vectord"
)

// TestTracedCallToEarlierVersion checks that a call is only sent again if the node has refused the
// wrapper, and so has done nothing.
func TestTracedCallToEarlierVersion(t *testing.T) {
	ctx, request := sdk.NewTracerProvider().Tracer("test").Start(t.Context(), "request")
	defer request.End()
	f := func(refusal error, want ...byte) {
		t.Helper()
		var methods []byte
		c := call{shard: 7, method: write.number}
		_, err := callTraced(ctx, c, c.append(nil), func(_ context.Context, body []byte) ([]byte, error) {
			got, _, err := splitCall(body)
			if methods = append(methods, got.method); got.method == tracedNumber {
				err = refusal
			}
			return nil, err
		})
		if !slices.Equal(methods, want) || (err == nil) != (refusal == nil || len(want) == 2) {
			t.Errorf("after %v: sent the methods %v and got %v, want %v", refusal, methods, err, want)
		}
	}
	f(nil, tracedNumber)
	f(vectord.Errorf(vectord.KindUnsupported, "call 252 of a shard"), tracedNumber, write.number)
	f(vectord.Errorf(vectord.KindUnsupported, "the second operation is not supported"), tracedNumber)
}
