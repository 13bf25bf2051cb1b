package daemon

import (
	"bytes"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/internal/testutil"
)

func TestCertificateFollowsItsFiles(t *testing.T) {
	dir := t.TempDir()
	certFile, keyFile := testutil.WriteCertificate(t, dir, "one")
	synctest.Test(t, func(t *testing.T) {
		var logged bytes.Buffer
		c, err := LoadCertificate(certFile, keyFile, slog.New(slog.NewTextHandler(&logged, nil)))
		if err != nil {
			t.Fatal(err)
		}
		f := func(when, want string) {
			t.Helper()
			got, err := c.get(nil)
			if err != nil || got.Leaf.Subject.CommonName != want {
				t.Errorf("%s: %v, %v, want %s", when, got.Leaf.Subject, err, want)
			}
		}
		stamp := 0
		touch := func() { // sets new times explicitly, because file systems store them with low resolution
			stamp++
			for _, path := range []string{certFile, keyFile} {
				if err := os.Chtimes(path, time.Time{}, time.Unix(int64(stamp), 0)); err != nil {
					t.Fatal(err)
				}
			}
		}
		f("at first", "one")
		testutil.WriteCertificate(t, dir, "two")
		touch()
		f("within a second of the last look", "one")
		time.Sleep(certificateCheckEvery)
		f("after that", "two")
		time.Sleep(certificateCheckEvery)
		f("when nothing has changed", "two")
		if n := strings.Count(logged.String(), "\n"); n != 1 {
			t.Errorf("one change was logged %d times:\n%s", n, logged.String())
		}
		if err := os.WriteFile(certFile, []byte("half a certif"), 0o600); err != nil {
			t.Fatal(err)
		}
		touch()
		time.Sleep(certificateCheckEvery)
		f("with a torn file", "two")
		os.Remove(keyFile)
		time.Sleep(certificateCheckEvery)
		f("with a missing file", "two")
		testutil.WriteCertificate(t, dir, "three")
		touch()
		time.Sleep(certificateCheckEvery)
		f("when all is well again", "three")
	})
}
