package ledger

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/binary"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logversion"
)

// pemKey is the type of the PEM block in the file of a private key, which has the form of PKCS #8.
const pemKey = "PRIVATE KEY"

// String returns the member's line in the list of members: the address and the public key.
func (m Member) String() string {
	return m.Address + " " + base64.StdEncoding.EncodeToString(m.Key)
}

// ReadMembers reads a file with a list of members. There is one line for each member, in the form
// that Member.String returns. Empty lines and lines that begin with # are ignored. The order
// matters. A line such as "version 13" sets Group.Version, which is logversion.First otherwise. The
// group's ID follows from the keys and the version.
func ReadMembers(file string) (Group, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return Group{}, fmt.Errorf("read the members of the ledger: %w", err)
	}
	g := Group{Version: logversion.First}
	number := 0
	for line := range strings.Lines(string(text)) {
		number++
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		if err := g.addLine(line); err != nil {
			return Group{}, api.Errorf(api.KindInvalid, "%s, line %d: %v", file, number, err)
		}
	}
	if n := len(g.Members); n < 4 || n%3 != 1 {
		return Group{}, api.Errorf(api.KindInvalid,
			"%s has %d members, expected 4, 7, 10 or more in steps of 3: to tolerate one liar it takes 4, and 3 more for each further one", file, n)
	}
	g.ID = g.derivedID()
	return g, nil
}

// addLine adds a member to the group, or sets its version.
func (g *Group) addLine(line string) error {
	if text, ok := strings.CutPrefix(line, "version "); ok {
		version, err := strconv.ParseUint(strings.TrimSpace(text), 10, 8)
		if err != nil || version < logversion.OldestLog || version > logversion.Newest {
			return fmt.Errorf("this program knows the versions %d to %d, not %q", logversion.OldestLog, logversion.Newest, text)
		}
		g.Version = uint8(version)
		return nil
	}
	m, err := parseMember(line)
	if err == nil {
		err = g.differs(m)
	}
	g.Members = append(g.Members, m)
	return err
}

func (g *Group) derivedID() uint32 {
	digest := sha256.Sum256(g.Identity())
	return binary.LittleEndian.Uint32(digest[:])
}

func parseMember(line string) (m Member, err error) {
	address, key, ok := strings.Cut(line, " ")
	if !ok {
		return m, errors.New("expected an address, a space and a public key, as vectord cert member prints them")
	}
	if _, _, err := net.SplitHostPort(address); err != nil {
		return m, fmt.Errorf("expected HOST:PORT, got %q", address)
	}
	b, err := base64.StdEncoding.DecodeString(strings.TrimSpace(key))
	if err != nil || len(b) != ed25519.PublicKeySize {
		return m, fmt.Errorf("%q is not a public key, as vectord cert member prints it", key)
	}
	return Member{Address: address, Key: b}, nil
}

// differs returns an error if another member has the same address or key.
func (g *Group) differs(m Member) error {
	for i, other := range g.Members {
		if other.Address == m.Address || other.Key.Equal(m.Key) {
			return fmt.Errorf("the same address or key as member %d: each party needs its own", i)
		}
	}
	return nil
}

// Identity returns the members' keys in order, and then a byte with the version. It is different
// for every ledger.
func (g *Group) Identity() []byte {
	var b []byte
	for _, m := range g.Members {
		b = append(b, m.Key...)
	}
	return append(b, g.Version)
}

// CheckIdentity returns an error unless a stored identity has the form that Identity returns.
func CheckIdentity(identity []byte) error {
	switch n := len(identity); {
	case n >= ed25519.PublicKeySize && n%ed25519.PublicKeySize == 0:
		return api.Errorf(api.KindUnsupported, "the ledger is too old, because it has no version: "+
			"run vectord export with its former vectord, begin a new ledger in empty data directories, and run vectord import")
	case n < ed25519.PublicKeySize || n%ed25519.PublicKeySize != 1:
		return fmt.Errorf("the members' keys have %d bytes", n)
	}
	return nil
}

// Find returns the index of the member that owns a private key.
func (g *Group) Find(key ed25519.PrivateKey) (int, error) {
	i := slices.IndexFunc(g.Members, func(m Member) bool { return m.Key.Equal(key.Public()) })
	if i < 0 {
		return 0, api.Errorf(api.KindInvalid, "the key belongs to none of the %d members of the ledger", len(g.Members))
	}
	return i, nil
}

// CreateKey writes a new private key to a file that does not exist yet, and returns the public one.
func CreateKey(file string) (ed25519.PublicKey, error) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		return nil, err
	}
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return nil, api.Errorf(api.KindExists, "%s exists already, and a key is never overwritten", file)
	} else if err != nil {
		return nil, err
	}
	err = pem.Encode(f, &pem.Block{Type: pemKey, Bytes: der})
	return public, errors.Join(err, f.Sync(), f.Close())
}

// ReadKey reads a key that CreateKey has written.
func ReadKey(file string) (ed25519.PrivateKey, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("read the key of a member: %w", err)
	}
	if block, rest := pem.Decode(text); block != nil && block.Type == pemKey && len(bytes.TrimSpace(rest)) == 0 {
		if key, err := x509.ParsePKCS8PrivateKey(block.Bytes); err == nil {
			if key, ok := key.(ed25519.PrivateKey); ok {
				return key, nil
			}
		}
	}
	return nil, api.Errorf(api.KindInvalid, "%s has no private key of a member, as vectord cert member writes it", file)
}
