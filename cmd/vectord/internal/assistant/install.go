package assistant

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/tailscale/hujson"
)

// This file changes the files of hosts. It keeps their other settings and their comments.

// backupSuffix ends the name of the copy of a file from before a change. Later copies get numbers.
const backupSuffix = ".before-vectord"

// Install merges vectord's settings into the files of some Hosts, and reports each change to w. If
// it cannot read a file, it changes none. A second call changes nothing.
func (h Home) Install(w io.Writer, hosts []string, c Commands) error {
	if err := h.change(w, hosts, c, setting.merge); err != nil {
		return err
	}

	for _, host := range hosts {
		if advice[host] != "" {
			fmt.Fprintln(w, advice[host])
		}
	}
	return nil
}

// Uninstall removes what Install has added.
func (h Home) Uninstall(w io.Writer, hosts []string) error {
	return h.change(w, hosts, Commands{Server: []string{""}}, setting.remove)
}

func (h Home) change(w io.Writer, hosts []string, c Commands, edit func(setting, []byte) ([]byte, error)) error {
	type change struct {
		file
		before, after []byte
	}

	var changes []change
	for _, host := range hosts {
		for _, f := range h.filesOf(host, c) {
			before, err := os.ReadFile(f.path)
			if err != nil && !errors.Is(err, os.ErrNotExist) {
				return err
			}
			after, err := edit(f.setting, bytes.Clone(before))
			if err != nil {
				return fmt.Errorf("%s: %w; nothing was changed", f.path, err)
			}
			if !bytes.Equal(before, after) {
				changes = append(changes, change{f, before, after})
			}
		}
	}

	for _, c := range changes {
		report, err := c.write(c.before, c.after)
		if err != nil {
			return err
		}
		fmt.Fprintf(w, "%s: %s\n", h.short(c.path), report)
	}
	if len(changes) == 0 {
		fmt.Fprintf(w, "nothing to change for %s\n", strings.Join(hosts, ", "))
	}
	return nil
}

// write changes a file, and says what it has done.
func (f file) write(before, after []byte) (report string, err error) {
	_, isOurs := f.setting.(wholeFile)
	switch {
	case isOurs && len(after) == 0:
		return "removed", os.Remove(f.path)
	case isOurs || len(before) == 0:
		return "written", replaceFile(f.path, after, synced)
	}

	suffix := backupSuffix
	for n := 2; exists(f.path + suffix); n++ {
		suffix = fmt.Sprint(backupSuffix, "-", n)
	}
	if err := replaceFile(f.path+suffix, before, synced); err != nil {
		return "", err
	}
	return "changed; the file before ends with " + suffix, replaceFile(f.path, after, synced)
}

// httpKey matches the settings of a server that a host reaches over HTTP. They conflict with a
// command.
var httpKey = regexp.MustCompile(`(?i)url$|headers$|^(bearer_token|oauth)|^(type|scopes)$`)

// wholeFile is a file that has nothing but vectord's setting.
type wholeFile string

func (f wholeFile) text() string                 { return string(f) }
func (f wholeFile) merge([]byte) ([]byte, error) { return []byte(f), nil }
func (wholeFile) remove([]byte) ([]byte, error)  { return nil, nil }

// tomlTable is the content of the table of vectord's server.
type tomlTable string

// tableHeader matches the header of any table. Its group matches if it is vectord's, or below it.
var tableHeader = regexp.MustCompile(`^\s*\[(\s*mcp_servers\s*\.\s*["']?vectord["']?\s*[.\]])?`)

func (t tomlTable) text() string { return "[mcp_servers.vectord]\n" + string(t) }

func (t tomlTable) merge(content []byte) ([]byte, error) {
	var old struct {
		Servers struct{ Vectord object } `toml:"mcp_servers"`
	}
	ours := object{}
	if err := errors.Join(toml.Unmarshal(content, &old), toml.Unmarshal([]byte(t), &ours)); err != nil {
		return nil, err
	}

	// The user's other settings for the server stay.
	others, isCurrent := old.Servers.Vectord, true
	for key, value := range ours {
		isCurrent = isCurrent && reflect.DeepEqual(others[key], value)
		delete(others, key)
	}
	count := len(others)
	maps.DeleteFunc(others, func(key string, _ any) bool { return httpKey.MatchString(key) })
	if isCurrent && len(others) == count {
		return content, nil
	}

	rest, err := t.remove(content)
	if err != nil {
		return nil, err
	}
	merged := bytes.NewBuffer(bytes.TrimLeft(fmt.Appendf(bytes.TrimRight(rest, "\n"), "\n\n%s", t.text()), "\n"))
	for _, key := range slices.Sorted(maps.Keys(others)) {
		if err := toml.NewEncoder(merged).SetTablesInline(true).Encode(object{key: others[key]}); err != nil {
			return nil, err
		}
	}
	return merged.Bytes(), toml.Unmarshal(merged.Bytes(), &object{})
}

// remove works on lines, because no library keeps the comments. It checks the result by parsing it.
func (tomlTable) remove(content []byte) ([]byte, error) {
	var rest []byte
	isOurs, found := false, false
	for line := range bytes.Lines(content) {
		if header := tableHeader.FindSubmatch(line); header != nil {
			isOurs = header[1] != nil
		}
		found = found || isOurs
		if !isOurs || bytes.HasPrefix(line, []byte("#")) { // a comment may be about the next table
			rest = append(rest, line...)
		}
	}
	if found && isOurs && len(rest) > 0 {
		rest = append(bytes.TrimRight(rest, "\n"), '\n')
	}

	want, got := object{}, object{}
	if err := toml.Unmarshal(content, &want); err != nil {
		return nil, err
	}
	if err := toml.Unmarshal(rest, &got); err != nil {
		return nil, err
	}
	servers, _ := want["mcp_servers"].(object)
	delete(servers, "vectord")
	if len(servers) == 0 && got["mcp_servers"] == nil {
		delete(want, "mcp_servers")
	}
	if !reflect.DeepEqual(want, got) {
		return nil, errors.New("the entry for vectord is no table of its own: remove it by hand")
	}
	return rest, nil
}

// jsonSetting is a server and hooks in a file of JSON, which may have comments.
type jsonSetting struct {
	servers string // the key of the object with all servers; empty: the file has none
	server  object
	hooks   object // nil: the file has none
}

// hookMark ends the command of a hook whose program does not have its usual name.
const hookMark = "# vectord"

// ownHook matches the command of vectord's hook.
var ownHook = regexp.MustCompile(`^(env )?(\w+=\S* )*('[^']*vectord[^'/]*'|\S*vectord[^\s/]*) mcp hook\b|\|\| true ` + hookMark + `$`)

func (s jsonSetting) text() string {
	all := object{}
	if s.servers != "" {
		all[s.servers] = object{"vectord": s.server}
	}
	if s.hooks != nil {
		all["hooks"] = s.hooks
	}
	return indented(all)
}

func (s jsonSetting) merge(content []byte) ([]byte, error) {
	if len(bytes.TrimSpace(content)) == 0 {
		return []byte(s.text() + "\n"), nil
	}
	root, err := parseObject(content)
	if err != nil {
		return nil, err
	}

	if s.servers != "" {
		servers, err := member[*hujson.Object](root.Value.(*hujson.Object), s.servers, "{}", 1)
		if err != nil {
			return nil, err
		}
		server, err := member[*hujson.Object](servers, "vectord", "{}", 2)
		if err != nil {
			return nil, err
		}
		server.Members = slices.DeleteFunc(server.Members, func(m hujson.ObjectMember) bool {
			return httpKey.MatchString(nameOf(m)) && s.server[nameOf(m)] == nil
		})
		for _, key := range slices.Sorted(maps.Keys(s.server)) { // the user's other settings stay
			setMember(server, key, compact(s.server[key]), 3)
		}
	}
	if s.hooks != nil {
		if err := s.mergeHooks(root.Value.(*hujson.Object)); err != nil {
			return nil, err
		}
	}

	if merged := root.Pack(); !sameJSON(merged, content) {
		return merged, nil
	}
	return content, nil
}

// mergeHooks leaves a hook in its place if it is there, because Codex trusts hooks by their places.
func (s jsonSetting) mergeHooks(root *hujson.Object) error {
	events, err := member[*hujson.Object](root, "hooks", "{}", 1)
	if err != nil {
		return err
	}

	kept := map[string]bool{}
	removeHooks(events, func(event string, group hujson.Value) bool {
		wanted, _ := s.hooks[event].([]any)
		keeps := !kept[event] && wanted != nil && sameJSON(group.Pack(), []byte(compact(wanted[0])))
		kept[event] = kept[event] || keeps
		return keeps
	})

	for _, event := range slices.Sorted(maps.Keys(s.hooks)) {
		groups, err := member[*hujson.Array](events, event, "[]", 2)
		if err != nil {
			return err
		}
		if !kept[event] {
			groups.Elements = append(groups.Elements, parsed(compact(s.hooks[event].([]any)[0])))
		}
	}
	return nil
}

func (s jsonSetting) remove(content []byte) ([]byte, error) {
	if len(bytes.TrimSpace(content)) == 0 {
		return content, nil
	}
	root, err := parseObject(content)
	if err != nil {
		return nil, err
	}

	outer := root.Value.(*hujson.Object)
	outer.Members = slices.DeleteFunc(outer.Members, func(m hujson.ObjectMember) (isEmptied bool) {
		inner, ok := m.Value.Value.(*hujson.Object)
		if !ok || len(inner.Members) == 0 {
			return false
		}

		switch name := nameOf(m); {
		case name == "hooks" && s.hooks != nil:
			removeHooks(inner, func(string, hujson.Value) bool { return false })
		case name == s.servers && s.servers != "":
			inner.Members = slices.DeleteFunc(inner.Members, func(m hujson.ObjectMember) bool { return nameOf(m) == "vectord" })
		}
		return len(inner.Members) == 0 && m.Name.BeforeExtra.IsStandard() // a comment stays
	})
	return withoutTrailingCommas(root, content), nil
}

// removeHooks removes vectord's hooks, except from the groups to keep. It also removes the groups
// and the events that they leave empty.
func removeHooks(events *hujson.Object, keeps func(event string, group hujson.Value) bool) {
	isOwn := func(hook hujson.Value) bool {
		command := hook.Find("/command")
		if command == nil {
			return false
		}
		text, _ := command.Value.(hujson.Literal)
		return ownHook.MatchString(text.String())
	}

	events.Members = slices.DeleteFunc(events.Members, func(event hujson.ObjectMember) bool {
		return removeElements(&event.Value, func(group hujson.Value) bool {
			return !keeps(nameOf(event), group) && removeElements(group.Find("/hooks"), isOwn)
		})
	})
}

// removeElements removes some elements of an array, and reports whether that has left it empty.
// Other values, and nil, stay as they are.
func removeElements(v *hujson.Value, removes func(hujson.Value) bool) (isEmptied bool) {
	if v == nil {
		return false
	}
	array, ok := v.Value.(*hujson.Array)
	if !ok || len(array.Elements) == 0 {
		return false
	}

	array.Elements = slices.DeleteFunc(array.Elements, removes)
	return len(array.Elements) == 0
}

// withoutTrailingCommas returns the text of a changed value. If it was standard JSON, it still is.
func withoutTrailingCommas(root hujson.Value, before []byte) []byte {
	if old, _ := hujson.Parse(before); old.IsStandard() {
		root.Standardize()
	}
	return root.Pack()
}

func parseObject(content []byte) (hujson.Value, error) {
	root, err := hujson.Parse(bytes.Clone(content))
	if _, ok := root.Value.(*hujson.Object); err == nil && !ok {
		err = errors.New("expected an object")
	}
	return root, err
}

// parsed returns the value of a text that this package has written.
func parsed(text string) hujson.Value {
	v, _ := hujson.Parse([]byte(text))
	return v
}

func sameJSON(a, b []byte) bool {
	var values [2]any
	for i, text := range [][]byte{a, b} {
		standard, err := hujson.Standardize(bytes.Clone(text))
		if err != nil || json.Unmarshal(standard, &values[i]) != nil {
			return false
		}
	}
	return reflect.DeepEqual(values[0], values[1])
}

func nameOf(m hujson.ObjectMember) string { return m.Name.Value.(hujson.Literal).String() }

// member returns the value of a member, which it adds if it is missing. depth is its indentation.
func member[T hujson.ValueTrimmed](o *hujson.Object, name, initial string, depth int) (T, error) {
	at := slices.IndexFunc(o.Members, func(m hujson.ObjectMember) bool { return nameOf(m) == name })
	if at < 0 {
		at = len(o.Members)
		setMember(o, name, initial, depth)
	}

	value, ok := o.Members[at].Value.Value.(T)
	if !ok {
		return value, fmt.Errorf("%q: expected a value such as %s", name, initial)
	}
	return value, nil
}

// setMember replaces the value of a member, or adds it on a line of its own.
func setMember(o *hujson.Object, name, value string, depth int) {
	if at := slices.IndexFunc(o.Members, func(m hujson.ObjectMember) bool { return nameOf(m) == name }); at >= 0 {
		o.Members[at].Value.Value = parsed(value).Value
		return
	}

	if len(o.Members) == 0 && len(o.AfterExtra) == 0 {
		o.AfterExtra = hujson.Extra("\n" + strings.Repeat("  ", depth-1))
	}
	key := parsed("\n" + strings.Repeat("  ", depth) + compact(name))
	o.Members = append(o.Members, hujson.ObjectMember{Name: key, Value: parsed(" " + value)})
}
