package client

import (
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/wire"
)

// transport carries the requests of a TCP client to one server. Usually that is a frameTransport.
// While the server has the TCP protocol switched off, it is an httpTransport. Batches, retries and
// reconnection belong to the client, so they are the same for both.
//
// The methods with a function done start a request and do not block. The server gets tasks, calls
// and points in the order of these calls. A transport calls done at most once, without holding a
// lock. If the transport ends first, it never calls done, and the client repeats the request with
// its next transport.
type transport interface {
	// submit and call return one result for each message. Its Err is nil or an *Error with a status.
	submit(queue string, tasks []wire.NewTask, done func([]api.Submitted, error))
	call(heartbeats bool, calls []wire.Call, done func([]api.CallOutcome, error))
	lease(r api.LeaseRequest, done func([]api.Task, error))
	upsert(m *wire.Upsert, done func(api.UpdateResult, error))
	search(m *wire.Search, done func([]api.Hit, error))
	ping(done func(struct{}, error))

	// run delivers responses until the transport ends. The client calls it once.
	run()
	// close ends the transport. Any goroutine may call it, also from a function done.
	close()
	// lifeSigns returns a number that grows whenever something arrives from the server.
	lifeSigns() uint64
	// pingTimeout returns how long the response to a ping may take.
	pingTimeout() time.Duration
}
