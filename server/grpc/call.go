package grpcserver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"strings"
	"time"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
)

// method is one method of a service. The function handle calls the function receive exactly once,
// with the message to fill. Then it calls the function run, with the code of the method.
type method struct {
	label  string // name in metrics and logs
	rule   rule
	handle func(ctx context.Context, receive func(any) error, run grpc.UnaryServerInterceptor) (any, error)
}

// call is one call that the server processes. It belongs to the goroutine that serves it and is
// passed in the context.
type call struct {
	server *Server
	caller auth.Caller // the zero value if the method is open
	// collection is the collection that the message names. It can be an alias only if the caller
	// has the same permission for all collections.
	collection     string
	shardKeys      *api.ShardSelector // that the message selects
	idempotencyKey string
	admitted       proto.Message // the message, once the caller's permission for it is checked

	start        time.Time   // when its header arrived
	messageBytes int         // after decompression
	memory       *quota.Hold // set once the caller is known
}

type callKey struct{}

func callOf(ctx context.Context) *call { return ctx.Value(callKey{}).(*call) }

// authorize checks the caller's permission for a collection that the message names in addition to
// c.collection. It returns the name to use from then on (see auth.Authorizer.Authorize).
func (c *call) authorize(collection string, needed auth.Permission, s auth.Scope) (name string, err error) {
	if err := s.CheckName(collection); err != nil {
		return "", err
	}
	return c.server.authorizer.Authorize(&c.caller, needed, s, collection)
}

// handlerOf returns the gRPC handler of a method. It processes a call from admission to the
// response, and records its metrics.
func (s *Server) handlerOf(m *method) grpc.StreamHandler {
	return func(_ any, stream grpc.ServerStream) error {
		start := time.Now()
		s.metrics.inFlight.Inc()
		defer s.metrics.inFlight.Dec()
		c := &call{server: s, start: start}
		ctx, effects := effect.Track(stream.Context())
		err := effects.Judge(service.Try(s.log, func() error { return s.admitAndRun(ctx, m, c, stream) }))
		response := statusOf(err)
		if err != nil {
			_, isDenial := errors.AsType[*auth.Denial](err)
			whole := effects.EffectOf(err, isDenial || m.rule.needs == auth.Read)
			stream.SetTrailer(metadata.Pairs(effectTrailer, whole.String()))
		}
		switch response.Code() {
		case codes.Internal:
			s.log.Error("call failed", "method", m.label, "error", err)
		case codes.ResourceExhausted:
			if wait, again := retryAfter(err); again {
				stream.SetTrailer(metadata.Pairs("retry-after", wait))
			}
		}
		if c.admitted != nil && m.rule.needs.Audited() {
			c.audit(stream.Context(), m, response.Code())
		}
		took := time.Since(start)
		s.metrics.answered(m.label, response.Code(), took)
		if s.log.Enabled(stream.Context(), slog.LevelDebug) {
			s.log.Debug("call", "method", m.label, "collection", c.collection, "code", response.Code().String(), "took", took,
				"credential", c.caller.Credential(), "subject", c.caller.Subject())
		}
		return response.Err()
	}
}

// responseFactor is how much memory a response takes, as a multiple of the size of its records.
// Each record is in memory three times: as a record, as a message and encoded.
const responseFactor = 3

// admitAndRun makes the checks that come before the message is received, in their fixed order, and
// then calls the method.
func (s *Server) admitAndRun(ctx context.Context, m *method, c *call, stream grpc.ServerStream) (err error) {
	if m.rule.needs != auth.Open { // health checks get a response even if the server is full
		defer s.calls.Add(-1)
		if s.calls.Add(1) > int64(s.options.MaxConcurrentCalls) {
			return api.Errorf(api.KindOverloaded, "more than %d calls at the same time", s.options.MaxConcurrentCalls)
		}
		if m.rule.needs == auth.Write {
			defer s.writes.Add(-1)
			if most := s.options.maxWrites(); s.writes.Add(1) > int64(most) {
				return api.Errorf(api.KindOverloaded, "more than %d calls at the same time that write", most)
			}
		}
		client := clientOf(ctx)
		if client.Spare() {
			return api.Errorf(api.KindOverloaded, "more than %d connections at the same time", s.options.MaxConnections)
		}
		if c.caller, err = s.authorizer.Authenticate(credential(ctx)); err != nil {
			return err
		}
		principal := c.caller.Principal()
		client.Trust(principal)
		if err := s.callShares.Take(principal, 1); err != nil {
			return err
		}
		defer s.callShares.Return(principal, 1)
		if m.rule.needs == auth.Write {
			if err := s.writeShares.Take(principal, 1); err != nil {
				return err
			}
			defer s.writeShares.Return(principal, 1)
		}
		if !m.rule.scope.OfCollection() {
			if _, err := s.authorizer.Authorize(&c.caller, m.rule.needs, m.rule.scope, ""); err != nil {
				return err
			}
		}
		if s.options.CaughtUp != nil {
			if err := s.options.CaughtUp(); err != nil {
				return err
			}
		}
	}
	if c.idempotencyKey = first(ctx, "idempotency-key"); len(c.idempotencyKey) > maxIdempotencyKeyBytes {
		return api.Errorf(api.KindInvalid, "idempotency-key: %d bytes, at most %d are accepted",
			len(c.idempotencyKey), maxIdempotencyKeyBytes)
	}
	c.memory = s.options.Memory.Hold(c.caller.Principal(), false)
	defer c.memory.Release()
	ctx = reqctx.WithResponseBudget(reqctx.WithWorkBudget(ctx, c.memory), func(bytes int) error {
		if err := c.memory.TakeResponse(responseFactor * bytes); err != nil {
			return fmt.Errorf("%w: request fewer points, or omit vectors and payloads", err)
		}
		return nil
	})
	receive := func(message any) error {
		if m.rule.needs == auth.Open { // its message has no fields, so no unauthenticated client gets memory for one
			return nil
		}
		return c.receive(ctx, message.(proto.Message))
	}
	run := func(ctx context.Context, message any, _ *grpc.UnaryServerInfo, code grpc.UnaryHandler) (any, error) {
		if m.rule.needs == auth.Open {
			return code(ctx, message)
		}
		return c.run(ctx, m, message.(proto.Message), code)
	}

	response, err := m.handle(context.WithValue(ctx, callKey{}, c), receive, run)
	if err != nil {
		return err
	}
	setTime(response.(proto.Message), time.Since(c.start))
	return s.send(stream, c.caller.Principal(), response.(proto.Message))
}

// run calls the code of a method, within the time that its message requests. The code sees the
// latest writes of the cluster, unless a read accepts old data.
func (c *call) run(ctx context.Context, m *method, message proto.Message, code grpc.UnaryHandler) (response any, err error) {
	ctx, cancel, err := c.withTimeout(ctx, m, message)
	if err != nil {
		return nil, err
	}
	defer cancel()

	ctx, err = withConsistency(ctx, m, message)
	if err != nil {
		return nil, err
	}

	attempt := func(ctx context.Context) error {
		if err := c.admit(m, message); err != nil {
			return err
		}
		return c.repeatRead(ctx, m, func() (err error) {
			response, err = code(reqctx.WithTenant(ctx, c.caller.Tenant(c.collection)), message)
			return err
		})
	}

	switch cluster := c.server.options.Consistency; {
	case cluster == nil || reqctx.Stale(ctx):
		err = attempt(ctx)
	case m.rule.defers && !reqctx.Linearizable(ctx):
		err = backend.RunCurrent(ctx, cluster, attempt)
	default:
		if err = cluster.Current(ctx); err == nil {
			err = attempt(ctx)
		}
	}
	return response, err
}

// repeatRead calls run. If the method only reads, it waits for the memory that the response has
// lacked, and calls run again.
func (c *call) repeatRead(ctx context.Context, m *method, run func() error) error {
	if m.rule.needs != auth.Read {
		return run()
	}
	return c.memory.Repeat(ctx, run)
}

// admit checks the caller's permission, which may depend on aliases.
func (c *call) admit(m *method, message proto.Message) error {
	if named, ok := message.(interface{ GetCollectionName() string }); ok && m.rule.scope.OfCollection() {
		name, err := c.authorize(named.GetCollectionName(), m.rule.needs, m.rule.scope)
		if err != nil {
			return err
		}
		c.collection = name
	} else if m.rule.scope.OfCollection() {
		return fmt.Errorf("%s is for a collection, and its message names none", m.label)
	}
	c.admitted = message
	if keyed, ok := message.(shardKeyed); ok {
		var err error
		c.shardKeys, err = selectorOf(keyed)
		return err
	}
	return nil
}

// consistent is a message that can ask for a level of consistency.
type consistent interface {
	GetReadConsistency() *qdrant.ReadConsistency
}

// withConsistency returns a context with the level of consistency that a call asks for.
func withConsistency(ctx context.Context, m *method, message proto.Message) (context.Context, error) {
	level := first(ctx, "consistency")
	if level != "" && level != "stale" {
		return nil, api.Errorf(api.KindInvalid, "consistency: expected stale, got %q", api.Excerpt(level))
	}
	var asked *qdrant.ReadConsistency
	if read, ok := message.(consistent); ok {
		asked = read.GetReadConsistency()
	}
	if _, ok := asked.GetValue().(*qdrant.ReadConsistency_Factor); ok && asked.GetFactor() < 1 {
		return nil, outOfRange("read_consistency.factor", 0, "1 or larger")
	}

	switch _, named := asked.GetValue().(*qdrant.ReadConsistency_Type); {
	case named: // majority, quorum or all
		return reqctx.WithLinearizable(ctx), nil
	case level != "" && m.rule.needs == auth.Read:
		return reqctx.WithStale(ctx), nil
	}
	return ctx, nil
}

// audit logs who has called a method that deletes or reconfigures something.
func (c *call) audit(ctx context.Context, m *method, outcome codes.Code) {
	a := auth.Action{Protocol: "grpc", Operation: m.label, Collection: c.collection, Outcome: outcome.String(),
		ForwardedFor: first(ctx, "x-forwarded-for")}
	switch message := c.admitted.(type) {
	case *qdrant.ChangeAliases:
		a.Details = message.String()
	case interface{ GetFieldName() string }:
		a.Details = message.GetFieldName()
	case interface{ GetSnapshotName() string }:
		a.Details = message.GetSnapshotName()
	}
	if p, ok := peer.FromContext(ctx); ok {
		a.Address = p.Addr.String()
	}
	c.caller.Audit(c.server.log, a)
}

// withTimeout returns a context with the deadline of a call. The client may choose it, by the
// timeout of its message or by a deadline.
func (c *call) withTimeout(ctx context.Context, m *method, message proto.Message) (context.Context, context.CancelFunc, error) {
	timeout := quota.TimeFor(c.messageBytes, c.server.options.RequestTimeout)
	if _, hasDeadline := ctx.Deadline(); hasDeadline {
		timeout = api.MaxTimeout
	}
	if m.rule.long {
		timeout = longTimeout
	}

	// Find the field by name, because the messages with a timeout share no interface. Some of their
	// getters return 0 if the field is absent.
	r := message.ProtoReflect()
	if field := r.Descriptor().Fields().ByName("timeout"); field != nil && r.Has(field) {
		seconds := min(r.Get(field).Uint(), math.MaxInt32)
		if seconds < 1 {
			return nil, nil, outOfRange("timeout", seconds, "1 or larger")
		}
		timeout = min(time.Duration(seconds)*time.Second, max(timeout, api.MaxTimeout))
		ctx = reqctx.WithTimeout(ctx, int(seconds))
	}

	ctx, cancel := context.WithDeadline(ctx, c.start.Add(timeout))
	return ctx, cancel, nil
}

// setTime sets the field "time" of a response, in seconds, if it has one.
func setTime(response proto.Message, took time.Duration) {
	r := response.ProtoReflect()
	if field := r.Descriptor().Fields().ByName("time"); field != nil {
		r.Set(field, protoreflect.ValueOfFloat64(took.Seconds()))
	}
}

// credential returns the key or token of a call, or "" if there is none. A client sends it in the
// metadata api-key or as a bearer token.
func credential(ctx context.Context) string {
	if key := first(ctx, "api-key"); key != "" {
		return key
	}
	const scheme = "Bearer "
	if value := first(ctx, "authorization"); len(value) > len(scheme) && strings.EqualFold(value[:len(scheme)], scheme) {
		return value[len(scheme):]
	}
	return ""
}

// first returns the first metadata value with this name, or "".
func first(ctx context.Context, name string) string {
	if values := metadata.ValueFromIncomingContext(ctx, name); len(values) > 0 {
		return values[0]
	}
	return ""
}

func unimplemented(context.Context, func(any) error, grpc.UnaryServerInterceptor) (any, error) {
	return nil, status.Error(codes.Unimplemented, "no such method")
}
