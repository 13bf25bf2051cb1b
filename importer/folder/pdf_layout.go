package folder

import (
	"cmp"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/convert"
)

// A PDF says only where its letters are. This file turns them into the text that a reader sees. In
// doubt it keeps a line, because a superfluous one does less harm than a missing one.

type pdfPage struct {
	lines       []pdfLine // in the order of reading
	bookmarks   []bookmark
	bottom, top float64 // its edges, see pdfLine.y
}

type pdfLine struct {
	text       string
	y, height  float64 // in points; y is its bottom, and grows upwards
	hyphenated bool    // a hyphen follows the text
	level      int     // of a heading, from 1
}

type bookmark struct {
	title string
	level int
	y     float64 // pageTop if it names only the page
}

const pageTop = 1e6

// documentOf returns the text of the pages. It is Markdown if they have bookmarks.
func documentOf(pages []pdfPage) (d convert.Document) {
	dropRunningHeads(pages)
	inIndex := false
	for i := range pages {
		inIndex = pages[i].dropContents(len(pages), inIndex)
		for _, b := range pages[i].bookmarks {
			pages[i].markHeading(b)
			d.Format = api.FormatMarkdown
		}
	}
	joinWords(pages)
	for _, page := range pages {
		var lines []string
		for _, l := range page.lines {
			switch {
			case l.level > 0:
				lines = append(lines, strings.Repeat("#", l.level)+" "+l.text)
			case d.Format == api.FormatMarkdown:
				lines = append(lines, convert.Escape(l.text))
			default:
				lines = append(lines, l.text)
			}
		}
		d.Pages = append(d.Pages, strings.Join(lines, "\n"))
	}
	return d
}

const (
	// Two lines are apart if their distance is more than apartHeights times their height.
	apartHeights = 2
	// A margin is within marginShare of the page's edge. It has at most marginLinesMax lines, which
	// are at most marginHeightMax times as high as usual.
	marginShare, marginLinesMax, marginHeightMax = 0.15, 3, 1.15
	// Its distance from the text is also marginGapMin times that between the page's lines.
	marginGapMin = 1.5
	// A running head is on so many pages. One with a page number needs only two.
	headPagesMin = 3
	// A printed page number differs by at most pageOffsetMax from the page's position.
	pageOffsetMax = 50
)

// A head is a form in which pages may repeat a line in their margins.
type head struct {
	y        float64
	text     string
	numbered bool // text lacks a page number
	offset   int  // of that number from the page's position
}

// dropRunningHeads removes the lines in the top and bottom margins that other pages repeat, perhaps
// with their own page number. An address or an account may be nowhere else. So it keeps the first
// of the lines that have a number, or that share their margin with others.
func dropRunningHeads(pages []pdfPage) {
	heightMax := marginHeightMax * usualHeight(pages)
	counts, forms, informs := map[head]int{}, make([]map[pdfLine][]head, len(pages)), map[head]bool{}
	for i := range pages {
		forms[i] = map[pdfLine][]head{}
		for _, side := range []float64{1, -1} {
			margin := slices.DeleteFunc(pages[i].margin(side), func(l pdfLine) bool { return l.height > heightMax })
			for _, l := range margin {
				forms[i][l] = formsOf(l, i, side)
				for _, form := range forms[i][l] {
					counts[form]++
				}
				informs[forms[i][l][0]] = len(margin) > 1 || strings.ContainsFunc(l.text, unicode.IsDigit)
			}
		}
	}
	for i := range pages {
		pages[i].lines = slices.DeleteFunc(pages[i].lines, func(l pdfLine) bool {
			of := forms[i][l]
			if slices.ContainsFunc(of, func(h head) bool { return h.numbered && counts[h] > 1 }) {
				return true
			}
			if len(of) == 0 || counts[of[0]] < headPagesMin {
				return false
			}
			first := informs[of[0]]
			informs[of[0]] = false
			return !first
		})
	}
}

func median(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	slices.Sort(values)
	return values[(len(values)-1)/2]
}

func usualHeight(pages []pdfPage) float64 {
	var heights []float64
	for _, page := range pages {
		for _, l := range page.lines {
			heights = append(heights, l.height)
		}
	}
	return median(heights)
}

// margin returns the few lines that stand apart at the top of a page (side 1) or its bottom (-1).
func (p *pdfPage) margin(side float64) []pdfLine {
	lines := slices.SortedStableFunc(slices.Values(p.lines), func(a, b pdfLine) int { return cmp.Compare(side*b.y, side*a.y) })
	var gaps []float64
	for i := 1; i < len(lines); i++ {
		gaps = append(gaps, math.Abs(lines[i-1].y-lines[i].y))
	}
	usual := 0.0
	if len(gaps) > 2*marginLinesMax { // the rows of a table are all far apart
		usual = median(slices.Clone(gaps))
	}
	edge := max(side*p.top, side*p.bottom)
	for i, gap := range gaps[:min(len(gaps), marginLinesMax)] {
		if l := lines[i]; l.height <= 0 || edge-side*l.y > marginShare*(p.top-p.bottom) {
			break
		} else if gap > apartHeights*l.height && gap > marginGapMin*usual {
			return lines[:i+1]
		}
	}
	return nil
}

var (
	// A page number begins or ends its line, or follows the word "page".
	pageNumber  = regexp.MustCompile(`^\W*(\d+)|(?i:page) (\d+)|(\d+)(?: \pL+ \d+| ?/ ?\d+)?\W*$`)
	romanNumber = regexp.MustCompile(`^[ivx]+$`)
	// label matches a line such as "Article 3". A document may have one of them on each page.
	label = regexp.MustCompile(`^\pL+ \d+\W?$`)
)

// formsOf returns the forms of a line in a margin. The first one has its whole text.
func formsOf(l pdfLine, page int, side float64) []head {
	y := math.Round(l.y)
	forms := []head{{y: y, text: romanNumber.ReplaceAllString(l.text, "i")}}
	if side > 0 && label.MatchString(l.text) && !strings.HasPrefix(strings.ToLower(l.text), "page") {
		return forms
	}
	for _, groups := range pageNumber.FindAllStringSubmatchIndex(l.text, -1) {
		start, end := max(groups[2], groups[4], groups[6]), max(groups[3], groups[5], groups[7]) // of the group that has matched
		if n, err := strconv.Atoi(l.text[start:end]); err == nil && max(n-page, page-n) <= pageOffsetMax {
			forms = append(forms, head{y, l.text[:start] + "\x00" + l.text[end:], true, n - page})
		}
	}
	return forms
}

// contentsEntry matches the dots and the page number with which a line of a table of contents ends.
var contentsEntry = regexp.MustCompile(`(?:\. ?){3}\s*(\d+)$`)

const contentsEntriesMin = 5

// indexTitle matches the title of an alphabetical index.
var indexTitle = regexp.MustCompile(`^[\pL ]{0,30}\bIndex$`)

// dropContents removes the entries of a table of contents or an index. Unlike prices, their numbers
// stay within the document, and ascend unless they are in an index. It gets whether the page before
// had an index, and returns that for this one.
func (p *pdfPage) dropContents(pages int, inIndex bool) bool {
	var numbers []int
	for _, l := range p.lines {
		inIndex = inIndex || indexTitle.MatchString(l.text)
		if match := contentsEntry.FindStringSubmatch(l.text); match != nil {
			n, _ := strconv.Atoi(match[1]) // a huge number becomes the largest int
			numbers = append(numbers, n)
		}
	}
	if len(numbers) < contentsEntriesMin || slices.Max(numbers) > pages || !inIndex && !slices.IsSorted(numbers) {
		return false
	}
	p.lines = slices.DeleteFunc(p.lines, func(l pdfLine) bool { return contentsEntry.MatchString(l.text) })
	return inIndex
}

// numberingBytesMax is how much a heading may have before its bookmark's title, such as "Appendix
// B".
const numberingBytesMax = 12

// markHeading makes a heading of the one or two lines that end with a bookmark's title, and are
// nearest to its position. That position alone is often a line too low or far too high. If no line
// has the title, the title is inserted.
func (p *pdfPage) markHeading(b bookmark) {
	title, best, length, least := lettersOf(b.title), -1, 0, math.Inf(1)
	for i, l := range p.lines {
		letters := ""
		for n := 1; n <= 2 && i+n <= len(p.lines) && p.lines[i+n-1].level == 0; n++ {
			last := lettersOf(p.lines[i+n-1].text)
			letters += last
			fits := strings.HasSuffix(letters, title) && len(letters)-len(title) <= numberingBytesMax && (n == 1 || len(last) < len(title))
			if distance := math.Abs(l.y - b.y); fits && distance < least {
				best, length, least = i, n, distance
			}
		}
	}
	if best < 0 {
		at := slices.IndexFunc(p.lines, func(l pdfLine) bool { return l.y <= b.y && l.level == 0 })
		if at < 0 {
			at = len(p.lines)
		}
		p.lines = slices.Insert(p.lines, at, pdfLine{text: b.title, y: b.y, level: b.level})
		return
	}
	heading := pdfLine{text: p.lines[best].text, y: p.lines[best].y, level: b.level}
	if length == 2 && !p.lines[best].hyphenated {
		heading.text += " "
	}
	if length == 2 {
		heading.text += p.lines[best+1].text
	}
	p.lines = slices.Replace(p.lines, best, best+length, heading)
}

func isLetter(r rune) bool { return unicode.IsLetter(r) || unicode.IsNumber(r) }

// lettersOf returns the letters and digits of s in lower case.
func lettersOf(s string) string {
	return strings.Map(func(r rune) rune {
		if !isLetter(r) {
			return -1
		}
		return unicode.ToLower(r)
	}, s)
}

// joinWords joins the words that are broken at the ends of lines and pages.
func joinWords(pages []pdfPage) {
	known := spellingsIn(pages)
	for i := range pages {
		lines := pages[i].lines
		for j := range lines {
			l := &lines[j]
			if stem, ok := strings.CutSuffix(l.text, "-"); ok && j == len(lines)-1 && lastWord(stem) != "" {
				l.text, l.hyphenated = stem, true // PDFium does not mark this one
			}
			if !l.hyphenated {
				continue
			}
			var next *pdfLine
			if j+1 < len(lines) && continues(l, &lines[j+1]) {
				next = &lines[j+1]
			} else if i+1 < len(pages) && len(pages[i+1].lines) > 0 && beginsInLowerCase(pages[i+1].lines[0].text) {
				next = &pages[i+1].lines[0]
			}
			if next == nil || next.level > 0 || l.text == "" {
				l.text += "-"
				continue
			}
			ending, rest, _ := strings.Cut(next.text, " ")
			if ending == "and" || ending == "or" { // as in "pre- and post-war"
				l.text += "-"
				continue
			}
			if known.hasHyphen(l.text, ending) {
				l.text += "-"
			}
			l.text, next.text = l.text+ending, rest
			if rest == "" && next.hyphenated { // the word is broken twice
				l.text, next.text = "", l.text
			}
		}
		pages[i].lines = slices.DeleteFunc(lines, func(l pdfLine) bool { return l.text == "" })
	}
}

// continues reports whether a line has the rest of the word before it. It may begin the next column
// far above, but it may also be a footer far below.
func continues(broken, next *pdfLine) bool {
	heights := float64(apartHeights)
	if beginsInLowerCase(next.text) {
		heights++ // the text may be double-spaced
	}
	return broken.y-next.y <= heights*broken.height
}

func beginsInLowerCase(s string) bool {
	first, _ := utf8.DecodeRuneInString(s)
	return unicode.IsLower(first)
}

func inWord(r rune) bool { return isLetter(r) || r == '-' }

func lastWord(s string) string { return s[len(strings.TrimRightFunc(s, inWord)):] }

// spellings counts the words of a document in lower case, with their hyphens.
type spellings map[string]int

func spellingsIn(pages []pdfPage) spellings {
	counts := spellings{}
	for _, page := range pages {
		for _, l := range page.lines {
			for word := range strings.FieldsFuncSeq(strings.ToLower(l.text), func(r rune) bool { return !inWord(r) }) {
				counts[word]++
			}
		}
	}
	return counts
}

// compoundPartMin is the least length of the words that make a compound. "re" and "in" are
// syllables.
const compoundPartMin = 3

// hasHyphen reports whether the last word of a line has a hyphen before its rest. The document's
// own spelling decides. Without one, the hyphen stays in an address, beside another hyphen, before
// a name or a number, and between two words.
func (s spellings) hasHyphen(line, rest string) bool {
	beginning, ending := lastWord(line), rest[:len(rest)-len(strings.TrimLeftFunc(rest, inWord))]
	word := beginning + ending
	if with, without := s[strings.ToLower(beginning+"-"+ending)], s[strings.ToLower(word)]; with+without > 0 {
		return with > without
	}
	isWord := func(half string) bool { return len(half) >= compoundPartMin && s[strings.ToLower(half)] > 1 } // the half counts once
	inAddress := strings.Contains(line[strings.LastIndexByte(line, ' ')+1:], "://")
	inCapitals := word == strings.ToUpper(word) && !strings.ContainsFunc(word, unicode.IsNumber)
	return inAddress || strings.Contains(word, "-") || !beginsInLowerCase(ending) && !inCapitals ||
		isWord(beginning) && isWord(ending) || beginning == "self"
}
