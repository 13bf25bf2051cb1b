package cluster

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"math"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/logentry"
)

// A call to a shard on another node consists of the shard's number (4 bytes), the method's number
// (1 byte), the freshness (1 byte) and the arguments as JSON. The response is JSON. Vectors are
// sent as little-endian float32s in base64. Decimal numbers would take three times as much space
// and time.

// access says whether a method changes something, and whether it may run twice.
type access byte

const (
	readOnly   access = iota
	mutating          // changes something, and must not run twice
	idempotent        // changes something, and may run twice
)

// method is a method of engine.ShardClient that takes a Q and returns an A.
type method[Q, A any] struct {
	number byte // sent to other nodes, so it must not change
	access access
	do     func(context.Context, engine.ShardClient, Q) (A, error)
}

// handlers maps the number of each method to the function that answers calls from other nodes.
var handlers = map[byte]func(ctx context.Context, s engine.ShardClient, body []byte) ([]byte, error){}

// declare defines a method that other nodes can call.
func declare[Q, A any](number byte, e access, do func(context.Context, engine.ShardClient, Q) (A, error)) method[Q, A] {
	handlers[number] = func(ctx context.Context, s engine.ShardClient, body []byte) ([]byte, error) {
		var q Q
		if err := decode(body, &q); err != nil {
			return nil, api.Errorf(api.KindInvalid, "malformed call of a shard: %v", err)
		}
		a, err := do(ctx, s, q)
		if err != nil {
			return nil, err
		}
		return encode(nil, a)
	}
	return method[Q, A]{number, e, do}
}

type (
	fieldCall struct {
		Collection string
		Field      string
		Wait       bool
	}
	retrieveCall struct {
		Collection string
		IDs        []api.PointID
		Select     api.Selection
	}
	frequenciesCall struct {
		Collection string
		engine.FrequenciesRequest
	}
	frequenciesResponse struct {
		Vectors int
		Each    []int
		Tokens  int
	}
	// askCall holds the arguments of a method that needs a collection and one value of type T.
	askCall[T any] struct {
		Collection string
		Ask        T
	}
	migrationCall struct {
		Batch      logentry.MigrationBatch `json:"Parcel"`
		Operations []api.Operation         // the JSON of a batch does not have them
	}
	searchResponse struct {
		Hits    []api.Hit
		Explain *api.Explanation
	}
)

// Numbers of calls that the Manager answers itself, without the DB of a shard.
const (
	membersNumber   = 0
	copyStateNumber = 240 // the state of a node's copy
	recoverNumber   = 241 // makes a node's copy the survivor
	guardedNumber   = 249 // another call, with the condition of a deferred check
	usageNumber     = 250 // the waiting tasks and the states of the tenants in a team
	ofTenantNumber  = 251 // another call, with the tenant for which it is made
	tracedNumber    = 252 // another call, with the trace that it belongs to
	copiesNumber    = 254 // how far the shard is copied to those that will replace it
	requestNumber   = 255 // an HTTP request about a team's tasks
)

var (
	follow = declare(1, idempotent, func(ctx context.Context, s engine.ShardClient, definition []byte) (struct{}, error) {
		return struct{}{}, s.Follow(ctx, definition)
	})
	awaitField = declare(2, idempotent, func(ctx context.Context, s engine.ShardClient, c fieldCall) (bool, error) {
		return s.AwaitField(ctx, c.Collection, c.Field, c.Wait)
	})
	collectionInfo = declare(3, readOnly, func(_ context.Context, s engine.ShardClient, collection string) (api.CollectionInfo, error) {
		return s.CollectionInfo(collection)
	})
	retrieve = declare(5, readOnly, func(ctx context.Context, s engine.ShardClient, c retrieveCall) ([]api.Record, error) {
		return s.Retrieve(ctx, c.Collection, c.IDs, c.Select)
	})
	scroll = declare(6, readOnly, func(ctx context.Context, s engine.ShardClient, c askCall[api.ScrollRequest]) (api.ScrollPage, error) {
		return s.Scroll(ctx, c.Collection, c.Ask)
	})
	count = declare(7, readOnly, func(ctx context.Context, s engine.ShardClient, c askCall[*api.Filter]) (int, error) {
		return s.Count(ctx, c.Collection, c.Ask)
	})
	search = declare(8, readOnly, func(ctx context.Context, s engine.ShardClient, c askCall[api.Query]) (searchResponse, error) {
		hits, err := s.Search(ctx, c.Collection, c.Ask)
		return searchResponse{hits, c.Ask.Explain}, err
	})
	searchBatch = declare(9, readOnly, func(ctx context.Context, s engine.ShardClient, c askCall[[]api.Query]) ([]searchResponse, error) {
		found, err := s.SearchBatch(ctx, c.Collection, c.Ask)
		responses := make([]searchResponse, len(found))
		for i := range found {
			responses[i] = searchResponse{found[i], c.Ask[i].Explain}
		}
		return responses, err
	})
	facet = declare(11, readOnly, func(ctx context.Context, s engine.ShardClient, c askCall[api.Facet]) ([]api.FacetHit, error) {
		return s.Facet(ctx, c.Collection, c.Ask)
	})
	searchMemories = declare(12, readOnly, func(ctx context.Context, s engine.ShardClient, c askCall[api.MemoryQuery]) ([]backend.MemoryHit, error) {
		return s.SearchMemories(ctx, c.Collection, c.Ask)
	})
	frequencies = declare(15, readOnly, func(ctx context.Context, s engine.ShardClient, c frequenciesCall) (frequenciesResponse, error) {
		f, err := s.Frequencies(ctx, c.Collection, c.FrequenciesRequest)
		return frequenciesResponse{f.Documents, f.Having, f.Tokens}, err
	})
	receive = declare(16, idempotent, func(ctx context.Context, s engine.ShardClient, d logentry.Delivery) (logentry.Delivered, error) {
		return s.Receive(ctx, d)
	})
	take = declare(17, idempotent, func(ctx context.Context, s engine.ShardClient, c migrationCall) (logentry.Copied, error) {
		c.Batch.Operations = c.Operations
		return s.Take(ctx, c.Batch)
	})
	receipts = declare(18, readOnly, func(ctx context.Context, s engine.ShardClient, c askCall[[][16]byte]) ([]logentry.IdempotencyRecord, error) {
		return s.IdempotencyRecords(ctx, c.Collection, c.Ask)
	})
	awaitWrites = declare(19, idempotent, func(ctx context.Context, s engine.ShardClient, c askCall[uint64]) (struct{}, error) {
		return struct{}{}, s.AwaitWrites(ctx, c.Collection, c.Ask)
	})
	evidence = declare(20, readOnly, func(ctx context.Context, s engine.ShardClient, c askCall[engine.EvidenceRequest]) (engine.Findings, error) {
		return s.Evidence(ctx, c.Collection, c.Ask)
	})
	duplicates = declare(21, readOnly, func(ctx context.Context, s engine.ShardClient, c askCall[engine.DuplicatesRequest]) ([][]engine.Duplicate, error) {
		return s.Duplicates(ctx, c.Collection, c.Ask)
	})
	usage = declare(25, readOnly, func(ctx context.Context, s engine.ShardClient, c askCall[*api.Filter]) (api.TenantUsage, error) {
		return s.Usage(ctx, c.Collection, c.Ask)
	})
	modelSwitches = declare(24, readOnly, func(ctx context.Context, s engine.ShardClient, collection string) (engine.ModelSwitches, error) {
		return s.ModelSwitches(ctx, collection)
	})
	write = declare(26, mutating, func(ctx context.Context, s engine.ShardClient, c askCall[engine.Part]) (engine.Written, error) {
		return s.Write(ctx, c.Collection, c.Ask)
	})
)

var codec = json.JoinOptions(
	json.OmitZeroStructFields(true), json.FormatNilSliceAsNull(true), json.FormatNilMapAsNull(true),
	json.WithMarshalers(json.MarshalToFunc(marshalFloats)), json.WithUnmarshalers(json.UnmarshalFromFunc(unmarshalFloats)))

func marshalFloats(to *jsontext.Encoder, values []float32) error {
	if values == nil {
		return to.WriteToken(jsontext.Null)
	}
	b := make([]byte, 0, 4*len(values))
	for _, x := range values {
		b = binary.LittleEndian.AppendUint32(b, math.Float32bits(x))
	}
	text := make([]byte, 0, base64.StdEncoding.EncodedLen(len(b))+2)
	text = append(base64.StdEncoding.AppendEncode(append(text, '"'), b), '"')
	return to.WriteValue(text)
}

func unmarshalFloats(from *jsontext.Decoder, values *[]float32) error {
	text, err := from.ReadValue()
	if err != nil {
		return err
	}
	if text.Kind() == 'n' {
		*values = nil
		return nil
	}
	if text.Kind() != '"' {
		return fmt.Errorf("components of a vector: expected a string, got %s", text.Kind())
	}
	b, err := base64.StdEncoding.AppendDecode(make([]byte, 0, len(text)), text[1:len(text)-1])
	if err == nil && len(b)%4 != 0 {
		err = fmt.Errorf("%d bytes are not a list of float32s", len(b))
	}
	if err != nil {
		return fmt.Errorf("components of a vector: %w", err)
	}
	*values = make([]float32, len(b)/4)
	for i := range *values {
		(*values)[i] = math.Float32frombits(binary.LittleEndian.Uint32(b[4*i:]))
	}
	return nil
}

// encode appends value to dst as JSON.
func encode(dst []byte, value any) ([]byte, error) {
	b, err := json.Marshal(value, codec)
	return append(dst, b...), err
}

func decode(b []byte, into any) error { return json.Unmarshal(b, into, codec) }

// freshness says how current a response must be, and so which node may give the response. The
// constants below are sent to other nodes, so they must not change.
type freshness byte

const (
	leading   freshness = iota // from a node that believes it leads, although another node may lead by now
	confirmed                  // from the leader, after a majority has confirmed that it leads
	stale                      // from any node that keeps the shard, even if that node is behind
	detour                     // from any node that keeps the shard, after that node has made sure that it is current
)

// call is the header of a call, which precedes the arguments.
type call struct {
	shard  uint32
	method byte
	freshness
}

const callHeadBytes = 6

func (c call) append(dst []byte) []byte {
	return append(binary.BigEndian.AppendUint32(dst, c.shard), c.method, byte(c.freshness))
}

func splitCall(b []byte) (call, []byte, error) {
	if len(b) < callHeadBytes {
		return call{}, nil, api.Errorf(api.KindInvalid, "call of a shard of %d bytes", len(b))
	}
	return call{binary.BigEndian.Uint32(b), b[4], freshness(b[5])}, b[callHeadBytes:], nil
}
