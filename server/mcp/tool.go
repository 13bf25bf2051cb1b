package mcpserver

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/google/jsonschema-go/jsonschema"
	sdk "github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	writes "github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/reqctx"
)

// toolSpec declares a tool.
type toolSpec struct {
	name        string
	description string
	needs       auth.Permission
	// ScopeCollection and ScopeMemories require arguments that embed collectionArgument. With
	// ScopeChecked, the tool checks the permission itself.
	scope    auth.Scope
	effect   effect
	required []string // arguments that must be given
	// arguments maps the names of arguments to their descriptions. All other arguments are
	// described in the tags of their fields. An argument without a description is accepted, but not
	// listed. The list of tools is part of every conversation with a model, so it must be short.
	arguments map[string]string
}

// plain is the result of a tool that answers with a short text instead of JSON. Codex gives a model
// either both forms of a result, or only the structured one.
type plain string

// effect says what calling a tool may change. Clients use it to decide whether to ask their user
// first.
type effect uint8

const (
	readOnly           effect = iota + 1
	additive                  // only adds; not idempotent
	additiveIdempotent        // only adds; idempotent
	mutating                  // may change or replace existing data; not idempotent
	mutatingIdempotent        // may change or replace existing data; idempotent
)

func (e effect) annotations() *sdk.ToolAnnotations {
	destructive, open := e == mutating || e == mutatingIdempotent, false
	if e == readOnly { // the other hints are about changes
		return &sdk.ToolAnnotations{ReadOnlyHint: true, OpenWorldHint: &open}
	}
	return &sdk.ToolAnnotations{DestructiveHint: &destructive, OpenWorldHint: &open,
		IdempotentHint: e == additiveIdempotent || e == mutatingIdempotent}
}

// collectionArgument is embedded in the arguments of tools that use one collection.
type collectionArgument struct {
	Collection string `json:"collection" jsonschema:"name of the collection"`
}

func (c *collectionArgument) collection() *string { return &c.Collection }

// addTool registers a tool. The tool calls the function run only if the arguments match the schema
// and the caller has the permission.
func addTool[In, Out any](s *Server, spec toolSpec, run func(ctx context.Context, in In) (Out, error)) {
	input := inputSchema[In](&spec)
	arguments, err := input.Resolve(nil)
	if err != nil {
		panic(fmt.Sprintf("the arguments of %s: %v", spec.name, err))
	}
	listed := listedSchema(input)
	tool := &sdk.Tool{Name: spec.name, Description: spec.description, Annotations: spec.effect.annotations(),
		InputSchema: listed}
	s.sets[spec.name] = s.adding
	s.sdk.AddTool(tool, func(ctx context.Context, req *sdk.CallToolRequest) (*sdk.CallToolResult, error) {
		var in In
		err := decodeArguments(req.Params.Arguments, arguments, &in)
		if err != nil {
			err = api.Errorf(api.KindOf(err), "%v. %s takes %s", err, spec.name, usage(listed))
		}
		if err == nil {
			err = visitOf(ctx).unreachable
		}
		if err == nil {
			err = s.authorize(ctx, &spec, &in)
		}
		var out Out
		ctx, cover := covering(ctx)
		if err == nil {
			out, err = writes.Whole(ctx, func(ctx context.Context) (Out, error) { return run(ctx, in) })
			s.audit(ctx, &spec, &in, err)
		}
		res := s.toolResult(spec.name, out, err)
		if text, ok := res.StructuredContent.(json.RawMessage); ok && err == nil && spec.effect == readOnly {
			if err := cover(len(text)); err != nil {
				res = s.toolResult(spec.name, nil, err)
			}
		}
		return res, nil
	})
}

// audit logs who has called a tool that deletes or reconfigures something.
func (s *Server) audit(ctx context.Context, spec *toolSpec, in any, err error) {
	if !spec.needs.Audited() {
		return
	}
	v := visitOf(ctx)
	a := auth.Action{Protocol: "mcp", Operation: spec.name, Address: v.address, Outcome: "ok"}
	if err != nil {
		a.Outcome = codeOf(err)
	}
	if named, ok := in.(interface{ collection() *string }); ok {
		a.Collection = *named.collection()
	}
	v.caller.Audit(s.log, a)
}

// covering returns a context for a read, and a function to call with the size of the encoded
// response. This function reserves the memory that the read has not reserved itself.
func covering(ctx context.Context) (_ context.Context, cover func(bytes int) error) {
	var reserved atomic.Int64
	counting := reqctx.WithResponseBudget(ctx, func(bytes int) error {
		reserved.Add(int64(bytes))
		return reqctx.ReserveResponse(ctx, bytes)
	})
	return counting, func(bytes int) error { return reqctx.ReserveResponse(ctx, max(0, bytes-int(reserved.Load()))) }
}

// usage lists the arguments of a tool, first those that must be given.
func usage(arguments *jsonschema.Schema) string {
	names := slices.Clone(arguments.Required)
	for i := range names {
		names[i] += " (required)"
	}
	for _, name := range slices.Sorted(maps.Keys(arguments.Properties)) {
		if !slices.Contains(arguments.Required, name) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return "no arguments"
	}
	return strings.Join(names, ", ")
}

// maxArgumentDepth allows the deepest payload inside the lists and objects around it.
const maxArgumentDepth = api.MaxPayloadDepth + 8

// decodeArguments checks the arguments of a call against the schema and decodes them.
func decodeArguments(text json.RawMessage, schema *jsonschema.Resolved, in any) error {
	if len(bytes.TrimSpace(text)) == 0 {
		text = json.RawMessage("{}")
	}
	if depth := api.JSONDepth(text); depth > maxArgumentDepth {
		return api.Errorf(api.KindUnprocessable, "arguments: nested %d deep, at most %d are accepted",
			depth, maxArgumentDepth)
	}
	text = withoutNoise(text, schema.Schema())
	var value any
	if err := json.Unmarshal(text, &value); err != nil {
		return api.Errorf(api.KindInvalid, "arguments: %v", err)
	}
	if err := schema.Validate(value); err != nil {
		return api.Errorf(api.KindInvalid, "%s", cmp.Or(mismatch("", value, schema.Schema()), err.Error()))
	}
	for _, name := range [...]string{"agent_id", "capacity", "max_tasks"} {
		if arguments, _ := value.(map[string]any); arguments[name] == "" || arguments[name] == 0.0 {
			return api.Errorf(api.KindUnprocessable, "%s: is empty or 0, which would not restrict anything", name)
		}
	}
	if err := json.Unmarshal(text, in); err != nil {
		if api.KindOf(err) == api.KindInternal {
			err = api.Errorf(api.KindInvalid, "arguments: %v", err)
		}
		return err
	}
	return nil
}

// withoutNoise removes wait_for_previous, which Gemini CLI adds to all tools for its own use, and
// arguments that are null. Some models send all arguments of a tool, and null
// for unneeded ones. Null stays where any JSON is a value. It also stays as the scope of memories,
// where it is an error (see api.ScopeSelector), and as if_version, which must not silently lose
// its effect.
func withoutNoise(text json.RawMessage, schema *jsonschema.Schema) json.RawMessage {
	var arguments map[string]json.RawMessage
	if json.Unmarshal(text, &arguments) != nil {
		return text
	}
	given := len(arguments)
	delete(arguments, "wait_for_previous")
	maps.DeleteFunc(arguments, func(name string, value json.RawMessage) bool {
		p := schema.Properties[name]
		return string(value) == "null" && name != "scope" && name != "if_version" && p != nil && (p.Type != "" || p.Types != nil)
	})
	if len(arguments) == given {
		return text
	}
	rest, err := json.Marshal(arguments)
	if err != nil {
		panic("arguments without a JSON form: " + err.Error()) // they were JSON before
	}
	return rest
}

// authorize checks the permission that the tool declares, and replaces an alias in the arguments by
// the name to use.
func (s *Server) authorize(ctx context.Context, spec *toolSpec, in any) error {
	if !spec.scope.OfCollection() {
		_, err := s.authorizer.Authorize(&visitOf(ctx).caller, spec.needs, spec.scope, "")
		return err
	}
	name := in.(interface{ collection() *string }).collection()
	own, err := s.authorizeIn(ctx, spec.scope, *name, spec.needs)
	*name = own
	return err
}

// authorizeCollection checks a permission for the points of a collection and returns the name to
// use (see auth.Authorizer.Authorize).
func (s *Server) authorizeCollection(ctx context.Context, name string, needs auth.Permission) (string, error) {
	return s.authorizeIn(ctx, auth.ScopeTenant, name, needs)
}

// authorizeIn is like authorizeCollection. It accepts any scope that is about a collection.
func (s *Server) authorizeIn(ctx context.Context, in auth.Scope, name string, needs auth.Permission) (string, error) {
	if err := in.CheckName(name); err != nil {
		return "", err
	}
	return s.authorizer.Authorize(&visitOf(ctx).caller, needs, in, name)
}

// toolResult returns the response to a call. The response contains out or, if err is
// set, the error.
func (s *Server) toolResult(name string, out any, err error) *sdk.CallToolResult {
	if awaited, ok := out.(interface{ handle() *taskHandle }); ok && err == nil {
		if h := awaited.handle(); h != nil {
			return &sdk.CallToolResult{StructuredContent: h}
		}
	}
	res := &sdk.CallToolResult{IsError: err != nil}
	if text, ok := out.(plain); ok {
		if err != nil {
			text = plain(s.failureOf(name, err).Message)
		}
		res.Content = []sdk.Content{&sdk.TextContent{Text: string(text)}}
		return res
	}
	if err != nil {
		out = struct {
			Error failure `json:"error"`
		}{s.failureOf(name, err)}
	}
	text, err := json.Marshal(out)
	if err != nil {
		return s.toolResult(name, nil, fmt.Errorf("encode the response: %w", err))
	}
	res.StructuredContent = json.RawMessage(text)
	res.Content = []sdk.Content{&sdk.TextContent{Text: string(text)}}
	return res
}

// failure describes an error to clients.
type failure struct {
	Code         string `json:"code"`
	Message      string `json:"message"`
	Effect       string `json:"effect,omitempty"` // only if the call may have had one
	RetryAfterMS int64  `json:"retry_after_ms,omitempty"`
}

// failureOf describes an error. The text of an internal error appears only in the log.
func (s *Server) failureOf(what string, err error) failure {
	f := failure{Code: codeOf(err), Message: strings.ToValidUTF8(err.Error(), "\uFFFD")}
	if f.Code == codeInternal {
		s.log.Error("request failed", "mcp", what, "error", err)
		f.Message = "the server's log has the details"
	}
	if advice := adviceOn[f.Code]; advice != "" {
		f.Message = strings.TrimRight(f.Message, ".!") + ". " + advice
	}
	var own *api.Error
	if errors.As(err, &own) {
		f.RetryAfterMS = own.RetryAfter.Milliseconds()
		if own.Effect == api.EffectUnknown {
			f.Effect = own.Effect.String()
		}
	}
	return f
}

const codeInternal = "internal"

// adviceOn says what a model can do about an error, by its code.
var adviceOn = map[string]string{
	"collection_not_found":          "Call list_collections to see the collections, or create_collection",
	"unavailable":                   "Try once more, and then tell the user",
	"forbidden":                     "Ask the user for a key or a token with this permission",
	"overloaded":                    "Wait a moment, then repeat the call",
	string(api.CodeTaskNotFound):    "Call list_tasks to see the tasks",
	string(api.CodeTaskTerminal):    "Call get_task to see how it ended",
	string(api.CodeAgentNotFound):   "Call register_agent first",
	string(api.CodeLeaseLost):       "Stop working on the task, and call lease_tasks to get tasks with a new lease_id",
	string(api.CodeStateNotFound):   "Call list_states to see the keys, or put_state to write it",
	string(api.CodeVersionConflict): "Call get_state, and repeat the change with the new value and version",
	string(api.CodeQueueFull):       "Wait until agents have done some of its tasks, then repeat the call",
	string(api.CodeKeyReused):       "Choose another idempotency_key",
}

// codeOf returns the code that the HTTP API has for an error.
func codeOf(err error) string {
	if errors.Is(err, errUnreachable) {
		return "unavailable"
	}
	var denied *auth.Denial
	if errors.As(err, &denied) {
		if denied.Kind == auth.Forbidden {
			return "forbidden"
		}
		return "unauthenticated"
	}
	if code := api.CodeOf(err); code != "" {
		return string(code)
	}
	switch api.KindOf(err) {
	case api.KindInvalid, api.KindUnprocessable, api.KindUnsupported, api.KindLimited:
		return "bad_request"
	case api.KindDenied:
		return "forbidden"
	case api.KindNotFound:
		return "collection_not_found"
	case api.KindExists:
		return "already_exists"
	case api.KindConflict:
		return "conflict"
	case api.KindTooLarge:
		return "payload_too_large"
	case api.KindOverloaded:
		return "overloaded"
	case api.KindNoMemory, api.KindNoSpace:
		return "insufficient_storage"
	case api.KindTimeout:
		return "timeout"
	case api.KindClosed:
		return "draining"
	}
	return codeInternal
}

// schemas returns the schemas of types whose JSON form differs from their Go type.
func schemas() map[reflect.Type]*jsonschema.Schema {
	text := func(format string) *jsonschema.Schema { return &jsonschema.Schema{Type: "string", Format: format} }
	return map[reflect.Type]*jsonschema.Schema{
		reflect.TypeFor[json.RawMessage](): {},
		reflect.TypeFor[api.PointID]():     {Types: []string{"integer", "string"}},
		reflect.TypeFor[api.TaskID]():      text("uuid"),
		reflect.TypeFor[api.LeaseID]():     text(""),
		reflect.TypeFor[api.Timestamp]():   text("date-time"),
		reflect.TypeFor[api.Datetime]():    text(""),
		reflect.TypeFor[api.Admission]():   text(""),
		reflect.TypeFor[api.Distance]():    {Type: "string", Enum: []any{"Cosine", "Dot", "Euclid", "Manhattan"}},
		reflect.TypeFor[api.TaskStatus]():  text(""),
		reflect.TypeFor[api.Filter]():      {Type: "object"},
	}
}

func schemaFor[T any](name string) *jsonschema.Schema {
	schema, err := jsonschema.For[T](&jsonschema.ForOptions{TypeSchemas: schemas()})
	if err != nil {
		panic(fmt.Sprintf("the schema of %s: %v", name, err))
	}
	return schema
}

// inputSchema returns the schema by which a tool's arguments are checked.
func inputSchema[In any](spec *toolSpec) *jsonschema.Schema {
	schema := schemaFor[In](spec.name)
	schema.Required = spec.required
	for name, text := range spec.arguments {
		schema.Properties[name].Description = text // panics if the argument does not exist
	}
	for _, property := range schema.Properties {
		// Go marks absent values as nil. Clients omit them instead.
		property.Types = slices.DeleteFunc(property.Types, isNull)
		if len(property.Types) == 1 {
			property.Type, property.Types = property.Types[0], nil
		}
	}
	return schema
}

// listedSchema returns the short schema for the list of tools. It has the type and the description
// of each argument that is required or has a description, but not the members of objects.
func listedSchema(full *jsonschema.Schema) *jsonschema.Schema {
	listed := &jsonschema.Schema{Type: "object", Properties: map[string]*jsonschema.Schema{}, Required: full.Required}
	for name, p := range full.Properties {
		if p.Description == "" && !slices.Contains(full.Required, name) {
			continue
		}
		short := &jsonschema.Schema{Type: p.Type, Types: p.Types, Enum: p.Enum, Description: p.Description}
		if p.Items != nil {
			short.Items = &jsonschema.Schema{Type: p.Items.Type, Types: slices.DeleteFunc(slices.Clone(p.Items.Types), isNull)}
		}
		listed.Properties[name] = short
	}
	return listed
}

func isNull(typeName string) bool { return typeName == "null" }
