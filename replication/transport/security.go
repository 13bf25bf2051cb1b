package transport

import (
	"crypto/ed25519"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
)

// Security says how nodes authenticate each other. Set exactly one of these: all three files (CA,
// Certificate and Key), Secret, or Insecure.
//
// The files and Secret both use mutual TLS 1.3, and differ only in where the certificates come
// from. Each side of a connection demands that the cluster's authority has signed the other's
// certificate for use as server or client. It checks nothing else. Host names do not matter,
// because nodes move between addresses, and because the authority's signature alone makes a node a
// member. So everybody who has such a certificate can act as any node: give such certificates to
// nodes only.
type Security struct {
	// CA, Certificate and Key are PEM files. CA holds the authority's certificate, or several while
	// a new one replaces an old one. Certificate holds the node's own certificate, followed by any
	// intermediate certificates. Key holds the node's key.
	//
	// The files are read again when they change, so new certificates need no restart; open
	// connections stay. While the files do not fit together, the previous ones remain in use.
	CA, Certificate, Key string
	// Secret is at least MinSecretBytes long and known to all nodes of the cluster. The authority's
	// key is derived from it, and each node creates its own certificate at every start. Anybody who
	// can connect to a node can test guesses of the secret offline, against the node's certificate.
	// So the secret should be random, like the 32 characters from `openssl rand -hex 16`.
	Secret string
	// Insecure means plaintext without authentication, for tests on one machine. The node must then
	// listen on an address of the loopback interface.
	Insecure bool
}

const (
	// MinSecretBytes is the length of the shortest Security.Secret.
	MinSecretBytes = 16
	// secretIterations makes each guess of the secret expensive: 600,000 rounds, as OWASP advises
	// for PBKDF2 with SHA-256.
	secretIterations = 600_000
	// secretSalt does not contain the cluster's ID. So a node with the right secret and the wrong
	// cluster gets an error that says so, and not one about an unknown authority.
	secretSalt = "vectord cluster authority, version 1"
	// reloadPeriod is how often, at most, the files are checked for changes.
	reloadPeriod = time.Second
)

// keyring holds the certificates for a Security.
type keyring struct {
	files  Security // zero if the certificates come from a secret
	logger *slog.Logger

	mu      sync.Mutex // guards the fields below
	roots   *x509.CertPool
	own     *tls.Certificate
	checked time.Time  // when the files were last checked
	seen    [3]fileSum // their modification times and sizes then
}

// fileSum shows whether a file has changed.
type fileSum struct {
	modified time.Time
	size     int64
}

// newKeyring returns the keyring for s, or nil for plaintext.
func newKeyring(s Security, logger *slog.Logger) (*keyring, error) {
	files := s.CA != "" || s.Certificate != "" || s.Key != ""
	ways := 0
	for _, set := range []bool{files, s.Secret != "", s.Insecure} {
		if set {
			ways++
		}
	}
	if ways != 1 {
		return nil, api.Errorf(api.KindInvalid,
			"security of the cluster's port: set one of certificate files, a secret, or plaintext; %d are set", ways)
	}
	k := &keyring{logger: logger}
	switch {
	case s.Insecure:
		return nil, nil
	case files:
		if s.CA == "" || s.Certificate == "" || s.Key == "" {
			return nil, api.Errorf(api.KindInvalid,
				"security of the cluster's port: the files of CA, certificate and key are all needed")
		}
		k.files = s
		k.checked = time.Now()
		var err error
		if k.seen, err = k.look(); err != nil {
			return nil, err
		}
		return k, k.load()
	default:
		return k, k.mint(s.Secret)
	}
}

// always is a period without a practical end, for certificates that are derived from a secret.
// Anybody who has a node's key also has the secret, so an expiry date would protect nothing, and a
// wrong clock would separate nodes.
var always = validity{from: time.Date(1970, 1, 1, 0, 0, 0, 0, time.UTC),
	to: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)}

// derived keeps the authority that was last derived from a secret. Deriving takes long by design,
// and a process that opens its node again uses the same secret.
var derived struct {
	mu        sync.Mutex // guards the fields below, and is held while an authority is derived
	secret    string
	authority *authority
}

// authorityOf returns the authority of the cluster that has the given secret.
func authorityOf(secret string) (*authority, error) {
	if len(secret) < MinSecretBytes {
		return nil, api.Errorf(api.KindInvalid, "the cluster's secret has %d bytes, at least %d are needed",
			len(secret), MinSecretBytes)
	}
	derived.mu.Lock()
	defer derived.mu.Unlock()
	if derived.authority == nil || derived.secret != secret {
		a, err := deriveAuthority(secret)
		if err != nil {
			return nil, err
		}
		derived.secret, derived.authority = secret, a
	}
	return derived.authority, nil
}

func deriveAuthority(secret string) (*authority, error) {
	seed, err := pbkdf2.Key(sha256.New, secret, []byte(secretSalt), secretIterations, ed25519.SeedSize)
	if err != nil {
		return nil, fmt.Errorf("derive the cluster's authority: %w", err)
	}
	return newAuthority(ed25519.NewKeyFromSeed(seed), "vectord cluster", always)
}

// mint creates a certificate for this node from the secret.
func (k *keyring) mint(secret string) error {
	authority, err := authorityOf(secret)
	if err != nil {
		return err
	}
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return fmt.Errorf("make a key: %w", err)
	}
	der, err := authority.sign(key.Public(), "vectord node", always)
	if err != nil {
		return err
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return fmt.Errorf("read the node's own certificate: %w", err)
	}
	k.roots = x509.NewCertPool()
	k.roots.AddCert(authority.certificate)
	k.own = &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
	return nil
}

// look returns the modification times and sizes of the files.
func (k *keyring) look() (sums [3]fileSum, err error) {
	for i, name := range []string{k.files.CA, k.files.Certificate, k.files.Key} {
		info, err := os.Stat(name)
		if err != nil {
			return sums, fmt.Errorf("file of the cluster's port: %w", err)
		}
		sums[i] = fileSum{info.ModTime(), info.Size()}
	}
	return sums, nil
}

// load reads the files. If they are invalid, it changes nothing.
func (k *keyring) load() error {
	pem, err := os.ReadFile(k.files.CA)
	if err != nil {
		return fmt.Errorf("authority of the cluster: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		return api.Errorf(api.KindInvalid, "authority of the cluster: %s has no certificate", k.files.CA)
	}
	own, err := tls.LoadX509KeyPair(k.files.Certificate, k.files.Key)
	if err != nil {
		return api.Errorf(api.KindInvalid, "certificate of the node: %v", err)
	}
	chain := make([]*x509.Certificate, len(own.Certificate))
	for i, der := range own.Certificate {
		if chain[i], err = x509.ParseCertificate(der); err != nil {
			return api.Errorf(api.KindInvalid, "certificate of the node: %v", err)
		}
	}
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		if err := verify(roots, chain, usage); err != nil {
			return api.Errorf(api.KindInvalid, "certificate of the node: other nodes would refuse %s: %v",
				k.files.Certificate, err)
		}
	}
	k.roots, k.own = roots, &own
	return nil
}

// current returns the certificates for a new connection. It first checks the files, unless it did
// so a short time ago.
func (k *keyring) current() (*x509.CertPool, *tls.Certificate) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.files != (Security{}) && time.Since(k.checked) >= reloadPeriod {
		k.checked = time.Now()
		sums, err := k.look()
		switch {
		case err != nil:
			k.logger.Warn("the cluster's certificates cannot be read; the previous ones stay in use", "error", err)
		case sums != k.seen:
			k.seen = sums
			if err := k.load(); err != nil {
				k.logger.Warn("the cluster's certificates have changed and cannot be used; the previous ones stay in use",
					"error", err)
			} else {
				k.logger.Info("the cluster's certificates have changed and are in use")
			}
		}
	}
	return k.roots, k.own
}

func (k *keyring) server(raw net.Conn) *tls.Conn {
	c := k.config(x509.ExtKeyUsageClientAuth)
	c.ClientAuth = tls.RequireAnyClientCert // VerifyConnection checks it
	return tls.Server(raw, c)
}

func (k *keyring) client(raw net.Conn) *tls.Conn {
	c := k.config(x509.ExtKeyUsageServerAuth)
	c.InsecureSkipVerify = true // only for the host's name: VerifyConnection checks the rest
	return tls.Client(raw, c)
}

// config returns the settings that both sides of a connection share. The other side must have a
// certificate for the given usage.
func (k *keyring) config(usage x509.ExtKeyUsage) *tls.Config {
	roots, own := k.current()
	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{*own},
		// Each connection must show its certificate: a session ticket would let in a node whose
		// certificate has expired.
		SessionTicketsDisabled: true,
		// Use full records from the start. Small first records only help to display web pages
		// early.
		DynamicRecordSizingDisabled: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			if err := verify(roots, s.PeerCertificates, usage); err != nil {
				return fmt.Errorf(
					"the other side has no certificate of this cluster; does it use another secret or authority?: %w", err)
			}
			return nil
		},
	}
}

// verify checks that a chain of certificates begins with a certificate for the given usage, and
// ends at one of the roots.
func verify(roots *x509.CertPool, chain []*x509.Certificate, usage x509.ExtKeyUsage) error {
	if len(chain) == 0 {
		return errors.New("there is no certificate")
	}
	between := x509.NewCertPool()
	for _, c := range chain[1:] {
		between.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: between,
		KeyUsages: []x509.ExtKeyUsage{usage}})
	return err
}
