package convert

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"flag"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/passages"
)

var rewrite = flag.Bool("rewrite", false, "write the expected texts in testdata")

// textOf returns the text of a file or its error. A line of equal signs separates pages.
func textOf(ctx context.Context, name string, data []byte) string {
	d, err := File(ctx, name, data)
	if err != nil {
		return "error: " + err.Error()
	}
	if d.Format != api.FormatHTML {
		return d.Text + strings.Join(d.Pages, "=====\n")
	}
	all, _ := passages.Split(ctx, &api.NewDocument{Text: d.Text, Format: d.Format}, nil, 100)
	var text strings.Builder
	for _, p := range all {
		text.WriteString("[" + p.Heading + "] " + p.Text + "\n")
	}
	return text.String()
}

func realFiles() []string {
	files, _ := filepath.Glob("testdata/*")
	return slices.DeleteFunc(files, func(name string) bool { return !Supports(name) })
}

// TestRealWriters reads the files that testdata/write.py has made.
func TestRealWriters(t *testing.T) {
	if len(realFiles()) == 0 {
		t.Fatal("there are no files")
	}
	for _, name := range realFiles() {
		data, err := os.ReadFile(name)
		testutil.Must(t, err)
		got := textOf(t.Context(), name, data)
		if *rewrite {
			testutil.Must(t, os.WriteFile(name+".txt", []byte(got), 0o600))
		}
		if want, err := os.ReadFile(name + ".txt"); got != string(want) {
			t.Errorf("%s: got\n%s\nwant\n%s%v", name, got, want, err)
		}
	}
}

// zipOf returns an archive from pairs of a name and a content.
func zipOf(pairs ...string) []byte {
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for pair := range slices.Chunk(pairs, 2) {
		part, _ := w.CreateHeader(&zip.FileHeader{Name: pair[0]})
		_, _ = io.WriteString(part, pair[1])
	}
	_ = w.Close()
	return b.Bytes()
}

// relationships takes pairs of a type, which is also the id, and a target.
func relationships(pairs ...string) string {
	all := "<Relationships>"
	for pair := range slices.Chunk(pairs, 2) {
		all += `<Relationship Id="` + pair[0] + `" Type="http://x/` + pair[0] + `" Target="` + pair[1] + `"/>`
	}
	return all + "</Relationships>"
}

// check compares the text of a file, in which "¶" stands for the end of a block.
func check(t *testing.T, name string, data []byte, want string) {
	t.Helper()
	if got := strings.ReplaceAll(strings.TrimSpace(textOf(t.Context(), name, data)), "\n\n", "¶"); got != want {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

const diagram = `<dataModel><pt><t><p><r><t>Plan</t></r></p></t></pt><pt><t><p><r><t>Do</t></r></p></t></pt></dataModel>`

// wordFile takes the body of a document, in which [text] is a run.
func wordFile(body string) []byte {
	runs := strings.NewReplacer("[", "<r><t>", "]", "</t></r>")
	return zipOf("_rels/.rels", relationships("officeDocument", "/word/document2.xml"),
		"word/document2.xml", "<document><body>"+runs.Replace(body)+"</body></document>",
		"word/_rels/document2.xml.rels", relationships("styles", "s.xml", "numbering", "n.xml", "endnotes", "e.xml", "diagramData", "d.xml"),
		"word/d.xml", diagram,
		"word/e.xml", runs.Replace(`<endnotes><endnote id="1"><p>[Note.]<r><endnoteReference id="1"/></r></p></endnote></endnotes>`),
		"word/s.xml", `<styles><style styleId="Titre1"><pPr><outlineLvl val="0"/></pPr></style>
			<style styleId="2"><name val="heading 2"/><pPr><numPr><numId val="1"/><ilvl val="1"/></numPr></pPr></style>
			<style styleId="Plain"><basedOn val="Titre1"/><pPr><outlineLvl val="9"/></pPr></style>
			<style styleId="TM1"><name val="toc 1"/></style> <style styleId="Loop"><basedOn val="Loop"/></style>
			<style styleId="Secret"><rPr><vanish/></rPr></style>
			<style styleId="List"><pPr><numPr><numId val="1"/></numPr></pPr></style></styles>`,
		"word/n.xml", `<numbering><abstractNum abstractNumId="7">
			<lvl ilvl="0"><start val="4"/><numFmt val="upperRoman"/><lvlText val="Article %1"/></lvl>
			<lvl ilvl="1"><start val="1"/><isLgl/><lvlText val="%1.%2"/></lvl>
			<lvl ilvl="2"><start val="26"/><numFmt val="lowerLetter"/><lvlText val="(%3)"/></lvl></abstractNum>
			<abstractNum abstractNumId="8"><numStyleLink val="List"/></abstractNum>
			<num numId="1"><abstractNumId val="7"/></num> <num numId="2"><abstractNumId val="8"/></num>
			<num numId="3"><abstractNumId val="7"/><lvlOverride ilvl="0"><startOverride val="1"/></lvlOverride></num></numbering>`)
}

func TestWord(t *testing.T) {
	f := func(body, want string) {
		t.Helper()
		check(t, "a.DOCX", wordFile(body), want)
	}
	styled := func(style, runs string) string { return `<p><pPr><pStyle val="` + style + `"/></pPr>` + runs + `</p>` }
	item := func(list, level string) string {
		return `<p><pPr><numPr><ilvl val="` + level + `"/><numId val="` + list + `"/></numPr></pPr>[x]</p>`
	}
	const box = `<txbxContent><p>[Box.]</p></txbxContent>`
	f(styled("Titre1", "[a]")+styled("Plain", "[b]")+styled("TM1", "[c]")+styled("Loop", "[d]")+styled("2", "[e]"), "# a¶b¶d¶## 4.1 e")
	f(`<p><pPr><outlineLvl val="7"/><tabs><tab/></tabs></pPr>[a]</p>`, "###### a")
	f(`<p><moveFrom>[a]</moveFrom><del>[b]</del><ins>[c]</ins><moveTo>[d]</moveTo></p>`, "cd")
	f(styled("Secret", `[a]<r><rPr><vanish val="0"/></rPr><t>b</t></r>`), "b")
	f(`<p><hyperlink>[a]</hyperlink><fldSimple>[b]</fldSimple><smartTag>[c]</smartTag><sdt><sdtContent>[d]</sdtContent></sdt>
		<r><instrText>PAGE</instrText></r><future>[e]</future></p>`, "abcde")
	f(`<sdt><sdtPr><docPartObj><docPartGallery val="Table of Contents"/></docPartObj></sdtPr><p>[a]</p></sdt><sdt><p>[b]</p></sdt>`, "b")
	f(`<p>[10]<r><noBreakHyphen/></r>[15]<r><tab/></r>[a]<r><br/></r>[b]</p>`, "10-15 a\nb")
	f(`<p>[One ]<r><AlternateContent><Choice><align>center</align>`+box+`</Choice><Fallback>`+box+`</Fallback></AlternateContent></r>[line.]</p>`,
		"One line.¶Box.")
	f(`<p><AlternateContent><Choice><symEx/></Choice><Fallback>[a]</Fallback></AlternateContent><AlternateContent/></p>`, "a")
	f(`<p>[One]<r><endnoteReference id="1"/></r>[ line.]</p><p>[Next.]</p>`, "One line.¶Note.¶Next.")
	f(`<p>[See]<r><docPr descr="A cat"/><relIds dm="diagramData"/></r></p>`, "See¶A cat¶Plan¶Do")
	f(`<p><oMath><f><num>[1]</num><den>[2]</den></f><sSup><e>[x]</e><sup>[3]</sup></sSup><sub/></oMath></p>`, "1/2x^3")
	f(`<p><oMath>[2]<d><e><f><num>[a+b]</num><den><rad><deg/><e>[2]</e></rad></den></f></e></d><del>[0]</del>
		<nary><naryPr><chr val="∑"/></naryPr><sub>[i]</sub><e><m><mr><e>[1]</e><e>[2]</e></mr><mr>[3]</mr></m></e></nary></oMath></p>`,
		"2((a+b)/(√(2)))∑_i 1 2; 3")
	const raised = `<r><rPr><vertAlign val="superscript"/></rPr><t>`
	f(`<p>[5 ]<r><sym font="Symbol" char="F06D"/></r>[g, 10]`+raised+`6][, 1]`+raised+`st]</p>`, "5 μg, 10^6, 1st")
	f(`<p>[10]`+raised+`1]`+raised+`2]</p>`, "10^12")
	f(item("1", "2")+item("1", "1")+item("1", "0"), "(z) x¶4.2 x¶Article V x")
	f(`<p><pPr><numPr><numId val="1"/></numPr><rPr><vanish/><specVanish/></rPr></pPr>[a]</p>`, "Article IV a")
	f(`<p><ruby><rt>[kan]</rt><rubyBase>[漢]</rubyBase></ruby></p>`, "漢")
	f(item("1", "0")+item("1", "1")+item("1", "2")+item("1", "2")+item("2", "0")+item("1", "1")+item("3", "0")+item("3", "0")+item("0", "0"),
		"Article IV x¶4.1 x¶(z) x¶(aa) x¶Article V x¶5.1 x¶Article I x¶Article II x¶x")
	f(`<p><pPr><numPr><numId val="1"/></numPr><rPr><del/></rPr></pPr><del>[a]</del></p>`+item("1", "0"), "Article IV x")
	f(`<tbl><tr><tc><p>[a]</p></tc><tc><p>[b]</p></tc></tr><tr><trPr><del/></trPr><tc><p>[c]</p></tc></tr>
		<sdt><tr><trPr><gridBefore val="1"/></trPr><tc><p>[d]</p></tc></tr></sdt></tbl>`, "| a | b |\n| --- | --- |\n|  | d |")
	f("<p>[# a]<r><br/></r>[===]<r><br/></r>[```]<r><br/></r>[&lt;!-- b]<r><br/></r>[&lt; 5 * c]</p>", "\\# a\n\\===\n\\```\n\\<!-- b\n< 5 * c")
}

func slidesFile(shapes string) []byte {
	return zipOf("_rels/.rels", relationships("officeDocument", "p.xml"),
		"p.xml", `<presentation xmlns:r="r"><sldIdLst><sldId r:id="slide" id="256"/></sldIdLst></presentation>`,
		"_rels/p.xml.rels", relationships("slide", "slides/s.xml"), "d.xml", diagram,
		"slides/_rels/s.xml.rels", relationships("diagramData", "../d.xml"),
		"slides/s.xml", "<sld><cSld><spTree>"+shapes+"</spTree></cSld></sld>")
}

func TestSlides(t *testing.T) {
	f := func(shapes, want string) {
		t.Helper()
		check(t, "a.pptx", slidesFile(shapes), passages.Untitled+want)
	}
	shape := func(properties, text string) string {
		return `<sp><nvSpPr>` + properties + `</nvSpPr><txBody><p><r><t>` + text + `</t></r></p></txBody></sp>`
	}
	f(`<AlternateContent><Choice>`+shape("", "a")+`</Choice></AlternateContent>`, "a")
	f(`<graphicFrame><relIds dm="diagramData"/></graphicFrame>`, "Plan¶Do")
	f(shape(`<cNvPr hidden="1"/>`, "a")+shape(`<cNvPr/><nvPr><ph type="sldNum"/></nvPr>`, "1")+shape("<cNvPr/>", "b"), "b")
	f(`<pic><nvPicPr><cNvPr descr="A cat"/></nvPicPr></pic>`, "A cat")
	f(`<tbl><tr><tc><p><t>a</t></p></tc><tc hMerge="1"><p><t>covered</t></p></tc></tr></tbl>`, "| a |  |\n| --- | --- |")
}

func openDocumentFile(body string) []byte {
	return zipOf("styles.xml", `<document-styles><styles><outline-style><outline-level-style level="1" num-format="I" num-suffix="."/>
			<outline-level-style level="2" num-format="1" display-levels="2"/></outline-style>
			<style name="Secret"><text-properties display="none"/></style></styles></document-styles>`,
		"Object 1/content.xml", `<math><semantics><msqrt>2</msqrt><annotation>sqrt 2</annotation></semantics></math>`,
		"content.xml", `<document-content><automatic-styles><style name="T" parent-style-name="Secret"/>
			<style name="Up"><text-properties text-position="super 58%"/></style>
			<list-style name="L"><list-level-style-number level="1" num-format="1" num-suffix=")"/><list-level-style-bullet level="2"/></list-style>
			</automatic-styles><body><text>`+body+`</text></body></document-content>`)
}

func TestOpenDocument(t *testing.T) {
	f := func(body, want string) {
		t.Helper()
		check(t, "a.odt", openDocumentFile(body), want)
	}
	list := func(attributes, more string) string {
		return `<list style-name="L" ` + attributes + `><list-item><p>x</p>` + more + `</list-item></list>`
	}
	f(`<p>a<s c="999999999"/>b<tab/>c<line-break/>d<span style-name="T">e<a>f</a></span></p><section display="none"><p>g</p></section>`, "a b c\nd")
	f(`<h outline-level="1">a</h><h outline-level="2">b</h><h outline-level="1" is-list-header="true">c</h>`, "# I. a¶## I.1 b¶# c")
	f(`<p>One <frame><text-box><p>Box.</p></text-box><desc>A cat</desc></frame>line.</p>`, "One line.¶Box.¶A cat")
	f(list(`id="first"`, `<p>y</p><list><list-item><p>z</p></list-item></list>`)+list(`continue-numbering="true"`, "")+list("", "")+
		list(`continue-list="first"`, ""), "1) x¶y¶- z¶2) x¶1) x¶3) x")
	f(`<p><hidden-paragraph is-hidden="true"/>a</p><section display="condition" condition="ooow:1"><p>b</p></section><p>c</p>`, "c")
	f(`<p>10<span style-name="Up">6</span><frame><object href="./Object 1"/></frame></p>`, "10^6¶sqrt 2")
	f(`<table><table-header-rows><table-row><table-cell><p>a</p></table-cell></table-row></table-header-rows></table>`, "| a |\n| --- |")
	check(t, "a.odt", zipOf("META-INF/manifest.xml", "<manifest><encryption-data/></manifest>"), "error: "+errPassword.Error())
}

func bookFile(chapter, encrypted string) []byte {
	return zipOf("META-INF/container.xml", `<container><rootfiles><rootfile full-path="b/content.opf"/></rootfiles></container>`,
		"META-INF/encryption.xml", `<encryption><CipherReference URI="`+encrypted+`"/></encryption>`,
		"b/content.opf", `<package><manifest><item id="a%20b" href="a%20b.xhtml" media-type="application/xhtml+xml"/></manifest>
			<spine><itemref idref="a b"/><itemref idref="a%20b" linear="no"/></spine></package>`, "b/a b.xhtml", chapter)
}

func TestBook(t *testing.T) {
	const chapter = `<html><head><title/></head><body><p>Text</p></body></html>`
	check(t, "a.epub", bookFile(chapter, "b/font.otf"), "[] Text")
	check(t, "a.epub", bookFile("<p>a</p><main><h1>B</h1></main>", ""), "[] a\n[B] B")
	check(t, "a.epub", bookFile(`<del>10</del>12 in<span epub:type="pagebreak">57</span>k<div hidden=""><div>a</div>b</div>!`, ""), "[] 12 ink!")
	check(t, "a.epub", bookFile(chapter, "b/a%20b.xhtml"), "error: is protected against copying")
	check(t, "a.epub", bookFile("caf\xe9", ""), "error: has a chapter that is not in UTF-8")
	check(t, "a.epub", bookFile(`<p><img src="scan.png"/></p>`, ""), "error: has no text")
}

func TestNotebook(t *testing.T) {
	f := func(cells, want string) {
		t.Helper()
		check(t, "a.ipynb", []byte(`{"nbformat": 4, "cells": [`+cells+`]}`), strings.ReplaceAll(want, "~", "`"))
	}
	f(`{"cell_type": "markdown", "source": ["# A\n", "![b](data:image/png;base64,AAAA)"]}, {"cell_type": "code", "source": "# c"}`,
		"# A\n![b]()¶~~~\n# c\n~~~")
	f("{\"cell_type\": \"code\", \"source\": \"```a\"}", "~~~~\n~~~a\n~~~~")
	f(`{"outputs": [{"text": "10%\r"}, {"text": ["\u001b[32m100%\u001b[0m\r\n"]}, {"data": {"image/png": "AAAA", "text/plain": ["0.93"]}},
		{"ename": "KeyError", "evalue": "'age'"}]}`, "~~~\n100%\n0.93\nKeyError: 'age'\n~~~")
	f("{\"cell_type\": \"markdown\", \"source\": \"```py\\na\"}", "~~~py\na\n~~~")
	f(`{"outputs": [{"data": {"text/markdown": "93%", "text/plain": "<Markdown object>"}}]}`, "~~~\n93%\n~~~")
	half := strings.Repeat("é", outputRunesMax/2)
	f(`{"outputs": [{"text": "`+half+"middle"+half+`"}]}`, "~~~\n"+half+"\n…\n"+half+"\n~~~")
	f(``, "error: has no text")
}

func TestBadFiles(t *testing.T) {
	f := func(name string, data []byte, want string) {
		t.Helper()
		if got := textOf(t.Context(), name, data); !strings.HasPrefix(got, "error: "+want) {
			t.Errorf("%s: got %.200s, want %s", name, got, want)
		}
	}
	for extension := range readers {
		f(extension, []byte("text"), "is damaged")
		f(extension, zipOf("other", "text"), "is damaged")
	}
	f("a.docx", []byte("\xd0\xcf\x11\xe0"), "is encrypted")
	f("a.docx", wordFile("<p>[a]"), "is damaged")
	f("a.docx", wordFile(strings.Repeat("<a>", depthMax)), "has elements that are nested")
	f("a.docx", wordFile("<p>["+strings.Repeat("a", api.MaxDocumentTextBytes)+"]</p>"), "has more than 8 MiB")
	f("a.docx", wordFile("<tbl><tr>"+strings.Repeat(`<tc><tcPr><gridSpan val="63"/></tcPr></tc>`, nodesMax/63)+"</tr></tbl>"), "is too large")
	f("a.ipynb", bytes.Repeat([]byte(","), nodesMax+1), "is too large")
	f("a.ipynb", []byte(`{"nbformat": 3}`), "is no notebook of version 4")

	var b bytes.Buffer
	w := zip.NewWriter(&b)
	_, err := w.CreateRaw(&zip.FileHeader{Name: "content.xml", UncompressedSize64: unpackedBytesMax + 1})
	testutil.Must(t, errors.Join(err, w.Close()))
	f("a.odt", b.Bytes(), "is too large")
	f("a.xlsx", b.Bytes(), "is too large")
	f("a.docx", wordFile(strings.Repeat("=", nodesMax)), "is too large")

	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(errors.New("too slow"))
	if got := textOf(ctx, "a.docx", wordFile("<p>[a]</p>")); got != "error: too slow" {
		t.Errorf("after the end of the context: %s", got)
	}
}

// FuzzFile changes the XML within each format, because the checksums of an archive would refuse
// nearly all changed files.
func FuzzFile(f *testing.F) {
	f.Add(`<p><pPr><pStyle val="2"/><numPr><ilvl val="2"/><numId val="3"/></numPr></pPr>[a]<endnoteReference id="1"/></p>`)
	f.Add(`<tbl><tr><tc><tcPr><gridSpan val="2"/></tcPr><AlternateContent><Choice><p><t>a</t></p></Choice></AlternateContent></tc></tr></tbl>`)
	f.Add(`<h outline-level="2">a</h><list style-name="L"><list-item start-value="3"><p>b<note><p>c</p></note></p></list-item></list>`)
	f.Add(`{"nbformat": 4, "cells": [{"source": ["a"], "outputs": [{"text": "a\rb"}]}]}`)
	f.Add(`<row r="1"><c r="B1" t="inlineStr"><is><t>a</t></is></c><c r="C1"><f>B1</f><v>0</v></c></row>`)
	f.Fuzz(func(t *testing.T, content string) {
		sheet := zipOf("_rels/.rels", relationships("officeDocument", "xl/workbook.xml"),
			"xl/workbook.xml", `<workbook xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main"
				xmlns:r="http://schemas.openxmlformats.org/officeDocument/2006/relationships">
				<sheets><sheet name="S" sheetId="1" r:id="worksheet"/></sheets><calcPr fullCalcOnLoad="1"/></workbook>`,
			"xl/_rels/workbook.xml.rels", `<Relationships xmlns="http://schemas.openxmlformats.org/package/2006/relationships">
				<Relationship Id="worksheet" Target="worksheets/sheet1.xml"/></Relationships>`,
			"xl/worksheets/sheet1.xml", `<worksheet xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main"><sheetData>`+
				content+`</sheetData></worksheet>`)
		for name, data := range map[string][]byte{"a.docx": wordFile(content), "a.pptx": slidesFile(content), "a.xlsx": sheet,
			"a.odt": openDocumentFile(content), "a.epub": bookFile(content, ""), "a.ipynb": []byte(content)} {
			d, err := File(t.Context(), name, data)
			if err != nil {
				continue
			}
			if err := (&api.NewDocument{Name: name, Text: d.Text, Pages: d.Pages, Format: d.Format}).Check(); err != nil {
				t.Errorf("%s: the server would refuse it: %v", name, err)
			}
		}
	})
}
