package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"

	"github.com/vectord/vectord/api"
)

// version is the version of the whole protocol, including the hello message.
const version = 4

// Kinds of connections.
const (
	kindRaft         = 1 // a stream of the raft.StreamLayer of a group
	kindSmall        = 2 // calls with small requests
	kindLarge        = 3 // calls with large requests
	kindProbe        = 4 // see links.go
	kindTunnel       = 5 // see tunnel.go
	kindSecondTunnel = 6 // continues a tunnel
)

// hello is the first message on a connection, sent by the dialler. It consists of helloMagic, the
// version (1 byte), the kind (1), a number (4), the lengths of two texts (1 each), and these texts:
// the cluster's ID, and who dials whom. The second text is the dialler's address. If the dialler
// wants a certain node, a space and that node's ID follow.
//
// The number is the group on streams of Raft, and the log on other connections. In streams, the
// log follows the dialler's address after a #.
type hello struct {
	version byte
	kind    byte
	group   uint32 // 0 unless kind is kindRaft
	log     uint32 // see Transport.SetLog
	cluster string
	from    string // the address that the dialler advertises
	to      string // Options.Node of the wanted node; empty: any node at the address
}

const (
	helloMagic     = "vdtp"
	helloHeadBytes = len(helloMagic) + 1 + 1 + 4 + 1 + 1
	helloBytesMax  = helloHeadBytes + 2*math.MaxUint8
)

// The first byte of the acceptor's response. After helloRefused come the length of an error (2
// bytes) and the error.
const (
	helloAccepted = 0
	helloRefused  = 1
)

// errNotHello means that the other side speaks another protocol.
var errNotHello = errors.New("the connection does not begin with the hello of a vectord node")

func (h hello) append(dst []byte) []byte {
	dst = append(dst, helloMagic...)
	dst = append(dst, h.version, h.kind)
	number, who := h.log, h.from
	if h.kind == kindRaft {
		number = h.group
		if h.log != 0 {
			who += "#" + strconv.FormatUint(uint64(h.log), 10)
		}
	}
	dst = binary.BigEndian.AppendUint32(dst, number)
	if h.to != "" {
		who += " " + h.to
	}
	dst = append(dst, byte(len(h.cluster)), byte(len(who)))
	dst = append(dst, h.cluster...)
	return append(dst, who...)
}

// readHello reads a hello and nothing beyond it. If its version is not ours, only the version is
// set reliably.
func readHello(r io.Reader) (hello, error) {
	var buf [helloBytesMax]byte
	head := buf[:helloHeadBytes]
	if _, err := io.ReadFull(r, head); err != nil {
		return hello{}, fmt.Errorf("hello: %w", err)
	}
	if string(head[:4]) != helloMagic {
		return hello{}, errNotHello
	}
	h := hello{version: head[4], kind: head[5]}
	if h.version != version {
		return h, nil
	}
	cluster, who := int(head[10]), int(head[11])
	names := buf[helloHeadBytes : helloHeadBytes+cluster+who]
	if _, err := io.ReadFull(r, names); err != nil {
		return hello{}, fmt.Errorf("hello: %w", err)
	}
	h.cluster = string(names[:cluster])
	var one bool
	if h.from, h.to, one = strings.Cut(string(names[cluster:]), " "); one && h.to == "" {
		return hello{}, errNotHello
	}
	h.log = binary.BigEndian.Uint32(head[6:])
	if h.kind == kindRaft {
		h.group, h.log = h.log, 0
		if from, log, one := strings.Cut(h.from, "#"); one {
			number, err := strconv.ParseUint(log, 10, 32)
			if err != nil || log[0] == '0' {
				return hello{}, errNotHello
			}
			h.from, h.log = from, uint32(number)
		}
	}
	return h, nil
}

// appendRefusal appends the response to a hello that is refused because of err.
func appendRefusal(dst []byte, err error) []byte {
	text := appendError(nil, err)
	dst = append(dst, helloRefused)
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(text)))
	return append(dst, text...)
}

// readHelloResponse reads the response to a hello and nothing beyond it. A refusal is a *api.Error.
func readHelloResponse(r io.Reader) error {
	var head [2]byte
	if _, err := io.ReadFull(r, head[:1]); err != nil {
		return fmt.Errorf("response to hello: %w", err)
	}
	switch head[0] {
	case helloAccepted:
		return nil
	case helloRefused:
	default:
		return fmt.Errorf("response to hello: unexpected first byte %#x", head[0])
	}
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return fmt.Errorf("response to hello: %w", err)
	}
	length := int(binary.BigEndian.Uint16(head[:]))
	if length > errorBytesMax {
		return fmt.Errorf("response to hello: an error of %d bytes, at most %d are allowed", length, errorBytesMax)
	}
	text := make([]byte, length)
	if _, err := io.ReadFull(r, text); err != nil {
		return fmt.Errorf("response to hello: %w", err)
	}
	reason, err := parseError(text)
	if err != nil {
		return fmt.Errorf("response to hello: %w", err)
	}
	return reason
}

// check does the checks that are the same for all kinds of connections. It returns the reason why
// the node must refuse the connection, or nil if there is none.
func (h hello) check(cluster, node string, log uint32) error {
	switch {
	case h.version != version:
		return api.Errorf(api.KindUnsupported, "protocol version %d is not supported, this node has version %d",
			h.version, version)
	case h.cluster != cluster:
		return api.Errorf(api.KindConflict, "this node belongs to cluster %q and not to %q", cluster, h.cluster)
	case h.kind < kindRaft || h.kind > kindSecondTunnel:
		return api.Errorf(api.KindUnsupported, "connections of kind %d are not served here", h.kind)
	case h.from == "":
		return api.Errorf(api.KindInvalid, "the hello does not say who dials")
	case h.log != 0 && log != 0 && h.log != log:
		return api.Errorf(api.KindConflict,
			"this node belongs to another cluster, which is also called %q", cluster)
	}
	return h.checkNode(node)
}

// checkNode returns an error if the dialler wants another node.
func (h hello) checkNode(node string) error {
	if h.to != "" && node != "" && h.to != node {
		return api.Errorf(api.KindConflict, "this is node %s, not node %s", node, h.to)
	}
	return nil
}
