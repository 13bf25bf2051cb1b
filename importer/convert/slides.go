package convert

import (
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/models/passages"
)

// readSlides reads PresentationML (ECMA-376, part 1, chapter 19). Each slide is a page, and a
// hidden one is empty. The names of the parts do not tell their order.
func readSlides(a *archive) Document {
	main := a.linksOf("").byType["officeDocument"]
	d, slides := Document{Format: api.FormatMarkdown}, a.linksOf(main)
	for _, entry := range a.tree(main).at("sldIdLst").find("sldId") {
		page := markdownOf(a.slide(slides.of(entry))).Text
		if page != "" && !strings.HasPrefix(page, "# ") {
			page = passages.Untitled + page
		}
		d.Pages = append(d.Pages, page)
	}
	return d
}

// slide returns the title, the other shapes, and the speaker's notes. Shapes keep their stored
// order, because sorting them by position would mix columns.
func (a *archive) slide(name string) []block {
	root, l := a.tree(name), a.linksOf(name)
	if show := root.attr("show"); show == "0" || show == "false" {
		return nil
	}
	var titles, blocks []block
	root.at("cSld", "spTree").walk(func(n *node) bool {
		properties := propertiesOf(n)
		switch placeholder := properties.at("nvPr", "ph").attr("type"); {
		case properties.at("cNvPr").isTrue("hidden"), slices.Contains([]string{"sldNum", "dt", "ftr", "hdr"}, placeholder):
		case placeholder == "title" || placeholder == "ctrTitle":
			titles = append(titles, block{text: flatten(paragraphsIn(n)), level: 1})
		case n.name == "pic":
			blocks = append(blocks, block{text: properties.at("cNvPr").attr("descr")})
		case n.name == "txBody":
			blocks = append(blocks, paragraphsIn(n)...)
		case n.name == "tbl":
			blocks = append(blocks, slideTable(n))
		case n.name == "relIds":
			blocks = append(blocks, a.diagram(l, n)...)
		default:
			return true
		}
		return false
	})
	for _, shape := range a.optional(l.byType["notesSlide"]).find("sp") {
		if propertiesOf(shape).at("nvPr", "ph").attr("type") == "body" {
			blocks = append(blocks, paragraphsIn(shape)...)
		}
	}
	return append(titles, blocks...)
}

// propertiesOf returns the non-visual properties of any kind of shape, or nil.
func propertiesOf(shape *node) *node {
	for _, child := range shape.children {
		if strings.HasPrefix(child.name, "nv") && child.at("cNvPr") != nil {
			return child
		}
	}
	return nil
}

func slideTable(table *node) (b block) {
	for _, row := range table.find("tr") {
		var cells []string
		for _, cell := range row.find("tc") {
			if cell.isTrue("hMerge") || cell.isTrue("vMerge") { // another cell covers it
				cell = nil
			}
			cells = append(cells, flatten(paragraphsIn(cell)))
		}
		b.rows = append(b.rows, cells)
	}
	return b
}

// diagram returns the texts of the SmartArt to which an element refers.
func (a *archive) diagram(l links, reference *node) []block {
	return paragraphsIn(a.optional(l.byID[reference.attr("dm")]))
}

// paragraphsIn returns the paragraphs of DrawingML within an element.
func paragraphsIn(parent *node) (blocks []block) {
	for _, p := range parent.find("p") {
		var text strings.Builder
		p.walk(func(n *node) bool { return n.name != "pPr" && writeCharacters(&text, n) })
		blocks = append(blocks, block{text: text.String()})
	}
	return blocks
}
