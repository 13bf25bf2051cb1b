package convert

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

// openDocument reads the text format of OpenDocument 1.3. Its text is character data between
// elements.
type openDocument struct {
	*archive
	styles     map[string]*node
	listStyles map[string]*listStyle
	headings   openList
	lists      map[string]*counter // by the list's id, and by its style for the last list
}

// listStyle has the rules for the numbers of each level.
type listStyle [listLevelsMax]*node

// openList is the list around a block. Its zero value is none.
type openList struct {
	style   *listStyle
	counter *counter
	level   int
}

func readOpenDocument(a *archive) Document {
	if len(a.optional("META-INF/manifest.xml").find("encryption-data")) > 0 {
		a.fail(errPassword)
	}
	d := openDocument{archive: a, styles: map[string]*node{}, listStyles: map[string]*listStyle{}, lists: map[string]*counter{}}
	common, content := a.optional("styles.xml").at("styles"), a.tree("content.xml")
	for _, style := range append(common.find("style", "list-style", "outline-style"), content.at("automatic-styles").find("style", "list-style")...) {
		switch style.name {
		case "style":
			d.styles[style.attr("name")] = style
		case "list-style":
			d.listStyles[style.attr("name")] = newListStyle(style)
		default:
			d.headings = openList{style: newListStyle(style), counter: &counter{}}
		}
	}
	return markdownOf(d.blocks(content.at("body", "text"), openList{}))
}

func newListStyle(style *node) *listStyle {
	var levels listStyle
	for _, level := range style.children {
		if level.name != "" {
			levels[levelOf(level.number("level", 1)-1)] = level
		}
	}
	return &levels
}

// openLeftOut has the elements with deleted text, comments, indexes and other content that is no
// text.
var openLeftOut = strings.Fields(`tracked-changes annotation table-of-content alphabetical-index illustration-index table-index
	object-index user-index forms binary-data note-citation ruby-text number script`)

func (d *openDocument) isLeftOut(n *node) bool {
	return slices.Contains(openLeftOut, n.name) || n.attr("display") == "none" || n.isTrue("is-hidden") ||
		n.at("hidden-paragraph").isTrue("is-hidden") || n.attr("display") == "condition" && n.attr("condition") == "ooow:1"
}

// property returns a property of the text in an element, from its style or those above that, or "".
func (d *openDocument) property(n *node, name string) string {
	style := n.attr("style-name")
	for depth := 0; depth < styleDepthMax && style != ""; depth++ {
		if value := d.styles[style].at("text-properties").attr(name); value != "" {
			return value
		}
		style = d.styles[style].attr("parent-style-name")
	}
	return ""
}

// blocks returns the content of an element. If that is an item of a list, the first paragraph gets
// its number.
func (d *openDocument) blocks(parent *node, list openList) (blocks []block) {
	isCounted := parent == nil || parent.name != "list-item"
	parent.walk(func(n *node) bool {
		switch {
		case !d.ok() || d.isLeftOut(n):
		case n.name == "p" || n.name == "h":
			var p paragraph
			d.addText(&p, n, d.property(n, "display"))
			label, level := "", 0
			if n.name == "h" {
				level = n.number("outline-level", 1)
			}
			if !isCounted {
				label, isCounted = list.next(parent), true
			} else if level > 0 && list.counter == nil && !n.isTrue("is-list-header") {
				d.headings.level = levelOf(level - 1)
				label = d.headings.next(n)
			}
			blocks = append(blocks, p.blocks(label, level)...)
		case n.name == "list":
			inner := d.enter(n, list)
			for _, item := range n.children {
				blocks = append(blocks, d.blocks(item, inner)...)
			}
		case n.name == "table":
			blocks = append(blocks, d.table(n))
		case n.name == "desc" || n.name == "title": // of a picture
			blocks = append(blocks, block{text: n.content()})
		case n.name == "object": // a formula has its source as an annotation
			formula := d.optional(path.Join(n.attr("href"), "content.xml")).at("semantics", "annotation")
			blocks = append(blocks, block{text: formula.content()})
		default:
			return true
		}
		return false
	})
	return blocks
}

// loweredOrLevel matches the positions of a text that is not raised.
var loweredOrLevel = regexp.MustCompile(`^(sub|-|0)`)

// addText adds the content of an element. display is "none" if that is hidden.
func (d *openDocument) addText(p *paragraph, parent *node, display string) {
	for _, n := range parent.children {
		switch {
		case d.isLeftOut(n):
		case n.name == "span" || n.name == "a":
			if position := d.property(n, "text-position"); position != "" && !loweredOrLevel.MatchString(position) {
				p.text.WriteString(powerSign(p.text.String(), n.content()))
			}
			d.addText(p, n, cmp.Or(d.property(n, "display"), display))
		case display == "none":
		case n.name == "":
			p.text.WriteString(strings.ReplaceAll(n.text, "\n", " "))
		case n.name == "s" || n.name == "tab":
			p.text.WriteString(" ")
		case n.name == "line-break":
			p.text.WriteString("\n")
		case n.name == "note" || n.attr("anchor-type") != "" || n.name == "frame":
			p.after = append(p.after, d.blocks(n, openList{})...)
		default:
			d.addText(p, n, display)
		}
	}
}

func (d *openDocument) table(table *node) (b block) {
	const repeatsMax = 63
	for _, row := range table.find("table-row") {
		var cells []string
		for _, cell := range row.find("table-cell", "covered-table-cell") {
			repeated := make([]string, min(max(cell.number("number-columns-repeated", 1), 1), repeatsMax))
			d.count(len(repeated))
			if !d.ok() {
				return b
			}
			if cell.name == "table-cell" {
				repeated[0] = flatten(d.blocks(cell, openList{}))
			}
			cells = append(cells, repeated...)
		}
		b.rows = append(b.rows, cells)
	}
	return b
}

// enter returns the list of an element that is within the list around.
func (d *openDocument) enter(n *node, around openList) openList {
	name := n.attr("style-name")
	list := openList{style: cmp.Or(d.listStyles[name], around.style), counter: around.counter, level: levelOf(around.level + 1)}
	if around.counter != nil {
		return list
	}
	if id := n.attr("continue-list"); id != "" {
		list.counter = d.lists["id "+id]
	} else if n.isTrue("continue-numbering") {
		list.counter = d.lists["style "+name]
	}
	list.counter, list.level = cmp.Or(list.counter, &counter{}), 0
	d.lists["id "+n.attr("id")], d.lists["style "+name] = list.counter, list.counter
	return list
}

// next counts an item or a heading, and returns its number or bullet.
func (l openList) next(item *node) string {
	if l.style == nil {
		return ""
	}
	own := l.style[l.level]
	l.counter.next(l.level, func(level int) int { return l.style[level].number("start-value", 1) })
	l.counter.numbers[l.level] = item.number("start-value", l.counter.numbers[l.level])
	if own != nil && (own.name == "list-level-style-bullet" || own.name == "list-level-style-image") {
		return "-"
	}
	var numbers []string
	for i := levelOf(l.level + 1 - own.number("display-levels", 1)); i <= l.level; i++ {
		if one := l.style[i].attr("num-format"); one != "" {
			numbers = append(numbers, numeral(l.counter.numbers[i], one))
		}
	}
	return fmt.Sprintf("%.*s%s%.*s", labelRunesMax, own.attr("num-prefix"), strings.Join(numbers, "."), labelRunesMax, own.attr("num-suffix"))
}
