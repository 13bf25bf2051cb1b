package convert

import (
	"cmp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// This file writes the characters of Word and PowerPoint. Without their signs, 10⁶ would be 106,
// and 5 µg would be 5 g.

// writeCharacters writes the text with which an element of a paragraph begins, and reports whether
// its children have more.
func writeCharacters(b *strings.Builder, n *node) (enter bool) {
	switch n.name {
	case "t":
		b.WriteString(n.content())
	case "r":
		if n.at("rPr", "vertAlign").attr("val") == "superscript" || n.at("rPr").number("baseline", 0) > 0 {
			b.WriteString(powerSign(b.String(), n.at("t").content()))
		}
	case "noBreakHyphen":
		b.WriteString("-")
	case "tab", "ptab":
		b.WriteString(" ")
	case "br", "cr":
		b.WriteString("\n")
	case "sym":
		b.WriteRune(symbolOf(n))
	case "oMath":
		b.WriteString(formulaOf(n))
		return false
	}
	return true
}

// powerSign returns what must come between a text and a raised one. "1st" needs nothing.
func powerSign(before, raised string) string {
	last, _ := utf8.DecodeLastRuneInString(before)
	first, _ := utf8.DecodeRuneInString(raised)
	continued := strings.HasSuffix(strings.TrimRight(before, "-−0123456789"), "^") // an editor has split the exponent
	if !continued && unicode.IsDigit(last) && (unicode.IsDigit(first) || first == '-' || first == '−') {
		return "^"
	}
	return ""
}

// symbolOf returns a character of the font Symbol, or a space for an unknown one.
func symbolOf(n *node) rune {
	code, _ := strconv.ParseUint(n.attr("char"), 16, 16)
	c := rune(code & 0xff)
	switch {
	case n.attr("font") != "Symbol":
		return ' '
	case 'a' <= c && c <= 'z':
		return []rune("αβχδεφγηιϕκλμνοπθρστυϖωξψζ")[c-'a']
	case 'A' <= c && c <= 'Z':
		return []rune("ΑΒΧΔΕΦΓΗΙϑΚΛΜΝΟΠΘΡΣΤΥςΩΞΨΖ")[c-'A']
	case ' ' <= c && c <= '?':
		return c
	}
	signs := map[rune]rune{0xa3: '≤', 0xa5: '∞', 0xae: '→', 0xb0: '°', 0xb1: '±', 0xb3: '≥', 0xb4: '×', 0xb8: '÷', 0xb9: '≠', 0xbb: '≈'}
	return cmp.Or(signs[c], ' ')
}

// formulaOf writes an element of Office Math on one line.
func formulaOf(n *node) string {
	if n == nil || isLeftOut(n) {
		return ""
	}
	// sign returns a sign that the element's properties may change.
	sign := func(name, usual string) string {
		if own := n.at(n.name+"Pr", name); own != nil {
			return own.attr("val")
		}
		return usual
	}
	var parts []string
	for _, child := range n.children {
		if part := formulaOf(child); part != "" {
			parts = append(parts, part)
		}
	}
	all := strings.Join(parts, "")
	switch n.name {
	case "t":
		return n.content()
	case "num", "den":
		return grouped("", all)
	case "sup", "deg":
		return grouped("^", all)
	case "sub", "lim":
		return grouped("_", all)
	case "f":
		if sign("type", "") == "noBar" {
			return strings.Join(parts, " ")
		}
		return strings.Join(parts, "/")
	case "d":
		return sign("begChr", "(") + strings.Join(parts, sign("sepChr", "|")) + sign("endChr", ")")
	case "rad":
		return "√(" + strings.Join(parts, " ") + ")"
	case "nary":
		return sign("chr", "∫") + strings.Join(parts, " ")
	case "mr", "func":
		return strings.Join(parts, " ")
	case "m", "eqArr":
		return strings.Join(parts, "; ")
	}
	return all
}

// grouped returns a term behind a sign, in parentheses unless it is one number or name.
func grouped(sign, term string) string {
	if strings.ContainsFunc(term, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }) {
		return sign + "(" + term + ")"
	}
	if term == "" {
		return ""
	}
	return sign + term
}
