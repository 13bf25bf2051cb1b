package convert

import (
	"encoding/xml"
	"slices"
	"strconv"
	"strings"
)

// node is an element of XML, or a text if it has no name. Names have no namespace, because each
// format exists in several. The methods take nil for an empty element.
type node struct {
	name     string
	attrs    []xml.Attr
	children []*node
	text     string
}

// attr returns the value of an attribute, or "".
func (n *node) attr(name string) string {
	for i := 0; n != nil && i < len(n.attrs); i++ {
		if n.attrs[i].Name.Local == name {
			return n.attrs[i].Value
		}
	}
	return ""
}

// number returns the value of an attribute, or the fallback if that is no number.
func (n *node) number(name string, fallback int) int {
	value, err := strconv.ParseInt(n.attr(name), 10, 32)
	if err != nil {
		return fallback
	}
	return int(value)
}

// isTrue reports whether an attribute is the boolean true.
func (n *node) isTrue(name string) bool { return n.attr(name) == "1" || n.attr(name) == "true" }

// at follows a path of names, each time to the first such child. It returns nil if there is none.
func (n *node) at(path ...string) *node {
	if n == nil || len(path) == 0 {
		return n
	}
	for _, child := range n.children {
		if child.name == path[0] {
			return child.at(path[1:]...)
		}
	}
	return nil
}

// find returns the outermost descendants with one of the names, in order.
func (n *node) find(names ...string) (found []*node) {
	n.walk(func(child *node) bool {
		isWanted := slices.Contains(names, child.name)
		if isWanted {
			found = append(found, child)
		}
		return !isWanted
	})
	return found
}

// index returns the outermost descendants with a name, by the value of an attribute.
func (n *node) index(name, attr string) map[string]*node {
	all := map[string]*node{}
	for _, found := range n.find(name) {
		all[found.attr(attr)] = found
	}
	return all
}

// walk calls enter for each child, and continues within the child if enter returns true. Where
// Office offers alternatives to different programs, walk takes the first with a text.
func (n *node) walk(enter func(*node) bool) {
	if n == nil {
		return
	}
	children := n.children
	if n.name == "AlternateContent" {
		at := slices.IndexFunc(children, (*node).hasText)
		if at < 0 {
			at = slices.IndexFunc(children, func(child *node) bool { return child.name != "" })
		}
		children = children[max(at, 0) : at+1]
	}
	for _, child := range children {
		if enter(child) {
			child.walk(enter)
		}
	}
}

func (n *node) hasText() bool {
	return n.name == "t" || slices.ContainsFunc(n.children, (*node).hasText)
}

// content returns all character data within n.
func (n *node) content() string {
	var b strings.Builder
	n.walk(func(child *node) bool {
		b.WriteString(child.text)
		return true
	})
	return b.String()
}
