package server

import (
	"net"
	"runtime"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/internal/wire"
)

// TestAbandonedRequestIsRefused reads the header of requests that have waited in the kernel.
func TestAbandonedRequestIsRefused(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	testutil.Must(t, err)
	defer ln.Close()
	client, err := net.Dial("tcp", ln.Addr().String())
	testutil.Must(t, err)
	conn, err := ln.Accept()
	testutil.Must(t, err)
	defer conn.Close()

	f := func(millis string, want error) {
		t.Helper()
		r := &request{http: &fasthttp.RequestCtx{}, route: &route{needs: permissionWrite}}
		r.start = time.Now()
		r.http.Init2(conn, nil, false)
		r.http.Request.Header.Set(wire.AbandonHeader, millis)

		if err := r.readAttempt(); (err == nil) != (want == nil) || api.KindOf(err) != api.KindOf(want) {
			t.Errorf("%q: got %v, want %v", millis, err, want)
		}
	}
	invalid, late := api.Errorf(api.KindInvalid, "a bad value"), api.Errorf(api.KindTimeout, "a timeout")

	f("4000", nil)
	f("0", late)
	f("-1", invalid)
	f("soon", invalid)
	f("99999999999", invalid)

	if runtime.GOOS == "linux" {
		testutil.Must(t, client.Close())
		testutil.Eventually(t, "the end of the connection", func() bool { return conns.Left(conn) })
		f("4000", late)
	}
}
