package mcpserver

import (
	"context"
	"encoding/json"
	"net/url"
	"strings"

	"github.com/modelcontextprotocol/go-sdk/jsonrpc"
	sdk "github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/reqctx"
)

const (
	collectionURI = "vectord://collections/"
	taskURI       = "vectord://tasks/"
	agentsURI     = "vectord://agents"
	jsonType      = "application/json"
)

func (s *Server) addResources(withTasks bool) {
	s.sdk.AddResourceTemplate(&sdk.ResourceTemplate{Name: "collection", URITemplate: collectionURI + "{name}", MIMEType: jsonType,
		Description: "A collection: its points, vectors and status"}, s.resource(func(ctx context.Context, name string) (any, error) {
		name, err := s.authorizeCollection(ctx, name, auth.Read)
		if err != nil {
			return nil, err
		}
		return s.describeCollection(name)
	}))
	if !withTasks {
		return
	}
	s.sdk.AddResourceTemplate(&sdk.ResourceTemplate{Name: "task", URITemplate: taskURI + "{id}", MIMEType: jsonType,
		Description: "The current state of a task"}, s.resource(func(ctx context.Context, text string) (any, error) {
		if err := s.authorizeTasks(ctx, auth.Read); err != nil {
			return nil, err
		}
		id, err := api.ParseTaskID(text)
		if err != nil {
			return nil, api.Refuse(api.KindNotFound, api.CodeTaskNotFound, "%v", err)
		}
		t, err := s.schedulerOf(ctx).Tasks().Get(ctx, id)
		return outOf(t), err
	}))
	s.sdk.AddResource(&sdk.Resource{Name: "agents", URI: agentsURI, MIMEType: jsonType, Description: "The first 100 agents, sorted by id, with their status and load"},
		s.resource(func(ctx context.Context, _ string) (any, error) {
			if err := s.authorizeTasks(ctx, auth.Read); err != nil {
				return nil, err
			}
			return s.listAgents(ctx, listAgentsIn{})
		}))
}

// authorizeTasks checks that the caller has a permission for queues and tasks.
func (s *Server) authorizeTasks(ctx context.Context, needs auth.Permission) error {
	_, err := s.authorizer.Authorize(&visitOf(ctx).caller, needs, auth.ScopeQueues, "")
	return err
}

// resource returns the handler of a resource. The function read gets the last segment of the URI.
func (s *Server) resource(read func(ctx context.Context, name string) (any, error)) sdk.ResourceHandler {
	return func(ctx context.Context, req *sdk.ReadResourceRequest) (*sdk.ReadResourceResult, error) {
		uri := req.Params.URI
		name, err := url.PathUnescape(uri[strings.LastIndexByte(uri, '/')+1:])
		if err != nil {
			return nil, sdk.ResourceNotFoundError(uri)
		}
		value, err := read(ctx, name)
		if err != nil {
			if api.KindOf(err) == api.KindNotFound {
				return nil, sdk.ResourceNotFoundError(uri)
			}
			return nil, s.protocolError(uri, err)
		}
		text, err := json.Marshal(value)
		if err != nil {
			return nil, err
		}
		if err := reqctx.ReserveResponse(ctx, len(text)); err != nil {
			return nil, s.protocolError(uri, err)
		}
		return &sdk.ReadResourceResult{Contents: []*sdk.ResourceContents{{URI: uri, MIMEType: jsonType,
			Text: string(text)}}}, nil
	}
}

// codeServerError is the first error code that JSON-RPC reserves for servers.
const codeServerError = -32000

// protocolError converts an error to a JSON-RPC error, for requests other than tool calls.
func (s *Server) protocolError(what string, err error) error {
	f := s.failureOf(what, err)
	data, err := json.Marshal(f)
	if err != nil {
		return err
	}
	code := int64(codeServerError)
	switch f.Code {
	case codeInternal:
		code = jsonrpc.CodeInternalError
	case "bad_request", string(api.CodeTaskNotFound):
		code = jsonrpc.CodeInvalidParams
	}
	return &jsonrpc.Error{Code: code, Message: f.Message, Data: data}
}
