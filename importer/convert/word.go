package convert

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// styleDepthMax ends a chain of styles, which may be a cycle.
const styleDepthMax = 20

// word reads WordprocessingML (ECMA-376, part 1, chapter 17). It enters every element except the
// known exceptions, so a new kind of wrapper loses no text.
type word struct {
	*archive
	links     links
	styles    map[string]*node
	notes     map[string]map[string]*node // by the name of the citing element, and by id
	numbering wordNumbering
}

func readWord(a *archive) Document {
	main := a.linksOf("").byType["officeDocument"]
	body, l := a.tree(main).at("body"), a.linksOf(main)
	w := word{archive: a, links: l, styles: a.optional(l.byType["styles"]).index("style", "styleId"),
		notes: map[string]map[string]*node{
			"footnoteReference": a.optional(l.byType["footnotes"]).index("footnote", "id"),
			"endnoteReference":  a.optional(l.byType["endnotes"]).index("endnote", "id")}}
	w.numbering = newWordNumbering(a.optional(l.byType["numbering"]), w.styles)
	return markdownOf(w.blocks(body))
}

// isLeftOut reports whether an element is deleted, or is a table of contents.
func isLeftOut(n *node) bool {
	return n.name == "del" || n.name == "moveFrom" || n.at("trPr", "del") != nil ||
		n.at("sdtPr", "docPartObj", "docPartGallery").attr("val") == "Table of Contents"
}

func (w *word) blocks(parent *node) (blocks []block) {
	parent.walk(func(n *node) bool {
		switch {
		case !w.ok() || isLeftOut(n):
		case n.name == "p":
			blocks = append(blocks, w.paragraph(n)...)
		case n.name == "tbl":
			blocks = append(blocks, w.table(n))
		default:
			return true
		}
		return false
	})
	return blocks
}

func (w *word) table(table *node) (b block) {
	const columnsMax = 63 // as in Word
	blanks := func(count *node, fallback int) []string {
		return make([]string, min(max(count.number("val", fallback), fallback), columnsMax))
	}
	for _, row := range slices.DeleteFunc(table.find("tr"), isLeftOut) {
		cells := blanks(row.at("trPr", "gridBefore"), 0)
		skipped := len(cells)
		w.count(skipped)
		for _, cell := range row.find("tc") {
			spanned := blanks(cell.at("tcPr", "gridSpan"), 1)
			w.count(len(spanned))
			if !w.ok() {
				return b
			}
			if merge := cell.at("tcPr", "vMerge"); merge == nil || merge.attr("val") == "restart" {
				spanned[0] = flatten(w.blocks(cell))
			}
			cells = append(cells, spanned...)
		}
		if len(cells) > skipped {
			b.rows = append(b.rows, cells)
		}
	}
	return b
}

// Built-in styles have these names in all languages, unlike their ids.
var (
	headingStyle  = regexp.MustCompile(`^[hH]eading ([1-9])$`)
	contentsStyle = regexp.MustCompile(`^((toc|TOC) ([1-9]|Heading)|table of figures)$`)
)

func (w *word) paragraph(n *node) []block {
	const bodyText = 9 // the outline level of all that is no heading
	style := n.at("pPr", "pStyle").attr("val")
	property := func(path ...string) *node {
		path = append([]string{"pPr"}, path...)
		return cmp.Or(n.at(path...), w.inherited(style, path...))
	}
	styleName, level := w.styles[style].at("name").attr("val"), bodyText
	if contentsStyle.MatchString(styleName) {
		return nil
	}
	if m := headingStyle.FindStringSubmatch(styleName); m != nil {
		level = int(m[1][0] - '1')
	}
	level = (property("outlineLvl").number("val", level) + 1) % (bodyText + 1)

	var p paragraph
	w.addRuns(&p, n, style)
	label, mark := "", n.at("pPr", "rPr")
	isShown := !w.isHidden(mark, style) || mark.at("specVanish") != nil // a heading that runs into its text
	if isShown && mark.at("del") == nil && mark.at("moveFrom") == nil {
		label = w.numbering.next(property("numPr", "numId").attr("val"), property("numPr", "ilvl").number("val", 0))
	}
	return p.blocks(label, level)
}

// addRuns adds the content of a paragraph with the given style.
func (w *word) addRuns(p *paragraph, parent *node, style string) {
	parent.walk(func(n *node) bool {
		if isLeftOut(n) || n.name == "r" && w.isHidden(n.at("rPr"), style) {
			return false
		}
		switch n.name {
		case "pPr", "rt": // tab stops, and the pronunciation above a word
		case "footnoteReference", "endnoteReference":
			note := w.notes[n.name][n.attr("id")]
			delete(w.notes[n.name], n.attr("id")) // each note comes once
			within := *w
			within.notes = nil // a chain of notes would have no limit
			p.after = append(p.after, within.blocks(note)...)
		case "txbxContent":
			p.after = append(p.after, w.blocks(n)...)
		case "docPr":
			p.after = append(p.after, block{text: n.attr("descr")})
		case "relIds":
			p.after = append(p.after, w.diagram(w.links, n)...)
		default:
			return writeCharacters(&p.text, n)
		}
		return false
	})
}

// isHidden reports whether a run with these properties is hidden in a paragraph with a style.
func (w *word) isHidden(properties *node, style string) bool {
	vanish := cmp.Or(properties.at("vanish"), w.inherited(properties.at("rStyle").attr("val"), "rPr", "vanish"),
		w.inherited(style, "rPr", "vanish"))
	return vanish != nil && !slices.Contains([]string{"0", "false", "off"}, vanish.attr("val"))
}

// inherited returns a property of a style or of the styles on which it is based, or nil.
func (w *word) inherited(style string, path ...string) *node {
	for depth := 0; depth < styleDepthMax && style != ""; depth++ {
		if found := w.styles[style].at(path...); found != nil {
			return found
		}
		style = w.styles[style].at("basedOn").attr("val")
	}
	return nil
}

// wordNumbering has the lists of a document by their ids.
type wordNumbering map[string]*wordList

// wordList is an instance of a definition. All instances of one definition share their counter.
type wordList struct {
	levels   [listLevelsMax]*node
	restarts [listLevelsMax]*node // each applies to the first item of its level
	counter  *counter
}

func newWordNumbering(root *node, styles map[string]*node) wordNumbering {
	instances, definitions := root.index("num", "numId"), map[string]wordList{}
	abstracts := root.index("abstractNum", "abstractNumId")
	for id, abstract := range abstracts {
		list := wordList{counter: &counter{}}
		for _, level := range abstract.find("lvl") {
			list.levels[levelOf(level.number("ilvl", 0))] = level
		}
		definitions[id] = list
	}
	lists := wordNumbering{}
	for id, instance := range instances {
		definition := instance.at("abstractNumId").attr("val")
		if link := abstracts[definition].at("numStyleLink"); link != nil { // a style of lists has the levels
			definition = instances[styles[link.attr("val")].at("pPr", "numPr", "numId").attr("val")].at("abstractNumId").attr("val")
		}
		list, ok := definitions[definition]
		if !ok {
			continue
		}
		for _, override := range instance.find("lvlOverride") {
			i := levelOf(override.number("ilvl", 0))
			list.levels[i], list.restarts[i] = cmp.Or(override.at("lvl"), list.levels[i]), override.at("startOverride")
		}
		lists[id] = &list
	}
	return lists
}

var wordNumerals = map[string]string{"decimalZero": "01", "lowerLetter": "a", "upperLetter": "A", "lowerRoman": "i", "upperRoman": "I"}

// next counts an item, and returns its number or bullet. It returns "" if there is no such list.
func (lists wordNumbering) next(id string, level int) string {
	list, level := lists[id], levelOf(level)
	if list == nil {
		return ""
	}
	list.counter.next(level, func(i int) int { return list.levels[i].at("start").number("val", 0) })
	if restart := list.restarts[level]; restart != nil {
		list.counter.numbers[level], list.restarts[level] = restart.number("val", 0), nil
	}
	own := list.levels[level]
	label := fmt.Sprintf("%.*s", labelRunesMax, own.at("lvlText").attr("val")) // such as "%1.%2"
	if own.at("numFmt").attr("val") == "bullet" && strings.TrimSpace(label) != "" {
		return "-"
	}
	for i := range level + 1 {
		format := list.levels[i].at("numFmt").attr("val")
		number := numeral(list.counter.numbers[i], wordNumerals[format])
		if format == "none" {
			number = ""
		} else if own.at("isLgl") != nil { // "Article IV" has the section 4.1
			number = numeral(list.counter.numbers[i], "1")
		}
		label = strings.ReplaceAll(label, "%"+strconv.Itoa(i+1), number)
	}
	return label
}
