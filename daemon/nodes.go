package daemon

import (
	"bytes"
	"errors"
	"io"
	"net"
	"time"

	"github.com/vectord/vectord/internal/wire"
	"github.com/vectord/vectord/server"
	tcpserver "github.com/vectord/vectord/server/tcp"
)

// firstBytesTimeout is how long another node may take to begin its request.
const firstBytesTimeout = 10 * time.Second

// forNodes answers the requests that other nodes of the cluster forward.
type forNodes struct {
	*server.Server
	tcp *tcpserver.Server
}

// ServeConn passes a connection to the server whose protocol its first bytes belong to.
func (f forNodes) ServeConn(conn net.Conn) error {
	first := make([]byte, len(wire.Magic))
	_ = conn.SetReadDeadline(time.Now().Add(firstBytesTimeout)) // if this fails, so does the read
	if _, err := io.ReadFull(conn, first); err != nil {
		return errors.Join(err, conn.Close())
	}
	_ = conn.SetReadDeadline(time.Time{}) // if this fails, so does the next read

	whole := rewound{conn, io.MultiReader(bytes.NewReader(first), conn)}
	if string(first) != wire.Magic {
		return f.Server.ServeConn(whole)
	}
	f.tcp.ServeRelayed(whole)
	return nil
}

// rewound is a connection whose first bytes can be read again.
type rewound struct {
	net.Conn
	all io.Reader
}

func (r rewound) Read(p []byte) (int, error) { return r.all.Read(p) }
