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

// folder is a promiser with folderFiles files in /d.
type folder struct {
	promiser
	ahead     int    // statuses that were asked for so
	fromStart bool   // a listing would have asked the under store
	meanwhile func() // between reading those statuses and the answer
	stingy    bool   // what is asked ahead is not answered
	closed    bool   // it may not be listed
}

const folderFiles = 2000

func inFolder(i int) dfs.Path { return dfs.Path(fmt.Sprintf("/d/%04d", i)) }

func (f *folder) script(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
	if list := b.Operations[0].GetListStatus(); list != nil {
		return f.list(list)
	}
	if !b.Operations[0].GetGetStatus().Statahead {
		return f.promiser.script(ctx, b)
	}
	out := &pb.ResultBatch{}
	for _, op := range b.Operations {
		if f.ahead++; f.stingy {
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

func (f *folder) list(list *pb.ListStatus) (*pb.ResultBatch, error) {
	if f.fromStart = f.fromStart || list.StartAfter == ""; f.closed {
		return clienttest.Respond(nil, dfs.Errorf(dfs.PermissionDenied, "list", list.Path, "scripted"))
	}
	r := &pb.Result{}
	for i := 0; i < folderFiles && r.NextToken == ""; i++ {
		if name := inFolder(i).Name(); name > list.StartAfter {
			if r.Entries = append(r.Entries, &pb.FileStatus{Path: name}); len(r.Entries) == int(list.Limit) {
				r.NextToken = name
			}
		}
	}
	return clienttest.Respond(r, nil)
}

// visit asks for the files in an order, with a pause after each, and wants the length that they
// have then.
func (f *folder) visit(t *testing.T, order []int, pause time.Duration) {
	inVirtualTime(t, session.Config{MetadataCache: true}, clienttest.Scripts{clienttest.SessionsThen(f.script)}, func(
		h host.Host, c *testClient, m []*clienttest.FakeMaster,
	) {
		ctx := context.Background()
		f.h, m[0].Callbacks = h, f
		c.cache.EnsureStream()
		_ = h.Sleep(ctx, time.Second)
		for _, i := range order {
			want := f.length
			if s, err := c.Stat(ctx, inFolder(i)); err != nil || s.Path != inFolder(i) || s.Length != want {
				t.Errorf("%s: %+v, %v, want length %d", inFolder(i), s, err, want)
				break
			}
			_ = h.Sleep(ctx, pause)
		}
		if n := len(c.cache.requests); n > 0 || f.fromStart {
			t.Errorf("%d questions are left open; listed from the start: %v", n, f.fromStart)
		}
	})
}

func ascending(n int) (order []int) {
	for i := range n {
		order = append(order, i)
	}
	return order
}

// TestStatahead: who wants all files of a directory asks for few by themselves, in whichever order.
// For others little or nothing is asked in vain.
func TestStatahead(t *testing.T) {
	shuffled := rand.New(rand.NewPCG(1, 2)).Perm(folderFiles)
	for _, c := range []struct {
		what          string
		order         []int
		pause, leased time.Duration
		closed        bool
		single, ahead int // at most
	}{
		{"in order", ascending(folderFiles), time.Millisecond, time.Hour, false, folderFiles / 12, folderFiles},
		{"shuffled", shuffled, time.Millisecond, time.Hour, false, folderFiles / 12, folderFiles},
		{"a few", shuffled[:15], time.Millisecond, time.Hour, false, 15, 0},
		{"some", shuffled[:40], time.Millisecond, time.Hour, false, 40, 40 * stataheadCredit},
		{"seldom", shuffled[:40], 2 * time.Second, time.Hour, false, 40, 0},
		{"without promises", shuffled[:40], time.Millisecond, 0, false, 40, 0},
		{"without the right to list", shuffled[:40], time.Millisecond, time.Hour, true, 40, 0},
	} {
		f := &folder{promiser: promiser{leaseTime: c.leased}, closed: c.closed}
		if f.visit(t, c.order, c.pause); f.asked > c.single || f.ahead > c.ahead {
			t.Errorf("%s: %d single questions and %d ahead, want %d and %d at most",
				c.what, f.asked, f.ahead, c.single, c.ahead)
		}
	}
}

// TestStataheadInVain: where the leader promises only what is wanted, little else is asked for.
func TestStataheadInVain(t *testing.T) {
	f := &folder{promiser: promiser{leaseTime: time.Hour}, stingy: true}
	if f.visit(t, ascending(200), time.Millisecond); f.ahead != stataheadBatch {
		t.Errorf("%d were asked for ahead, want one call", f.ahead)
	}
}

// TestStataheadOvertaken: what has changed while the answers were on their way is not kept.
func TestStataheadOvertaken(t *testing.T) {
	f := &folder{promiser: promiser{leaseTime: time.Hour}}
	f.meanwhile = func() {
		f.length++
		f.watch.out.TrySend(&pb.CallbackResponse{Number: uint64(f.length), Trees: []string{"/d"}})
		_ = f.h.Sleep(context.Background(), time.Millisecond)
	}
	if f.visit(t, ascending(40), 10*time.Millisecond); f.ahead == 0 {
		t.Error("nothing was asked ahead")
	}
}
