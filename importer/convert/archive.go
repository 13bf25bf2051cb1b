package convert

import (
	"archive/zip"
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/url"
	"path"
	"strings"
)

// These limits bound the memory and the stack for one file. A part counts each time it is read.
const (
	unpackedBytesMax = 128 << 20
	nodesMax         = 5_000_000 // tags, attributes, and the cells that are added to fill a table
	depthMax         = 200
)

// ErrTooLarge is the error of a file that exceeds these limits.
var ErrTooLarge = fmt.Errorf("is too large: its content has more than %d MiB, or more than %d tags, attributes and cells",
	unpackedBytesMax>>20, nodesMax)

// archive is a ZIP file whose parts are mostly XML. After the first error, all parts are empty. So
// readers need not check for errors, and zipped reports that first one.
type archive struct {
	ctx          context.Context
	parts        map[string]*zip.File // by their names in lower case
	bytes, nodes int                  // read so far
	err          error
}

func openArchive(ctx context.Context, data []byte) (*archive, error) {
	if bytes.HasPrefix(data, []byte("\xd0\xcf\x11\xe0")) { // Microsoft's compound file
		return nil, errPassword
	}
	r, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return nil, damaged(err)
	}
	a := &archive{ctx: ctx, parts: map[string]*zip.File{}}
	for _, f := range r.File {
		a.parts[strings.ToLower(strings.ReplaceAll(f.Name, `\`, "/"))] = f
	}
	return a, nil
}

// zipped returns the reader for a format whose files are archives.
func zipped(read func(*archive) Document) reader {
	return func(ctx context.Context, data []byte) (Document, error) {
		a, err := openArchive(ctx, data)
		if err != nil {
			return Document{}, err
		}
		d := read(a)
		return d, a.err
	}
}

func (a *archive) fail(err error) { a.err = cmp.Or(a.err, err) }

// ok reports whether the reader should go on.
func (a *archive) ok() bool {
	a.fail(a.ctx.Err())
	return a.err == nil
}

// count adds nodes or cells, and enforces their limit.
func (a *archive) count(nodes int) {
	if a.nodes += nodes; a.nodes > nodesMax {
		a.fail(ErrTooLarge)
	}
}

func (a *archive) has(name string) bool { return a.parts[strings.ToLower(name)] != nil }

// read returns the bytes of a part, which must exist.
func (a *archive) read(name string) []byte {
	f := a.parts[strings.ToLower(name)]
	if f == nil {
		a.fail(damaged(fmt.Errorf("it lacks %.100q", cmp.Or(name, "a part"))))
	} else if f.UncompressedSize64 > uint64(unpackedBytesMax-a.bytes) { // package zip enforces this size
		a.fail(ErrTooLarge)
	}
	if !a.ok() {
		return nil
	}
	var data []byte
	r, err := f.Open()
	if err == nil {
		data, err = io.ReadAll(r)
		err = errors.Join(err, r.Close())
	}
	if err != nil {
		a.fail(damaged(fmt.Errorf("%.100q: %w", name, err)))
		return nil
	}
	a.bytes += len(data)
	return data
}

// readXML is like read, and counts the nodes before a parser allocates them.
func (a *archive) readXML(name string) []byte {
	data := a.read(name)
	a.count(bytes.Count(data, []byte("<")) + bytes.Count(data, []byte("=")))
	return data
}

// optional is like tree, but returns nil for a part that does not exist.
func (a *archive) optional(name string) *node {
	if !a.has(name) {
		return nil
	}
	return a.tree(name)
}

// tree returns the root element of a part, which must exist.
func (a *archive) tree(name string) *node {
	decoder, open := xml.NewDecoder(bytes.NewReader(a.readXML(name))), []*node{{}}
	for a.ok() {
		token, err := decoder.Token()
		parent := open[len(open)-1]
		switch t := token.(type) {
		case xml.StartElement:
			n := &node{name: t.Name.Local, attrs: t.Attr}
			parent.children, open = append(parent.children, n), append(open, n)
		case xml.EndElement:
			if open = open[:len(open)-1]; len(open) == 1 {
				return parent
			}
		case xml.CharData:
			parent.children = append(parent.children, &node{text: string(t)})
		}
		if err != nil {
			a.fail(damaged(fmt.Errorf("%.100q: %w", name, err)))
		} else if len(open) > depthMax {
			a.fail(fmt.Errorf("has elements that are nested more than %d deep", depthMax))
		}
	}
	return nil
}

// resolve returns the name of the part to which an address in another part leads. Some writers
// escape a space in it, and others do not.
func (a *archive) resolve(from, address string) string {
	if !strings.HasPrefix(address, "/") {
		address = path.Join(path.Dir(from), address)
	}
	name := strings.TrimPrefix(address, "/")
	if unescaped, err := url.PathUnescape(name); err == nil && a.has(unescaped) {
		return unescaped
	}
	return name
}

// links has the names of the parts to which a part of Office Open XML refers: by the id of each
// relationship, and by the last word of its type, such as "styles".
type links struct{ byID, byType map[string]string }

// of returns the name of the part to which an entry in a list of slides or sheets refers.
func (l links) of(entry *node) string {
	for _, attr := range entry.attrs {
		if attr.Name.Local == "id" && attr.Name.Space != "" { // a slide also has a number as its id
			return l.byID[attr.Value]
		}
	}
	return ""
}

// linksOf returns the links of a part. The name "" means the whole file.
func (a *archive) linksOf(name string) links {
	l := links{map[string]string{}, map[string]string{}}
	dir, file := path.Split(name)
	for _, r := range a.optional(dir + "_rels/" + file + ".rels").find("Relationship") {
		target := a.resolve(name, r.attr("Target"))
		l.byID[r.attr("Id")], l.byType[path.Base(r.attr("Type"))] = target, target
	}
	return l
}
