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
	"strings"

	"github.com/vectord/vectord/api"
)

// pemKey is the type of the PEM block in the file of a private key, which has the form of PKCS #8.
const pemKey = "PRIVATE KEY"

// String returns the member's line in the list of members: the address and the public key.
func (m Member) String() string {
	return m.Address + " " + base64.StdEncoding.EncodeToString(m.Key)
}

// ReadMembers reads a file with a list of members. There is one line for each member, in the form
// that Member.String returns. Empty lines and lines that begin with # are ignored. The order
// matters. The group's ID follows from the keys.
func ReadMembers(file string) (Group, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return Group{}, fmt.Errorf("read the members of the ledger: %w", err)
	}
	var g Group
	number := 0
	for line := range strings.Lines(string(text)) {
		number++
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		m, err := parseMember(line)
		if err == nil {
			err = g.differs(m)
		}
		if err != nil {
			return Group{}, api.Errorf(api.KindInvalid, "%s, line %d: %v", file, number, err)
		}
		g.Members = append(g.Members, m)
	}
	if n := len(g.Members); n < 4 || n%3 != 1 {
		return Group{}, api.Errorf(api.KindInvalid,
			"%s has %d members, expected 4, 7, 10 or more in steps of 3: to tolerate one liar it takes 4, and 3 more for each further one", file, n)
	}
	g.ID = g.idOfKeys()
	return g, nil
}

func (g *Group) idOfKeys() uint32 {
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

// Identity returns the members' keys in order. It is different for every ledger.
func (g *Group) Identity() []byte {
	var b []byte
	for _, m := range g.Members {
		b = append(b, m.Key...)
	}
	return b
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
