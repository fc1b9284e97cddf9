package client

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// maxMasters bounds the masters known to a client: those configured, and those that NotLeader answers have named.
const maxMasters = 16

// masters knows the addresses of the masters, and which of them probably leads. All callers share that guess, so that
// after a failover one caller's discovery serves all.
//
// INV-1: addresses is never empty and never shrinks, and current is in it: there is always somebody to ask.
//
// mu is not held while a master is asked, and making a connection does not wait.
type masters struct {
	h     host.Host
	conns *rpc.Pool
	cfg   rpc.CoalescerConfig

	mu        sync.Mutex
	addresses []string
	current   int // in addresses: the probable leader
	known     map[string]*master
	closed    bool
	asked     int // counts the questions of replaced, so that each goes to another master

	followerTurn   int // which of those behind current gets reads; 0: not chosen yet
	followerFailed time.Time
}

// master is one master as this client reaches it. It stays for the client's life, whether it leads or not: a stream that
// broke is opened again by its next use.
type master struct {
	address string
	stream  *rpc.Coalescer
	watches pb.CallbacksClient

	mu    sync.Mutex
	trunk *trunk // the last one; nil: there was none
}

// newMasters begins with the first configured master as the guess.
func newMasters(h host.Host, conns *rpc.Pool, cfg Config) *masters {
	return &masters{
		h: h, conns: conns, cfg: cfg.Coalescer, addresses: slices.Clone(cfg.Masters), known: make(map[string]*master),
	}
}

// leader returns the probable leader, with its stream, which is made at first use. Canceled: the client is closed.
// A master whose stream is known is given without a look at closed: close empties known before anybody can ask again.
// It is a guess: whoever does not lead says so, and failed moves on.
func (m *masters) leader() (*master, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.reach(m.addresses[m.current])
}

// reach is the master at address. The caller holds mu.
func (m *masters) reach(address string) (*master, error) {
	if known := m.known[address]; known != nil {
		return known, nil
	}
	if m.closed {
		return nil, dfs.Errorf(dfs.Canceled, "call master", address, "the client is closed")
	}
	conn, err := m.conns.Get(address)
	if err != nil {
		return nil, err
	}
	made := &master{address: address, stream: rpc.NewCoalescer(m.h, pb.NewMetadataClient(conn), m.habits(address)), watches: pb.NewCallbacksClient(conn)}
	m.known[address] = made
	return made, nil
}

// habits are those of the stream to the master at address.
func (m *masters) habits(address string) rpc.CoalescerConfig {
	cfg := m.cfg
	cfg.Replaced = func(ctx context.Context) bool { return m.replaced(ctx, address) }
	return cfg
}

// failed takes note that the master at address did not serve a call: the guess moves to hint if it is given, otherwise
// to the next master, unless another caller has moved it already.
//
// Only who asked the present guess moves it. A thousand callers that fail at one dead master move it by one step, and not
// past the leader that the first of them has found. A hint at the bound of maxMasters is passed over.
func (m *masters) failed(address, hint string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.addresses[m.current] != address {
		return
	}
	if hint == "" || hint == address {
		m.current = (m.current + 1) % len(m.addresses)
		return
	}
	at := slices.Index(m.addresses, hint)
	if at < 0 && len(m.addresses) < maxMasters {
		m.addresses = append(m.addresses, hint)
		at = len(m.addresses) - 1
	}
	if at >= 0 {
		m.current = at
	} else {
		m.current = (m.current + 1) % len(m.addresses)
	}
}

// replacedTimeout bounds the question to another master, which may be gone as well.
const replacedTimeout = 200 * time.Millisecond

// replaced asks another master whether the one at address, which is silent, still leads, and moves the guess if it does not. A machine
// that died says nothing: without this its clients would wait until probes give it up, long after the others have a new leader.
func (m *masters) replaced(ctx context.Context, address string) bool {
	other, err := m.another(address)
	if err != nil || other.address == address { // it is the only one: asking it would only be more work for it
		return false
	}
	leader := other.address
	if err := other.stream.Probe(ctx, replacedTimeout); err != nil {
		leader = leaderHint(err)
	}
	if leader == "" || leader == address {
		return false
	}
	m.failed(address, leader)
	return true
}

// another is one of the other masters, each in its turn, or the same where there is none.
func (m *masters) another(address string) (*master, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	next := slices.Index(m.addresses, address) + 1
	if others := len(m.addresses) - 1; others > 0 {
		next += m.asked % others
	}
	m.asked++
	return m.reach(m.addresses[next%len(m.addresses)])
}

// close ends the streams. What is in flight fails with Canceled. A leader asked for later is refused.
func (m *masters) close() {
	m.mu.Lock()
	m.closed = true
	known := m.known
	m.known = make(map[string]*master)
	m.mu.Unlock()
	for _, address := range slices.Sorted(maps.Keys(known)) {
		known[address].stream.Close()
	}
}

// route is how an operation travels.
type route int

const (
	shared route = iota // in a batch with other callers': for operations that are answered at once
	alone               // in a call of its own: for slow ones, and those with large answers
	routes
)

// do executes the operation at this master, once. The error is the operation's own, or that of the way there. timeoutNs is
// what the server is told of the caller's time when the operation goes alone; a batch has its own.
//
// A batch's error is that of its one operation as well. A result that is missing is Unknown, which is not retried.
func (m *master) do(ctx context.Context, caller *rpc.Caller, operation *pb.Operation, way route, timeoutNs int64) (*pb.Result, error) {
	if way == shared {
		return m.stream.Do(ctx, caller, operation)
	}
	batch := &pb.OperationBatch{
		Session: caller.Session, Identity: caller.Identity, TimeoutNs: timeoutNs, Operations: []*pb.Operation{operation},
		Consistency: caller.Consistency, AnyMaster: caller.AnyMaster,
	}
	if caller.AckedBelow != nil {
		batch.AckedBelow = caller.AckedBelow()
	}
	answer, err := m.stream.Call(ctx, batch)
	if err != nil {
		return nil, err
	}
	if err := rpc.ErrorFromProto(answer.Error); err != nil {
		return nil, err
	}
	if len(answer.Results) != 1 {
		return nil, dfs.Errorf(dfs.Unknown, "call master", m.address, "%d results for one operation: see its log", len(answer.Results))
	}
	return answer.Results[0], rpc.ErrorFromProto(answer.Results[0].Error)
}
