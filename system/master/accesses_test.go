package master

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/access"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// shiftedHost is a host whose clock can be moved forward.
type shiftedHost struct {
	host.Host
	by *atomic.Int64
}

func (h shiftedHost) Now() time.Time { return h.Host.Now().Add(time.Duration(h.by.Load())) }

// TestAccesses checks that reads reported by workers and clients appear as access times, but only
// in statuses that request them.
func TestAccesses(t *testing.T) { testenv.Virtual(t, testAccesses) }

func testAccesses(t *testing.T) {
	h := shiftedHost{host.NewReal(), new(atomic.Int64)}
	r := startRig(t, h)
	t.Cleanup(r.stop)

	r.must(opMount("/m", "mem://x", false))
	w := &fakeWorker{t: t, c: proto.NewBlocksClient(r.serve(t)), id: "w1"}
	var notes []*proto.FileAccess
	for _, name := range []string{"a", "b", "c"} {
		s := r.must(opCreate("/m/"+name, dfs.WriteMustCache)).Status
		r.must(opComplete(s, dfs.WriteMustCache, 0, "w1"))
		notes = append(notes, &proto.FileAccess{Inode: s.Id, MountId: s.MountId, UfsPath: s.UfsPath})
	}

	h.by.Store(int64(10 * access.Slack))
	w.register(nil)
	if got := w.heartbeat(&proto.HeartbeatRequest{Accessed: notes[:1]}).AccessesTaken; got != 1 {
		t.Errorf("%d accesses from a worker were accepted, want 1", got)
	}

	if got := r.must(&proto.Operation{
		Kind: &proto.Operation_NoteAccess{NoteAccess: &proto.NoteAccess{Files: notes[1:2]}},
	}).AccessesAccepted; got != 1 {
		t.Errorf("%d accesses from a client were accepted, want 1", got)
	}

	list := func(asked bool) []*proto.FileStatus {
		return r.must(&proto.Operation{
			Kind: &proto.Operation_ListStatus{ListStatus: &proto.ListStatus{Path: "/m", Access: asked}},
		}).Entries
	}

	unread := func(s *proto.FileStatus) time.Duration { return h.Now().Sub(time.Unix(0, s.AccessTime)) }
	r.until("the accesses are logged", func() bool {
		all := list(true)
		return unread(all[0]) < access.Slack && unread(all[1]) < access.Slack
	})
	if all := list(true); unread(all[2]) < 9*access.Slack {
		t.Errorf("an unread file: %v", all[2])
	}

	for _, asked := range []bool{false, true, false} {
		one := r.must(&proto.Operation{
			Kind: &proto.Operation_GetStatus{GetStatus: &proto.GetStatus{Path: "/m/a", Access: asked}},
		}).Status
		if all := list(asked); (one.AccessTime != 0) != asked || all[0].AccessTime != one.AccessTime {
			t.Errorf("requested %v: access time %d, but the listing has %v", asked, one.AccessTime, all[0])
		}
	}
}
