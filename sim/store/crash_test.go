package store

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// TestCallerDies checks that a request whose caller crashes is applied completely if it had reached
// the store, and otherwise not at all. An unfinished write must leave no file.
func TestCallerDies(t *testing.T) {
	for _, tt := range []struct {
		name string
		// dies is when the caller crashes, measured from the start of the request. The request
		// reaches the store after 50 ms.
		dies  time.Duration
		do    func(ctx context.Context, h ufs.Store) error
		there map[string]bool // whether each path must exist afterwards
	}{
		{"before it arrives", 40 * time.Millisecond, func(ctx context.Context, h ufs.Store) error {
			return h.Rename(ctx, "d", "e", ufs.RenameOptions{})
		}, map[string]bool{"d/0": true, "e/0": false}},
		{"after it has arrived", 60 * time.Millisecond, func(ctx context.Context, h ufs.Store) error {
			return h.Rename(ctx, "d", "e", ufs.RenameOptions{})
		}, map[string]bool{"d/0": false, "e/0": true}},
		{"while it writes", 350 * time.Millisecond, func(ctx context.Context, h ufs.Store) error {
			return writeFile(ctx, h, "f", make([]byte, 4*chunkBytes))
		},
			map[string]bool{"f": false, "d/0": true}},
	} {
		s, w := empty(t, Model{Latency: every(100 * time.Millisecond), StreamBytes: 10 * chunkBytes})
		if err := s.Declare(Dataset{Dir: "d", File: "%01d", Files: 1}); err != nil {
			t.Fatal(err)
		}

		n := w.NewNode("client", world.NodeConfig{})
		n.Go("request", func() {
			err := tt.do(context.Background(), s.On(n))
			t.Errorf("%s: a crashed node received the response %v", tt.name, err)
		})
		w.Sched.After(tt.dies, n.Crash)
		if err := w.Sched.Run(10 * time.Second); err != nil {
			t.Fatal(err)
		}

		for path, want := range tt.there {
			if _, err := s.Peek(path); (err == nil) != want || (err != nil && !dfs.IsKind(err, dfs.NotFound)) {
				t.Errorf("%s: %s is there: %v, want %v (%v)", tt.name, path, err == nil, want, err)
			}
		}
	}
}

// TestBrokenStreams checks that streams fail at the modeled rate and that the byte counter is
// exact.
func TestBrokenStreams(t *testing.T) {
	const files, size = 400, 2 * chunkBytes
	s, w := empty(t, Model{Breaks: 0.1})
	if err := s.Declare(Dataset{Dir: "d", File: "%03d", Files: files, Size: size}); err != nil {
		t.Fatal(err)
	}

	broken, got := 0, uint64(0)
	onNode(t, w, s, func(_ *world.Node, h ufs.Store) {
		p := make([]byte, size)
		for i := range files {
			r, err := h.Open(context.Background(), Dataset{Dir: "d", File: "%03d"}.Path(i), 0, size)
			if err != nil {
				t.Error(err)
				return
			}

			for at := 0; at < size; {
				n, err := r.Read(p[at:])
				at, got = at+n, got+uint64(n)
				if err != nil {
					broken++
					break
				}
			}
		}
	})

	if share := float64(broken) / files; share < 0.12 || share > 0.27 {
		// Each stream has two chunks that fail with probability 0.1, so 19% should break. The
		// bounds are about 3.5 standard deviations from that.
		t.Errorf("%d of %d streams broke, want about 19 %%", broken, files)
	}

	if c := s.Counts(); c.ReadBytes != got || c.Errors != uint64(broken) {
		t.Errorf("%+v, want %d bytes and %d errors", c, got, broken)
	}
}
