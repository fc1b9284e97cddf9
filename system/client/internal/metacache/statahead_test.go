package metacache

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// fakeDir is a fakeLeader with dirFiles files in /d.
type fakeDir struct {
	fakeLeader
	ahead      int    // statuses requested by statahead
	fromStart  bool   // a listing started at "", which would sync with the under store
	meanwhile  func() // called before a statahead response is returned
	noStatuses bool   // return no statuses to statahead
	closed     bool   // deny listing
}

const dirFiles = 2000

func inDir(i int) dfs.Path { return dfs.Path(fmt.Sprintf("/d/%04d", i)) }

func (f *fakeDir) script(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
	if list := b.Operations[0].GetListStatus(); list != nil {
		return f.list(list)
	}
	if !b.Operations[0].GetGetStatus().Statahead {
		return f.fakeLeader.script(ctx, b)
	}

	out := &pb.ResultBatch{}
	for _, op := range b.Operations {
		f.ahead++
		if f.noStatuses {
			out.Results = append(out.Results, &pb.Result{})
			continue
		}
		out.Results = append(out.Results, &pb.Result{
			Status: &pb.FileStatus{Path: op.GetGetStatus().Path, Length: f.length}, LeaseNs: int64(f.leaseTime),
		})
	}

	if f.meanwhile != nil {
		f.meanwhile()
	}
	return out, nil
}

func (f *fakeDir) list(list *pb.ListStatus) (*pb.ResultBatch, error) {
	f.fromStart = f.fromStart || list.StartAfter == ""
	if f.closed {
		return clienttest.Respond(nil, dfs.Errorf(dfs.PermissionDenied, "list", list.Path, "scripted"))
	}

	r := &pb.Result{}
	for i := 0; i < dirFiles && r.NextToken == ""; i++ {
		if name := inDir(i).Name(); name > list.StartAfter {
			r.Entries = append(r.Entries, &pb.FileStatus{Path: name})
			if len(r.Entries) == int(list.Limit) {
				r.NextToken = name
			}
		}
	}
	return clienttest.Respond(r, nil)
}

// visit stats the files in the given order with pauses, and checks that each length is current.
func (f *fakeDir) visit(t *testing.T, order []int, pause time.Duration) {
	inVirtualTime(t, session.Config{MetadataCache: true}, clienttest.Scripts{clienttest.SessionsThen(f.script)}, func(
		h host.Host, c *testClient, m []*clienttest.FakeMaster,
	) {
		ctx := context.Background()
		f.h, m[0].Callbacks = h, f
		c.cache.EnsureStream()
		_ = h.Sleep(ctx, time.Second)

		for _, i := range order {
			want := f.length
			if s, err := c.Stat(ctx, inDir(i)); err != nil || s.Path != inDir(i) || s.Length != want {
				t.Errorf("%s: %+v, %v, want length %d", inDir(i), s, err, want)
				break
			}
			_ = h.Sleep(ctx, pause)
		}

		if n := len(c.cache.requests); n > 0 || f.fromStart {
			t.Errorf("%d requests are still open; listed from the start: %v", n, f.fromStart)
		}
	})
}

func ascending(n int) (order []int) {
	for i := range n {
		order = append(order, i)
	}
	return order
}

// TestStatahead checks that scanning a directory in any order needs few individual GetStatus
// requests, and that other workloads cause little prefetching.
func TestStatahead(t *testing.T) {
	shuffled := rand.New(rand.NewPCG(1, 2)).Perm(dirFiles)
	for _, c := range []struct {
		what          string
		order         []int
		pause, leased time.Duration
		closed        bool
		single, ahead int // upper bounds on individual requests and on prefetched statuses
	}{
		{"in order", ascending(dirFiles), time.Millisecond, time.Hour, false, dirFiles / 12, dirFiles},
		{"shuffled", shuffled, time.Millisecond, time.Hour, false, dirFiles / 12, dirFiles},
		{"a few", shuffled[:15], time.Millisecond, time.Hour, false, 15, 0},
		{"some", shuffled[:40], time.Millisecond, time.Hour, false, 40, 40 * stataheadCredit},
		{"seldom", shuffled[:40], 2 * time.Second, time.Hour, false, 40, 0},
		{"without leases", shuffled[:40], time.Millisecond, 0, false, 40, 0},
		{"without permission to list", shuffled[:40], time.Millisecond, time.Hour, true, 40, 0},
	} {
		f := &fakeDir{fakeLeader: fakeLeader{leaseTime: c.leased}, closed: c.closed}
		f.visit(t, c.order, c.pause)
		if f.asked > c.single || f.ahead > c.ahead {
			t.Errorf("%s: %d single requests and %d by statahead, want at most %d and %d",
				c.what, f.asked, f.ahead, c.single, c.ahead)
		}
	}
}

// TestStataheadWithoutLeases checks that statahead stops if the leader does not lease its results.
func TestStataheadWithoutLeases(t *testing.T) {
	f := &fakeDir{fakeLeader: fakeLeader{leaseTime: time.Hour}, noStatuses: true}
	f.visit(t, ascending(200), time.Millisecond)
	if f.ahead != stataheadBatch {
		t.Errorf("statahead requested %d statuses, want one batch", f.ahead)
	}
}

// TestStataheadInvalidated checks that results that are invalidated in flight are not cached.
func TestStataheadInvalidated(t *testing.T) {
	f := &fakeDir{fakeLeader: fakeLeader{leaseTime: time.Hour}}
	f.meanwhile = func() {
		f.length++
		f.stream.out.TrySend(&pb.CallbackResponse{Number: uint64(f.length), Trees: []string{"/d"}})
		_ = f.h.Sleep(context.Background(), time.Millisecond)
	}
	f.visit(t, ascending(40), 10*time.Millisecond)
	if f.ahead == 0 {
		t.Error("statahead never ran")
	}
}
