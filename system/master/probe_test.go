package master

import (
	"context"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// fullStore is a store that records created paths, and whose commits fail with kind unless that is
// Unknown.
type fullStore struct {
	ufs.Store
	kind  dfs.Kind
	begun *[]string
}

func (s fullStore) Create(ctx context.Context, path string, mode ufs.CreateOptions) (ufs.Writer, error) {
	*s.begun = append(*s.begun, path)
	w, err := s.Store.Create(ctx, path, mode)
	if s.kind != dfs.Unknown {
		w = failingWriter{w, s.kind}
	}
	return w, err
}

type failingWriter struct {
	ufs.Writer
	kind dfs.Kind
}

func (w failingWriter) Prepare(context.Context) (string, error) {
	return "", dfs.Errorf(w.kind, "prepare", "", "the store's own words")
}

// TestFullTarget checks that a job is rejected if its target under store is full or read-only, and
// that the trial write that detects this leaves no object behind.
func TestFullTarget(t *testing.T) {
	for name, test := range map[string]struct {
		store   dfs.Kind
		spec    *proto.JobSpec
		probes  int
		refused bool
	}{
		"free space":         {dfs.Unknown, &proto.JobSpec{Kind: job.Copy}, 1, false},
		"full":               {dfs.NoSpace, &proto.JobSpec{Kind: job.Move}, 1, true},
		"read-only store":    {dfs.ReadOnly, &proto.JobSpec{Kind: job.Copy}, 1, true},
		"store unavailable":  {dfs.Unavailable, &proto.JobSpec{Kind: job.Copy}, 1, false},
		"full, to be pruned": {dfs.NoSpace, &proto.JobSpec{Kind: job.Copy, Delete: true}, 1, false},
		"unauthorized user":  {dfs.NoSpace, &proto.JobSpec{Kind: job.Copy}, 0, false},
		"dry run":            {dfs.NoSpace, &proto.JobSpec{Kind: job.Copy, DryRun: true}, 0, false},
	} {
		var begun []string
		onVirtualTime(t, func(r *rig) {
			mount := opMount("/a", "mem://a", false)
			mount.GetMount().Options = nil // With credentials, the mount would be private.
			r.must(mount)
			r.must(opMkdir("/a/dir"))
			test.spec.Paths, test.spec.Target = []string{"/a/dir"}, "/a/copy"
			if name == "unauthorized user" {
				r.user = "stranger"
			}

			_, err := r.submit(test.spec)
			if (err != nil) != test.refused || len(begun) != test.probes {
				t.Errorf("%s: %v, after writes to %q", name, err, begun)
			}
			if err != nil && (!dfs.IsKind(err, test.store) || !strings.Contains(err.Error(), "own words")) {
				t.Errorf("%s: %v lacks the store's error", name, err)
			}

			for _, path := range begun {
				if _, there := r.stored(path); there {
					t.Errorf("%s: %s is left", name, path)
				}
			}
		}, func(c *Config) {
			open := c.OpenStore
			c.OpenStore = func(
				ctx context.Context, at dfs.Path, uri string, options map[string]string,
			) (ufs.Store, error) {
				s, err := open(ctx, at, uri, options)
				return fullStore{s, test.store, &begun}, err
			}
		})
	}
}
