package cluster

import (
	"io"
	"net"
	"testing"

	"github.com/vectord/vectord/api"
)

func TestRemoteSnapshotNoticesMissingBytes(t *testing.T) {
	f := func(sent string, size int64, wantErr bool) {
		t.Helper()
		here, there := net.Pipe()
		go func() {
			_, _ = io.WriteString(there, sent) // the reader checks it
			_ = there.Close()
		}()
		content := &remoteSnapshot{conn: pieces{here}, left: size}
		defer func() { _ = content.Close() }()

		got, err := io.ReadAll(content)
		if string(got) != sent || wantErr != (err != nil) || wantErr && api.KindOf(err) != api.KindClosed {
			t.Errorf("%q of %d bytes: got %q and %v, want an error: %t", sent, size, got, err, wantErr)
		}
	}
	f("whole", 5, false)
	f("", 0, false)
	f("part", 5, true)
	f("", 5, true)
}
