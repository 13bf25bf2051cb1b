package daemon

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// certificateCheckEvery is the shortest interval between checks whether the certificate's files
// have changed.
const certificateCheckEvery = time.Second

// Certificate is a TLS certificate that is reloaded when its files change, for example after a
// renewal. New connections then get the new certificate. If the files cannot be used, the old
// certificate stays in use. It is safe for concurrent use.
type Certificate struct {
	certFile, keyFile string
	logger            *slog.Logger

	mu      sync.Mutex // guards the fields below
	current *tls.Certificate
	stamp   fileStamp // of the files at the last attempt to read them
	checked time.Time
}

// fileStamp identifies a version of the two files.
type fileStamp struct {
	certTime, keyTime time.Time
	certSize, keySize int64
}

// LoadCertificate reads a certificate and its key from PEM files.
func LoadCertificate(certFile, keyFile string, logger *slog.Logger) (*Certificate, error) {
	c := &Certificate{certFile: certFile, keyFile: keyFile, logger: logger, checked: time.Now()}
	var err error
	if c.stamp, err = c.readStamp(); err != nil {
		return nil, fmt.Errorf("TLS certificate: %w", err)
	}
	if err := c.read(); err != nil {
		return nil, err
	}
	return c, nil
}

// config returns a TLS configuration for servers with this certificate, or nil if c is nil.
func (c *Certificate) config() *tls.Config {
	if c == nil {
		return nil
	}
	return &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"}, GetCertificate: c.get}
}

// register registers a metric with the certificate's expiry.
func (c *Certificate) register(r prometheus.Registerer) {
	r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "vectord_tls_certificate_expiry_timestamp_seconds",
		Help: "When the certificate for clients expires, as Unix time.",
	}, func() float64 {
		current, _ := c.get(nil)
		return float64(current.Leaf.NotAfter.Unix())
	}))
}

func (c *Certificate) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.checked) < certificateCheckEvery {
		return c.current, nil
	}
	c.checked = time.Now()
	stamp, err := c.readStamp()
	switch {
	case err == nil && stamp == c.stamp:
		return c.current, nil
	case err == nil:
		c.stamp = stamp // taken before reading: the next check notices a change in between
		err = c.read()
	}
	if err != nil {
		c.logger.Warn("keeping the old TLS certificate, because its files cannot be used", "error", err)
	} else {
		c.logger.Info("reloaded the TLS certificate", "file", c.certFile)
	}
	return c.current, nil
}

func (c *Certificate) read() error {
	pair, err := tls.LoadX509KeyPair(c.certFile, c.keyFile)
	if err != nil {
		return fmt.Errorf("TLS certificate %s with key %s: %w", c.certFile, c.keyFile, err)
	}
	c.current = &pair
	return nil
}

func (c *Certificate) readStamp() (s fileStamp, err error) {
	cert, err := os.Stat(c.certFile)
	if err != nil {
		return s, err
	}
	key, err := os.Stat(c.keyFile)
	if err != nil {
		return s, err
	}
	return fileStamp{cert.ModTime(), key.ModTime(), cert.Size(), key.Size()}, nil
}
