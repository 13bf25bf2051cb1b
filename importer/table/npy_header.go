package table

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
)

const (
	npyMagic = "\x93NUMPY"

	// npyHeaderBytesMax limits the size of the header text. NumPy writes less than 128 bytes for a
	// matrix.
	npyHeaderBytesMax = 64 << 10
)

// readNPYHeader reads the whole header and returns its text.
func readNPYHeader(r *bufio.Reader) (string, error) {
	start := make([]byte, len(npyMagic)+2)
	if _, err := io.ReadFull(r, start); err != nil {
		return "", errors.New("the file is too short")
	}
	if string(start[:len(npyMagic)]) != npyMagic {
		return "", fmt.Errorf("the file starts with %q, but an npy file starts with other bytes", start[:len(npyMagic)])
	}
	major, minor := start[len(npyMagic)], start[len(npyMagic)+1]
	var length uint32
	var err error
	switch major {
	case 1:
		var b [2]byte
		_, err = io.ReadFull(r, b[:])
		length = uint32(binary.LittleEndian.Uint16(b[:]))
	case 2, 3:
		var b [4]byte
		_, err = io.ReadFull(r, b[:])
		length = binary.LittleEndian.Uint32(b[:])
	default:
		return "", fmt.Errorf("version %d.%d is unknown, expected 1 to 3", major, minor)
	}
	if err != nil {
		return "", errors.New("the file is too short")
	}
	if length > npyHeaderBytesMax {
		return "", fmt.Errorf("length %d is above the limit of %d bytes", length, npyHeaderBytesMax)
	}
	text := make([]byte, length)
	if _, err := io.ReadFull(r, text); err != nil {
		return "", errors.New("the file is too short")
	}
	return string(text), nil
}

type npyHeader struct {
	descr        string
	fortranOrder bool
	shape        []uint64
}

// npyShapeMax limits the number of dimensions in a header.
const npyShapeMax = 32

// parseNPYHeader parses the Python dictionary in the header. It must contain exactly the keys
// descr, fortran_order and shape.
func parseNPYHeader(text string) (h npyHeader, err error) {
	p := npyParser{rest: text}
	if err := p.expect("{"); err != nil {
		return h, err
	}
	seen := map[string]bool{}
	for !p.accept("}") {
		key, err := p.quoted()
		if err != nil {
			return h, err
		}
		if seen[key] {
			return h, fmt.Errorf("the key %q occurs twice", key)
		}
		seen[key] = true
		if err := p.expect(":"); err != nil {
			return h, err
		}
		switch key {
		case "descr":
			h.descr, err = p.quoted()
		case "fortran_order":
			h.fortranOrder, err = p.boolean()
		case "shape":
			h.shape, err = p.tuple()
		default:
			err = fmt.Errorf("the key %q is unknown", key)
		}
		if err != nil {
			return h, err
		}
		if !p.accept(",") {
			if err := p.expect("}"); err != nil {
				return h, err
			}
			break
		}
	}
	p.skip()
	if p.rest != "" {
		return h, fmt.Errorf("%q follows the dictionary", shorten(p.rest))
	}
	if len(seen) != 3 {
		return h, errors.New("descr, fortran_order and shape are required")
	}
	return h, nil
}

// npyParser parses the few kinds of Python literals that headers contain.
type npyParser struct{ rest string }

func (p *npyParser) skip() { p.rest = strings.TrimLeft(p.rest, " \t\r\n") }

func (p *npyParser) accept(token string) bool {
	p.skip()
	rest, ok := strings.CutPrefix(p.rest, token)
	p.rest = rest
	return ok
}

func (p *npyParser) expect(token string) error {
	if !p.accept(token) {
		return fmt.Errorf("expected %q before %q", token, shorten(p.rest))
	}
	return nil
}

// quoted reads a string. It does not support escape sequences, because headers do not need them.
func (p *npyParser) quoted() (string, error) {
	p.skip()
	if p.rest == "" || p.rest[0] != '\'' && p.rest[0] != '"' {
		return "", fmt.Errorf("expected a string before %q", shorten(p.rest))
	}
	end := strings.IndexByte(p.rest[1:], p.rest[0])
	if end < 0 {
		return "", fmt.Errorf("the string %s is not terminated", shorten(p.rest))
	}
	s := p.rest[1 : 1+end]
	p.rest = p.rest[end+2:]
	return s, nil
}

func (p *npyParser) boolean() (bool, error) {
	switch {
	case p.accept("True"):
		return true, nil
	case p.accept("False"):
		return false, nil
	}
	return false, fmt.Errorf("expected True or False before %q", shorten(p.rest))
}

func (p *npyParser) tuple() (out []uint64, err error) {
	if err := p.expect("("); err != nil {
		return nil, err
	}
	for !p.accept(")") {
		p.skip()
		digits := 0
		for digits < len(p.rest) && '0' <= p.rest[digits] && p.rest[digits] <= '9' {
			digits++
		}
		n, err := strconv.ParseUint(p.rest[:digits], 10, 63)
		if err != nil {
			return nil, fmt.Errorf("expected a length before %q", shorten(p.rest))
		}
		if len(out) == npyShapeMax {
			return nil, fmt.Errorf("the shape lists more than %d lengths", npyShapeMax)
		}
		out = append(out, n)
		p.rest = p.rest[digits:]
		if !p.accept(",") {
			return out, p.expect(")")
		}
	}
	return out, nil
}

// shorten shortens s for an error message.
func shorten(s string) string {
	const charsMax = 80
	if len(s) > charsMax {
		return s[:charsMax] + "…"
	}
	return s
}
