// Package apicheck checks requests and responses against an OpenAPI description. It is only for
// tests.
//
// It checks the method and path, the status and content type of the response, and both bodies. The
// schemas of OpenAPI 3.1 are JSON Schema. OpenAPI 3.0 writes nullable values in another way, so its
// schemas are converted.
package apicheck

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/vectord/vectord/internal/wire"
)

// Description is a parsed OpenAPI description. It is immutable and safe for concurrent use.
type Description struct {
	name       string
	operations []*operation
}

// operation is one method of one path.
type operation struct {
	method    string
	path      string
	segments  []string
	body      map[string]lazySchema // by content type; a nil schema allows any content; a nil map: not described
	responses map[string]response   // by status, such as "200", "4XX" or "default"
}

// response has the schemas of a response by content type. If it has none, any content is allowed.
type response map[string]lazySchema

// lazySchema compiles a schema when it is first called.
type lazySchema func() (*jsonschema.Schema, error)

// Options say how to read a description.
type Options struct {
	Name string // names the description in errors

	// If Closed is true, a response may only have properties that its schema names, unless the
	// schema says that it allows additional properties. Closed has no effect on requests.
	Closed bool

	// If Lazy is true, a schema is compiled for its first check, and may fail only then. That saves
	// seconds if few operations are used.
	Lazy bool
}

// document has the parts of a description that this package reads.
type document struct {
	OpenAPI string `json:"openapi"`
	Paths   map[string]map[string]struct {
		Servers []struct {
			URL string `json:"url"`
		} `json:"servers"`
		RequestBody struct {
			Content map[string]any `json:"content"`
		} `json:"requestBody"`
		Responses map[string]struct {
			Content map[string]any `json:"content"`
		} `json:"responses"`
	} `json:"paths"`
}

// Each of the two schema compilers needs a URL for its document. Nothing is loaded from these URLs.
const (
	requestURL  = "mem://request.json"
	responseURL = "mem://response.json"
)

// Parse parses a description in JSON and compiles the schemas of its requests and responses.
func Parse(b []byte, o Options) (*Description, error) {
	var doc document
	if err := json.Unmarshal(b, &doc); err != nil {
		return nil, fmt.Errorf("%s: %w", o.Name, err)
	}
	compile := func(url string, closed bool) (*compiler, error) {
		tree, err := jsonschema.UnmarshalJSON(bytes.NewReader(b))
		if err != nil {
			return nil, err
		}
		rewrite(tree, strings.HasPrefix(doc.OpenAPI, "3.0"), closed)
		c := jsonschema.NewCompiler()
		c.DefaultDraft(jsonschema.Draft2020)
		c.AssertFormat()
		return &compiler{lazy: o.Lazy, of: c}, c.AddResource(url, tree)
	}
	requests, err := compile(requestURL, false)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", o.Name, err)
	}
	responses, err := compile(responseURL, o.Closed)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", o.Name, err)
	}
	d := &Description{name: o.Name}
	for path, methods := range doc.Paths {
		for method, described := range methods {
			op := &operation{method: strings.ToUpper(method), path: path, segments: strings.Split(path, "/"),
				responses: map[string]response{}}
			where := "#/paths/" + escape(path) + "/" + method
			if described.RequestBody.Content != nil {
				if op.body, err = requests.schemas(requestURL+where+"/requestBody/content/", described.RequestBody.Content); err != nil {
					return nil, fmt.Errorf("%s: %w", o.Name, err)
				}
			}
			for status, described := range described.Responses {
				if op.responses[status], err = responses.schemas(responseURL+where+"/responses/"+status+"/content/", described.Content); err != nil {
					return nil, fmt.Errorf("%s: %w", o.Name, err)
				}
			}
			d.operations = append(d.operations, op)
			for _, server := range described.Servers { // the operation also exists below the server's path
				if at := strings.TrimSuffix(server.URL, "/"); at != "" {
					below := *op
					below.segments = strings.Split(at+path, "/")
					d.operations = append(d.operations, &below)
				}
			}
		}
	}
	return d, nil
}

// compiler compiles the schemas of one document.
type compiler struct {
	lazy bool

	mu sync.Mutex // guards of
	of *jsonschema.Compiler
}

// schemas returns the schemas in contents by content type. Their position in the document is where.
func (c *compiler) schemas(where string, contents map[string]any) (map[string]lazySchema, error) {
	out := map[string]lazySchema{}
	for contentType, content := range contents {
		out[contentType] = nil
		if described, ok := content.(map[string]any); !ok || described["schema"] == nil {
			continue
		}
		out[contentType] = sync.OnceValues(func() (*jsonschema.Schema, error) {
			c.mu.Lock()
			defer c.mu.Unlock()
			return c.of.Compile(where + escape(contentType) + "/schema")
		})
		if c.lazy {
			continue
		}
		if _, err := out[contentType](); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// escape turns a key into a token of a JSON pointer in the fragment of a URL.
func escape(key string) string {
	return strings.NewReplacer("~", "~0", "/", "~1", "{", "%7B", "}", "%7D").Replace(key)
}

// rewrite converts schemas of OpenAPI 3.0 to JSON Schema if old is set. If closed is set, it
// forbids properties that a schema does not name.
func rewrite(node any, old, closed bool) {
	switch node := node.(type) {
	case []any:
		for _, child := range node {
			rewrite(child, old, closed)
		}
	case map[string]any:
		for _, child := range node {
			rewrite(child, old, closed)
		}
		if _, ok := node["properties"].(map[string]any); ok && closed && node["type"] == "object" && node["additionalProperties"] == nil {
			node["additionalProperties"] = false
		}
		if old && node["nullable"] == true {
			allowNull(node)
		}
	}
}

// allowNull makes a nullable schema accept null. If the schema says nothing else, it only accepts
// null: some generators write an optional value as a choice between such a schema and another one.
func allowNull(schema map[string]any) {
	delete(schema, "nullable")
	null := map[string]any{"type": "null"}
	for _, alternatives := range []string{"anyOf", "oneOf"} {
		if of, ok := schema[alternatives].([]any); ok {
			schema[alternatives] = append(of, null)
			return
		}
	}
	if kind, ok := schema["type"].(string); ok {
		schema["type"] = []any{kind, "null"}
		if enum, ok := schema["enum"].([]any); ok {
			schema["enum"] = append(enum, nil)
		}
		return
	}
	schema["type"] = "null"
}

// find returns the operation for a request, or nil. If several match, it returns the one with the
// fewest parameters in its path.
func (d *Description) find(method, path string) *operation {
	segments := strings.Split(path, "/")
	var found *operation
	fewest := len(segments) + 1
	for _, op := range d.operations {
		if op.method != method || len(op.segments) != len(segments) {
			continue
		}
		parameters := 0
		for i, s := range op.segments {
			if strings.HasPrefix(s, "{") && segments[i] != "" {
				parameters++
			} else if s != segments[i] {
				parameters = len(segments) + 1
				break
			}
		}
		if parameters < fewest {
			found, fewest = op, parameters
		}
	}
	return found
}

// Exchange is a request and its response.
type Exchange struct {
	Method       string
	Path         string // escaped, without the query
	RequestType  string // content type
	Request      []byte // body; only checked if the response is a success and the body is JSON
	Status       int
	ResponseType string // content type
	Response     []byte // body; nil: not checked
}

// Operation returns the method and path under which the description lists a request, or "" if the
// request is not described.
func (d *Description) Operation(method, path string) string {
	if op := d.find(method, trimSlashes(path)); op != nil {
		return op.method + " " + op.path
	}
	return ""
}

// Operations returns the methods and paths of all operations, sorted.
func (d *Description) Operations() []string {
	var out []string
	for _, op := range d.operations {
		out = append(out, op.method+" "+op.path)
	}
	slices.Sort(out)
	return out
}

// Check returns an error if an exchange contradicts the description. If the description does not
// have the request, the server must have refused it.
func (d *Description) Check(x Exchange) error {
	if err := d.check(&x); err != nil {
		return fmt.Errorf("%s: %s %s answered with %d: %w", d.name, x.Method, x.Path, x.Status, err)
	}
	return nil
}

func (d *Description) check(x *Exchange) error {
	op := d.find(x.Method, trimSlashes(x.Path))
	if op == nil {
		if x.Status < 400 {
			return errors.New("is not described")
		}
		return nil
	}
	// The Go client sends points as MessagePack, which the description does not cover.
	if x.Status/100 == 2 && len(x.Request) > 0 && op.body != nil && x.RequestType != wire.UpsertType {
		kind := x.RequestType
		if _, form := op.body["multipart/form-data"]; !form {
			kind = "application/json" // servers treat every body as JSON, because curl declares JSON as a form by default
		}
		if err := checkContent(op.body, kind, x.Request); err != nil {
			return fmt.Errorf("the request %.500s: %w", x.Request, err)
		}
	}
	contents, ok := op.responses[strconv.Itoa(x.Status)]
	for _, class := range []string{fmt.Sprintf("%dXX", x.Status/100), "default"} {
		if !ok {
			contents, ok = op.responses[class]
		}
	}
	switch {
	case !ok:
		return errors.New("no such status is described")
	case len(contents) == 0 || x.Response == nil:
		return nil
	}
	if err := checkContent(contents, x.ResponseType, x.Response); err != nil {
		return fmt.Errorf("the answer %.500s: %w", x.Response, err)
	}
	return nil
}

// checkContent checks a body against the schema for its content type.
func checkContent(contents map[string]lazySchema, contentType string, body []byte) error {
	kind, _, err := mime.ParseMediaType(contentType)
	if err != nil {
		return fmt.Errorf("content type %q: %w", contentType, err)
	}
	schema, ok := contents[kind]
	if !ok {
		schema, ok = contents["*/*"]
		kind = "" // other content is not checked
	}
	switch {
	case !ok:
		return fmt.Errorf("content type %q is not described", contentType)
	case schema == nil || kind != "application/json":
		return nil
	}
	value, err := jsonschema.UnmarshalJSON(bytes.NewReader(body))
	if err != nil {
		return err
	}
	compiled, err := schema()
	if err != nil {
		return err
	}
	return compiled.Validate(value)
}

func trimSlashes(path string) string {
	if trimmed := strings.TrimRight(path, "/"); trimmed != "" {
		return trimmed
	}
	return "/"
}

// IsJSON reports whether a body with this header is uncompressed JSON.
func IsJSON(h http.Header) bool {
	kind, _, err := mime.ParseMediaType(h.Get("Content-Type"))
	return err == nil && kind == "application/json" && h.Get("Content-Encoding") == ""
}
