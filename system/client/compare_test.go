package client_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
)

// listPageSize is the page size of a memWorker's listings.
const listPageSize = 2

// ListUnderStore lists the under store in short pages.
func (w *memWorker) ListUnderStore(
	ctx context.Context, q *pb.ListUnderStoreRequest,
) (*pb.ListUnderStoreResponse, error) {
	if err := w.fails("look"); err != nil {
		return nil, rpc.ToStatus(err)
	}

	answer := &pb.ListUnderStoreResponse{}
	if !q.Children {
		e, err := w.store.Stat(ctx, q.Path)
		answer.Entries = append(answer.Entries,
			&pb.UnderStoreEntry{Name: e.Name, Directory: e.Dir, Size: e.Size, Fingerprint: e.Fingerprint})
		return answer, rpc.ToStatus(err)
	}

	for e, err := range w.store.List(ctx, q.Path, q.StartAfter) {
		if err != nil {
			return nil, rpc.ToStatus(err)
		}
		answer.Truncated = len(answer.Entries) == listPageSize
		if answer.Truncated {
			break
		}
		answer.Entries = append(answer.Entries,
			&pb.UnderStoreEntry{Name: e.Name, Directory: e.Dir, Size: e.Size, Fingerprint: e.Fingerprint})
	}
	return answer, nil
}

// Check simulates comparing cached data with the under store. It reports a difference if the fault
// hook returns Corrupted, and then drops the file's blocks if q.Drop is set.
func (w *memWorker) Check(_ context.Context, q *pb.CheckRequest) (*pb.CheckResponse, error) {
	answer := &pb.CheckResponse{}
	err := w.fails("check")
	if differs := dfs.IsKind(err, dfs.Corrupted); differs {
		answer.DifferentPages, err = 1, nil
	}

	w.with(func() {
		for b, data := range w.blocks {
			if b.File.Inode == dfs.InodeID(q.File.Inode) {
				answer.ComparedBytes += int64(len(data))
				if answer.DifferentPages > 0 && q.Drop {
					delete(w.blocks, b)
				}
			}
		}
	})
	return answer, rpc.ToStatus(err)
}

func (w *memWorker) fails(event string) (err error) {
	w.with(func() {
		if w.fault != nil {
			err = w.fault(w, event)
		}
	})
	return err
}

// fail makes the next requests to any worker fail with the given error kinds, in order. The kind
// dfs.Unknown lets a request succeed. It returns a counter of the requests.
func (c *cluster) fail(kinds ...dfs.Kind) (asked *int) {
	asked = new(int)
	turn := make(chan struct{}, 1) // a mutex for asked, which all workers share
	for _, w := range c.workers {
		w.with(func() {
			w.fault = func(*memWorker, string) error {
				turn <- struct{}{}
				defer func() { <-turn }()
				*asked++
				if *asked <= len(kinds) && kinds[*asked-1] != dfs.Unknown {
					return dfs.Errorf(kinds[*asked-1], "test", "", "injected")
				}
				return nil
			}
		})
	}
	return asked
}

// TestStoreEntries checks paging and failover when listing an under store, and that the store's own
// errors are not retried.
func TestStoreEntries(t *testing.T) { testenv.Virtual(t, testStoreEntries) }

func testStoreEntries(t *testing.T) {
	c := newCluster(t, 3)
	names := ""
	for i := range 2*listPageSize + 1 {
		c.ok(c.client.WriteFile(c.ctx, fmt.Sprintf("/d/%d", i), []byte("x"), client.WithParents(),
			client.WithWriteType(dfs.WriteThrough)))
		names += fmt.Sprint(i)
	}

	dir, err := c.client.Stat(c.ctx, "/d")
	c.ok(err)

	gone := &dfs.FileStatus{Path: "/gone", MountID: dir.MountID, UfsPath: "gone"}
	for name, test := range map[string]struct {
		of     *dfs.FileStatus
		faults []dfs.Kind
		want   string
		fails  dfs.Kind
		asked  int // expected requests
	}{
		"all":                              {dir, nil, names, dfs.Unknown, 3},
		"one worker unavailable":           {dir, []dfs.Kind{dfs.Unavailable}, names, dfs.Unknown, 4},
		"one worker unavailable on page 2": {dir, []dfs.Kind{dfs.Unknown, dfs.Unavailable}, names, dfs.Unknown, 4},
		"all workers unavailable": {
			dir, []dfs.Kind{dfs.Unavailable, dfs.Unavailable, dfs.DeadlineExceeded}, "", dfs.DeadlineExceeded, 3,
		},
		"under store denies access": {dir, []dfs.Kind{dfs.PermissionDenied}, "", dfs.PermissionDenied, 1},
		"under store fails on page 2": {
			dir, []dfs.Kind{dfs.Unknown, dfs.UnderStore}, names[:listPageSize], dfs.UnderStore, 2,
		},
		"missing directory": {gone, nil, "", dfs.Unknown, 1},
		"removed during the listing": {
			dir, []dfs.Kind{dfs.Unknown, dfs.NotFound}, names[:listPageSize], dfs.Unknown, 2,
		},
	} {
		asked := c.fail(test.faults...)
		got, last := "", error(nil)
		for e, err := range jobclient.For(c.client).StoreEntries(c.ctx, test.of) {
			if last != nil {
				t.Errorf("%s: iteration continued after an error: %v, %v", name, e, err)
			}
			last = err
			if err == nil {
				got += e.Name
			}
		}

		if got != test.want || (last != nil) != (test.fails != dfs.Unknown) ||
			(last != nil && !dfs.IsKind(last, test.fails)) || *asked != test.asked {
			t.Errorf("%s: %q after %d requests, %v", name, got, *asked, last)
		}
	}

	c.fail()
	for range jobclient.For(c.client).StoreEntries(c.ctx, dir) {
		break // Stopping early must not panic.
	}

	if e, err := jobclient.For(c.client).StoreEntry(c.ctx, gone); e != nil || err != nil {
		t.Errorf("a missing entry: %v, %v", e, err)
	}
	if e, err := jobclient.For(c.client).StoreEntry(c.ctx, dir); err != nil || !e.Directory {
		t.Errorf("a directory: %v, %v", e, err)
	}

	_, err = jobclient.For(newCluster(t, 0).client).StoreEntry(c.ctx, dir)
	c.wants(dfs.Unavailable, err)
}

// TestCompareCached checks that each worker that caches the file compares its data with the under
// store, and that partial results are returned along with an error.
func TestCompareCached(t *testing.T) { testenv.Virtual(t, testCompareCached) }

func testCompareCached(t *testing.T) {
	c := newCluster(t, 3)
	c.ok(c.client.WriteFile(c.ctx, "/f", content(1, 100), client.WithWriteType(dfs.WriteAsyncThrough),
		client.WithDurableReplicas(2)))
	s, err := c.client.Stat(c.ctx, "/f")
	c.ok(err)
	if holders, err := jobclient.For(c.client).Holders(c.ctx, s); err != nil || len(holders) != 2 {
		t.Fatalf("held by %v, %v", holders, err)
	}

	for _, test := range []struct {
		name     string
		faults   []dfs.Kind
		drop     bool
		compared int64
		wrong    int
		fails    dfs.Kind
		left     int // replicas that remain afterwards
	}{
		{"identical", nil, true, 200, 0, dfs.Unknown, 2},
		{"one replica differs", []dfs.Kind{dfs.Corrupted}, false, 200, 1, dfs.Unknown, 2},
		{"under store content changed", []dfs.Kind{dfs.Unknown, dfs.Stale}, true, 100, 0, dfs.Stale, 2},
		{"second worker unavailable", []dfs.Kind{dfs.Corrupted, dfs.Unavailable}, false, 100, 1, dfs.Unavailable, 2},
		{"both replicas differ and are dropped", []dfs.Kind{dfs.Corrupted, dfs.Corrupted}, true, 200,
			2, dfs.Unknown, 0},
	} {
		c.fail(test.faults...)
		compared, wrong, err := jobclient.For(c.client).CompareCached(c.ctx, s, test.drop)
		if compared != test.compared || len(wrong) != test.wrong || (err != nil) != (test.fails != dfs.Unknown) ||
			(err != nil && !dfs.IsKind(err, test.fails)) {
			t.Errorf("%s: compared %d bytes, mismatches at %v, err = %v", test.name, compared, wrong, err)
		}
		if err != nil && !strings.Contains(err.Error(), "127.0.0.1:") {
			t.Errorf("%s: error does not name the worker: %v", test.name, err)
		}
		if left := c.copies(s)[0]; left != test.left {
			t.Errorf("%s: unexpected replica count %d", test.name, left)
		}
	}

	s.Unreadable = true
	_, _, err = jobclient.For(c.client).CompareCached(c.ctx, s, true)
	c.wants(dfs.PermissionDenied, err)
}

// TestCacheListedFile checks that Cache skips the LocateBlocks call if the given status shows that
// nothing is cached, and still works if that status is out of date.
func TestCacheListedFile(t *testing.T) { testenv.Virtual(t, testCacheListedFile) }

func testCacheListedFile(t *testing.T) {
	c := newCluster(t, 2)
	want := content(3, 2*blockBytes+10)
	c.ok(c.client.WriteFile(c.ctx, "/d/cold", want, client.WithParents(), client.WithWriteType(dfs.WriteThrough)))
	c.ok(c.client.WriteFile(c.ctx, "/d/only", want, client.WithWriteType(dfs.WriteMustCache)))

	located := 0
	c.proxy.lose = func(b *pb.OperationBatch) error {
		for _, op := range b.Operations {
			if op.GetLocateBlocks() != nil {
				located++
			}
		}
		return nil
	}

	listed := func(opts ...client.ListOption) (all []*dfs.FileStatus) {
		for s, err := range c.client.List(c.ctx, "/d", opts...) {
			c.ok(err)
			all = append(all, s)
		}
		return all
	}

	old, unknown := listed(client.WithLocations()), listed()
	for _, test := range []struct {
		name    string
		of      *dfs.FileStatus
		copies  int
		fetched int
		asks    int
		fails   dfs.Kind
	}{
		{"not cached", old[0], 1, len(want), 0, dfs.Unknown},
		{"cached since the listing", old[0], 1, 0, 0, dfs.Unknown},
		{"one of two replicas cached since the listing", old[0], 2, len(want), 0, dfs.Unknown},
		{"listed without locations", unknown[0], 2, 0, 1, dfs.Unknown},
		{"not persisted", old[1], 1, 0, 1, dfs.Unknown},
		{"not persisted, too few replicas", old[1], 2, 0, 1, dfs.Incomplete},
	} {
		located = 0
		n, err := jobclient.For(c.client).Cache(c.ctx, test.of, test.copies, nil)
		if n != int64(test.fetched) || located != test.asks || (err != nil) != (test.fails != dfs.Unknown) ||
			(err != nil && !dfs.IsKind(err, test.fails)) {
			t.Errorf("%s: fetched %d bytes with %d LocateBlocks calls, err = %v", test.name, n, located, err)
		}
	}
}
