package metacache

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sort"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

func fileName(i int) string { return fmt.Sprintf("%07d.jpg", i) }

// list answers a ListStatus in a directory of p.files files.
func (p *fakeLeader) list(ctx context.Context, op *pb.ListStatus) (*pb.ResultBatch, error) {
	r := &pb.Result{Status: &pb.FileStatus{Path: op.Path, Type: pb.FileType_FILE_TYPE_DIRECTORY}, CacheLease: p.lease()}
	r.CacheLease.Absence, r.CacheLease.Except = true, p.except
	first := sort.Search(p.files, func(i int) bool { return fileName(i) > op.StartAfter })
	end := min(first+int(op.Limit), p.files)
	for i := first; i < end; i++ {
		r.Entries = append(r.Entries, p.status(op.Path+"/"+fileName(i)))
	}
	if end < p.files {
		r.NextToken = fileName(end - 1)
	}

	p.asked, p.listed = p.asked+1, p.listed+len(r.Entries)
	if p.late != nil {
		_ = p.late.Wait(ctx)
	}
	return clienttest.Respond(r, nil)
}

// TestPagesFollowDemand checks the requests and the listed entries for several ways to use a
// directory.
func TestPagesFollowDemand(t *testing.T) {
	shuffled := func(files, count int) []int { return rand.New(rand.NewPCG(1, 1)).Perm(files)[:count] }
	middle := make([]int, 20_000)
	for i := range middle {
		middle[i] = 500_000 + i
	}

	for what, tt := range map[string]struct {
		files         int
		order         []int
		asked, listed int // upper bounds
	}{
		"three files":             {1000, []int{5, 500, 7}, 3, 0},
		"a small directory":       {1000, shuffled(1000, 1000), 5, 1000},
		"all of a large one":      {100_000, shuffled(100_000, 100_000), 100_000 / 200, 150_000},
		"a few files in a large":  {1_000_000, shuffled(1_000_000, 300), 320, 20_000},
		"the middle of a listing": {1_000_000, middle, 20_000 / 200, 23_000},
	} {
		withCache(t, nil, func(_ host.Host, p *fakeLeader, length func(dfs.Path) int64) {
			p.files, p.asked = tt.files, 0
			for _, i := range tt.order {
				length(dfs.Path("/d/" + fileName(i)))
			}
			if p.asked > tt.asked || p.listed > tt.listed {
				t.Errorf("%s: %d requests have listed %d entries", what, p.asked, p.listed)
			}
		})
	}
}

// TestPageInvalidatedInFlight checks that a page covers neither the names that the leader excepts,
// nor what is invalidated before it arrives.
func TestPageInvalidatedInFlight(t *testing.T) {
	file, missing := "/d/"+fileName(1), "/d/new"
	for what, r := range map[string]*pb.CallbackResponse{
		"excepted": {}, "names": {Paths: []string{file, missing}}, "recall": {Recalled: []string{"/d"}},
		"absence": {RecalledAbsence: []string{"/d"}}, "tree": {Trees: []string{"/"}},
	} {
		withCache(t, nil, func(h host.Host, p *fakeLeader, length func(dfs.Path) int64) {
			p.files = 10
			p.late = h.NewEvent()
			if what == "excepted" {
				p.except = []string{fileName(1), "new"}
			}

			h.Go("list", func() { _, _, _ = p.c.List(context.Background(), &pb.ListStatus{Path: "/d", Limit: 100}) })
			_ = h.Sleep(context.Background(), time.Millisecond)
			p.stream.out.TrySend(r)
			_ = h.Sleep(context.Background(), time.Millisecond)
			p.late.Set()
			_ = h.Sleep(context.Background(), time.Millisecond)

			p.length, p.files = 2, 0
			if length(dfs.Path(file)) != 2 || length(dfs.Path(missing)) != 2 {
				t.Errorf("%s: the page has answered", what)
			}
			if kept := length(dfs.Path("/d/"+fileName(2))) == 1; kept != (what == "excepted" || what == "names") {
				t.Errorf("%s: the rest of the page is cached: %v", what, kept)
			}
		})
	}
}

// TestListingIsRenewed checks that a directory in demand costs one request for each sync interval,
// in the background, and that one with a single file in use is not listed for that.
func TestListingIsRenewed(t *testing.T) {
	for used, wantListed := range map[int]int{1: 0, 100: 5} {
		withCache(t, nil, func(h host.Host, p *fakeLeader, length func(dfs.Path) int64) {
			p.files = 100
			_, _, _ = p.c.List(context.Background(), &pb.ListStatus{Path: "/d", Limit: 100})
			p.asked, p.listed = 0, 0
			for i := range 800 { // A lease is refreshed after 15 s.
				length(dfs.Path("/d/" + fileName(i%used)))
				_ = h.Sleep(context.Background(), 100*time.Millisecond)
			}
			if p.asked > 6 || p.listed != wantListed {
				t.Errorf("%d files in use: %d requests have listed %d entries", used, p.asked, p.listed)
			}
		})
	}
}

// TestCacheIsBounded checks the limit on memory, for many directories and for a large one.
func TestCacheIsBounded(t *testing.T) {
	withCache(t, nil, func(_ host.Host, p *fakeLeader, length func(dfs.Path) int64) {
		const limit = 500_000
		s := p.c.cache
		s.c.Config.MetadataCacheBytes = limit
		p.files = 20_000
		for i := range p.files {
			length(dfs.Path("/large/" + fileName(i)))
			length(dfs.Path(fmt.Sprintf("/%d/f", i/10)))
			if s.bytes > limit {
				t.Fatalf("the cache has %d bytes", s.bytes)
			}
		}

		s.forgetAll()
		if s.bytes != 0 || len(s.directories)+len(s.list)+len(s.requests) != 0 {
			t.Errorf("%d bytes and %d directories remain in an empty cache", s.bytes, len(s.directories))
		}
	})
}
