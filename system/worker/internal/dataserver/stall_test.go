package dataserver_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/mem"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/dataserver"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
	"github.com/forebay/forebay/system/worker/tier"
	"github.com/forebay/forebay/system/worker/workertest"
)

// TestClientsThatReadNothing checks that a cold read succeeds while stalled streams hold all fetch
// memory, and that the stalled streams deliver correct data when they resume.
func TestClientsThatReadNothing(t *testing.T) { testenv.Virtual(t, testClientsThatReadNothing) }

func testClientsThatReadNothing(t *testing.T) {
	const size, stalled = 24 * mib, 3
	h := host.NewReal() // The real disk is faster than vfs.Mem under the race detector.
	under := mem.New(h)
	mount := func(context.Context, dfs.MountID) (ufs.Store, error) { return under, nil }
	store, err := blockstore.Open(t.Context(), h,
		blockstore.Config{Tiers: []tier.Config{{Name: "MEM", Dir: t.TempDir(), CapacityBytes: 8 * mib}},
			ScrubBytesPerSecond: -1, FillWait: time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()

	fetcher := fetch.New(h,
		fetch.Config{
			Store: store, Mount: mount, MaxBytes: stalled * 2 * mib, MaxRunBytes: 2 * mib,
			StallTimeout: 100 * time.Millisecond,
		})
	defer fetcher.Close()

	server := dataserver.New(h, dataserver.Config{Store: store, Fetcher: fetcher, Mount: mount})
	content := workertest.Content(1, size)
	e := ufstest.Put(t.Context(), t, under, "dir/1", content)
	ref := func(version uint64) *proto.FileRef {
		r := file(1, size)
		r.Version = version
		r.Persisted = true
		r.Fingerprint = e.Fingerprint
		return r
	}

	// Each stalled client has its own connection, whose flow-control window fills up.
	register := func(s host.Server) { proto.RegisterDataServer(s, server) }
	other := workertest.Serve(t, host.NewReal(), register)

	stream := func(version uint64) func() ([]byte, error) {
		c := workertest.Serve(t, host.NewReal(), register)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		t.Cleanup(cancel)

		s, err := c.Stub.Read(ctx, &proto.ReadRequest{File: ref(version), Length: size}, rpc.PageCodec())
		if err != nil {
			t.Fatal(err)
		}

		return func() (all []byte, err error) {
			for {
				m, err := s.Recv()
				if errors.Is(err, io.EOF) {
					return all, nil
				}
				if err != nil {
					return all, err
				}
				all = append(all, m.Data...)
			}
		}
	}

	var rest []func() ([]byte, error)
	for version := range uint64(stalled) {
		rest = append(rest, stream(version+1))
	}

	for range 3 { // Repeat, because a different stalled stream may hold the fetcher's memory each time.
		got, _, err := other.Download(&proto.ReadRequest{File: ref(9), Length: 4 * mib}, true)
		if err != nil || !bytes.Equal(got, content[:4*mib]) {
			t.Fatalf("read alongside stalled clients: %d bytes, %v", len(got), err)
		}
		store.Free(1, 9)
	}

	for i, read := range rest {
		if got, err := read(); err != nil || !bytes.Equal(got, content) {
			t.Errorf("client %d after resuming: %d bytes, %v", i, len(got), err)
		}
	}
}

// TestMaxReads checks that a stream beyond MaxReads waits until its deadline, and that finished
// streams no longer count against the limit.
func TestMaxReads(t *testing.T) { testenv.Virtual(t, testMaxReads) }

func testMaxReads(t *testing.T) {
	h := workertest.NewNode()
	under := mem.New(h)
	ufstest.Put(t.Context(), t, under, "dir/1", workertest.Content(1, mib))

	entered, proceed := make(chan struct{}, 10), make(chan struct{})
	mount := func(ctx context.Context, _ dfs.MountID) (ufs.Store, error) {
		entered <- struct{}{}
		select {
		case <-proceed:
			return under, nil
		case <-ctx.Done():
			return nil, dfs.Wrap(ctx.Err(), "mount", "")
		}
	}

	store, err := blockstore.Open(t.Context(), h, blockstore.Config{
		Tiers: []tier.Config{{Name: "MEM", Dir: "/mem", CapacityBytes: 8 * mib}}, ScrubBytesPerSecond: -1,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()

	fetcher := fetch.New(h, fetch.Config{Store: store, Mount: mount})
	defer fetcher.Close()

	server := dataserver.New(h, dataserver.Config{Store: store, Fetcher: fetcher, Mount: mount, MaxReads: 1})
	read := func(ctx context.Context) error {
		r := file(1, mib)
		r.Persisted = true
		return rpc.FromStatus(server.Read(&proto.ReadRequest{File: r, Length: 10}, &fakeReadStream{ctx: ctx}))
	}

	first := make(chan error, 1)
	go func() { first <- read(t.Context()) }()
	<-entered
	short, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()

	if err := read(short); !dfs.IsKind(err, dfs.DeadlineExceeded) {
		t.Errorf("over the bound: %v", err)
	}

	close(proceed)
	if err := <-first; err != nil {
		t.Errorf("the first: %v", err)
	}
	if err := read(t.Context()); err != nil {
		t.Errorf("a later one: %v", err)
	}
}
