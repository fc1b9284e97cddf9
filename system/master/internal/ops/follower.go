package ops

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/bulk"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Follower serves GetStatus and ListStatus linearizably on a master that is not the leader
// (Ongaro's dissertation, section 6.4). Concurrent reads share one ReadIndex call.
//
// A read waits until the follower has applied an index that the leader returned after the read
// arrived. The reply also waits until the leader has returned an index at least as high as the
// state that the read saw. Otherwise the follower could reveal a change that a caching client has
// not yet invalidated, and a later read from that client's cache would go back in time.
//
// Only the leader knows when a path was last synced with its under store, so the first call also
// asks about the paths of the reads. The follower serves those that are fresh.
type Follower struct {
	ctx    context.Context
	host   host.Host
	state  *namespace.StateMachine
	conns  *rpc.Pool
	pages  pageCache
	rounds leadership.Rounds
	leader atomic.Pointer[string] // the leader's address as of the last batch
	served atomic.Int64

	mu   sync.Mutex
	next *freshnessRound // the queries for the next ReadIndex call, or nil
}

// maxQueryBytes limits the paths in one ReadIndex call. Further reads go to the leader.
const maxQueryBytes = 1 << 20

// followerQuery asks whether a path is fresh. For current, see freshness.needsCurrent.
type followerQuery struct {
	metasync.Query
	current bool
}

// freshnessRound holds the queries of one ReadIndex call.
type freshnessRound struct {
	queries []followerQuery
	bytes   int
	// Only the call writes fresh, before it returns. It stays nil if the call fails.
	fresh map[followerQuery]bool
}

// NewFollower returns a Follower that works until ctx ends. The caller must close it.
func NewFollower(ctx context.Context, h host.Host, state *namespace.StateMachine) *Follower {
	return &Follower{ctx: ctx, host: h, state: state, conns: rpc.NewPool(h, 0)}
}

// Close closes the connections to the leader.
func (f *Follower) Close() error { return f.conns.Close() }

// Served returns the number of reads served so far.
func (f *Follower) Served() int64 { return f.served.Load() }

// Execute runs a batch, using the leader at the given address for the read index. Operations that
// need the leader fail with NotLeader. The whole batch fails with Unavailable if the leader cannot
// be reached, or if ctx ends before this master has caught up.
func (f *Follower) Execute(
	ctx context.Context, leader string, req namespace.Request, ops []*proto.Operation,
) *proto.ResultBatch {
	f.leader.Store(&leader)
	round := f.ask(ops)
	index, err := f.rounds.Join(ctx, f.host, f.fetchReadIndex)
	if err == nil {
		err = f.state.WaitApplied(ctx, index)
	}
	if err != nil {
		return unavailable(err)
	}

	results, seen := make([]*proto.Result, 0, len(ops)), index
	for some := range slices.Chunk(ops, readsInView.On(f.host)) {
		err := f.state.View(func(r inodestore.Reader) error {
			seen = f.state.AppliedIndex()
			v := &view{host: f.host, state: f.state, reader: r, req: &req, pages: &f.pages, fresh: round.fresh}
			for _, op := range some {
				results = append(results, f.read(v, op))
			}
			// A Raft snapshot from the leader may have brought a cluster version that this build
			// does not support.
			return namespace.CheckVersion(f.state.Version())
		})
		if err != nil {
			return unavailable(err)
		}
	}

	if seen > index {
		// The reads saw entries beyond the read index, whose cache invalidations may still be
		// pending. Get another read index. The leader returns it only after those invalidations are
		// complete.
		if _, err := f.rounds.Join(ctx, f.host, f.fetchReadIndex); err != nil {
			return unavailable(err)
		}
	}
	return &proto.ResultBatch{Results: results}
}

// ask adds the queries of ops to the next ReadIndex call. That call has finished when the caller's
// next Join returns, because calls run one after another.
func (f *Follower) ask(ops []*proto.Operation) *freshnessRound {
	var queries []followerQuery
	for _, op := range ops {
		if q, ok := f.queryOf(op); ok {
			queries = append(queries, q)
		}
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	if f.next == nil {
		f.next = new(freshnessRound)
	}

	for _, q := range queries {
		if f.next.bytes < maxQueryBytes {
			f.next.queries = append(f.next.queries, q)
			f.next.bytes += len(q.Path) + queryOverheadBytes
		}
	}
	return f.next
}

// queryOverheadBytes is the most that a query's encoding adds to its path.
const queryOverheadBytes = 24

// queryOf returns the query whose answer decides whether a follower can serve op.
func (f *Follower) queryOf(op *proto.Operation) (_ followerQuery, needed bool) {
	var path string
	var how freshness
	if get := op.GetGetStatus(); get != nil {
		path = get.Path
	} else if list := op.GetListStatus(); list != nil && isFirstPage(list) {
		path = list.Path
		how = listFreshness(list)
	}

	p, err := dfs.ParsePath(path)
	if err != nil || f.state.DatasetSnapshots().IsVirtual(p) {
		return followerQuery{}, false
	}

	mount, _ := f.state.Mounts().Resolve(p)
	if mount == nil {
		return followerQuery{}, false
	}

	if get := op.GetGetStatus(); get != nil {
		n, _, _, _ := f.state.Peek(p)
		how = statusFreshness(get, n, true)
	}

	q := followerQuery{how.query(p, mount), how.needsCurrent(mount)}
	return q, mount.IntervalFor(how.requested(mount)) > 0
}

// unavailable rejects a batch with Unavailable, so that the client tries the leader.
func unavailable(cause error) *proto.ResultBatch {
	err := dfs.Errorf(dfs.Unavailable, "read at a follower", "", "%v; send the request to the leader", cause)
	return &proto.ResultBatch{Error: rpc.ErrorToProto(err)}
}

// read serves op on the follower. It fails with NotLeader if op needs the leader, for example to
// sync a path with the under store.
func (f *Follower) read(v *view, op *proto.Operation) *proto.Result {
	if rpc.ForAnyMaster(op) && specOf(op) != nil {
		if err := specOf(op).authorize(v.req, op); err != nil {
			return errorResult(err)
		}
		if res := v.read(op); v.sync == nil {
			f.served.Add(1)
			return res
		}
	}
	return errorResult(dfs.Errorf(dfs.NotLeader, "read at a follower", "", "only the leader can serve this request"))
}

// fetchReadIndex calls ReadIndex on the leader.
func (f *Follower) fetchReadIndex() (uint64, error) {
	const op = "get the read index"
	f.mu.Lock()
	round := cmp.Or(f.next, new(freshnessRound))
	f.next = nil
	f.mu.Unlock()

	address := *f.leader.Load()
	if address == "" {
		return 0, dfs.Errorf(dfs.Unavailable, op, "", "no leader is known")
	}

	conn, err := f.conns.Get(address)
	if err != nil {
		return 0, err
	}

	ctx, cancel := f.host.WithTimeout(f.ctx, leadership.CheckTimeout)
	defer cancel()

	request := &proto.ReadIndexRequest{}
	for _, q := range round.queries {
		request.Queries = append(request.Queries, &proto.FreshnessQuery{
			Path: string(q.Path), Children: q.Children, SyncInterval: int64(q.Interval), Current: q.current,
		})
	}

	res, err := proto.NewFollowersClient(conn).ReadIndex(ctx, request)
	if err != nil {
		return 0, dfs.Wrap(rpc.FromStatus(err), op, address)
	}

	round.fresh = make(map[followerQuery]bool, len(res.Fresh))
	for i, fresh := range res.Fresh[:min(len(res.Fresh), len(round.queries))] {
		round.fresh[round.queries[i]] = fresh
	}
	return res.Index, nil
}

// AnswerQueries reports for each of a follower's queries whether its path is fresh, and refreshes
// those that are about to expire. The leader must call it before it determines the read index.
func (x *Executor) AnswerQueries(queries []*proto.FreshnessQuery) []bool {
	fresh := make([]bool, len(queries))
	for i, query := range queries {
		p, err := dfs.ParsePath(query.Path)
		if err != nil {
			continue
		}

		q := metasync.Query{Path: p, Children: query.Children, Interval: time.Duration(query.SyncInterval)}
		if query.Current {
			q = x.currentForFollower(q)
		}

		validity := x.Stores.Syncer.Validity(q)
		fresh[i] = !validity.Due()
		if fresh[i] && validity.Expiring() {
			x.Stores.RefreshAhead(q)
		}
		if fresh[i] && q.Children { // Otherwise the client asks the leader itself.
			x.Stores.ListAhead(q, false)
		}
	}
	return fresh
}

// currentForFollower is view.currentQuery for a follower's read, which thus serves only bulk work.
func (x *Executor) currentForFollower(q metasync.Query) metasync.Query {
	_ = x.State.View(func(r inodestore.Reader) error { // The function cannot fail.
		q = x.newView(r, nil).currentQuery(q, nil, bulk.Reads, freshness{children: q.Children})
		return nil
	})
	return q
}
