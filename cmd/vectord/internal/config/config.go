// Package config finds the settings that were not given as flags: first in environment variables,
// then in a YAML file. A setting has the name of its flag: data-dir is VECTORD_DATA_DIR in the
// environment and data-dir in the file.
//
// An unknown variable or key is an error. Otherwise a misspelt setting would silently have no
// effect.
package config

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"

	"github.com/vectord/vectord/internal/replaying"
	"github.com/vectord/vectord/internal/suggest"
)

// EnvPrefix is the prefix of all variables that are settings.
const EnvPrefix = "VECTORD_"

// fileBytesMax bounds the YAML file.
const fileBytesMax = 1 << 20

// Setting is a value, with the place where it was found. Error messages name this place.
type Setting struct {
	Value  string
	Source string // such as "VECTORD_HTTP" or "vectord.yaml:3"
}

// Settings maps the names of flags to the values that were found.
type Settings map[string]Setting

// EnvName returns the name of the variable for a setting.
func EnvName(name string) string {
	return EnvPrefix + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
}

// Load finds the settings with the given names, in environ (as os.Environ returns it) and in the
// YAML file at path. An empty path means that there is no file. A variable takes precedence over
// the file. An empty variable counts as not set.
func Load(path string, environ, names []string) (Settings, error) {
	settings := Settings{}
	if path != "" {
		if err := settings.addFile(path, names); err != nil {
			return nil, err
		}
	}
	byVariable := make(map[string]string, len(names))
	variables := make([]string, len(names))
	for i, name := range names {
		variables[i] = EnvName(name)
		byVariable[variables[i]] = name
	}
	for _, entry := range environ {
		variable, value, _ := strings.Cut(entry, "=")
		if !strings.HasPrefix(variable, EnvPrefix) {
			continue
		}
		name, ok := byVariable[variable]
		if !ok && (serviceLink(variable, value) || slices.Contains(libraryVariables, variable)) {
			continue
		}
		if !ok {
			return nil, fmt.Errorf("environment variable %s is unknown%s", variable, suggest.Nearest(variable, variables))
		}
		if value != "" {
			settings[name] = Setting{Value: value, Source: variable}
		}
	}
	return settings, nil
}

// libraryVariables are for the client libraries and their workers. They are no settings.
var libraryVariables = []string{"VECTORD_BINARY", "VECTORD_VERSION", replaying.Variable}

// serviceLinkName matches the variables that Kubernetes sets in every pod if there is a service
// named vectord.
var serviceLinkName = regexp.MustCompile(`^VECTORD_(SERVICE_HOST|SERVICE_PORT(_.+)?|PORT_\d+_(TCP|UDP|SCTP)(_.+)?)$`)

// serviceLink reports whether a variable comes from Kubernetes, and is not meant as a setting.
func serviceLink(variable, value string) bool {
	return serviceLinkName.MatchString(variable) || variable == "VECTORD_PORT" && strings.Contains(value, "://")
}

func (s Settings) addFile(path string, names []string) error {
	f, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("configuration: %w", err)
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, fileBytesMax+1))
	if err != nil {
		return fmt.Errorf("configuration: %w", err)
	}
	if len(text) > fileBytesMax {
		return fmt.Errorf("configuration %s is longer than %d bytes", path, fileBytesMax)
	}
	return s.addYAML(path, text, names)
}

func (s Settings) addYAML(path string, text []byte, names []string) error {
	file, err := parser.ParseBytes(text, 0)
	if err != nil {
		return fmt.Errorf("configuration %s: %w", path, err)
	}
	if len(file.Docs) > 1 {
		return fmt.Errorf("configuration %s: holds %d documents, expected one", path, len(file.Docs))
	}
	if len(file.Docs) == 0 || file.Docs[0].Body == nil {
		return nil
	}
	var members []*ast.MappingValueNode
	switch body := file.Docs[0].Body.(type) {
	case *ast.MappingNode:
		members = body.Values
	case *ast.MappingValueNode:
		members = []*ast.MappingValueNode{body}
	case *ast.NullNode, *ast.CommentGroupNode:
		return nil
	default:
		return fmt.Errorf("configuration %s: expected lines of the form name: value", path)
	}
	for _, m := range members {
		at := fmt.Sprintf("%s:%d", path, m.Key.GetToken().Position.Line)
		name := m.Key.GetToken().Value
		if !slices.Contains(names, name) {
			return fmt.Errorf("%s: key %q is unknown%s", at, name, suggest.Nearest(name, names))
		}
		if first, ok := s[name]; ok {
			return fmt.Errorf("%s: key %q was given before, at %s", at, name, first.Source)
		}
		switch value := m.Value.(type) {
		case *ast.StringNode, *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode:
			s[name] = Setting{Value: value.GetToken().Value, Source: at}
		case *ast.NullNode: // like a missing key
		default:
			return fmt.Errorf("%s: %s expects a single value, got %s", at, name, m.Value.Type())
		}
	}
	return nil
}
