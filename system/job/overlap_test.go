package job

import (
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

func between(kind, source, target string, after uint64) *proto.JobSpec {
	return &proto.JobSpec{Kind: kind, Paths: []string{source}, Target: target, After: after}
}

// offered submits a job and returns the error.
func (b *harness) offered(spec *proto.JobSpec) error {
	_, err := b.Submit(b.now, spec, []*proto.JobRoot{{Path: spec.Paths[0]}}, &proto.Identity{User: "ann"}, 0)
	b.commit()
	return err
}

// TestOverlappingMoves checks that a move is rejected if its source or target overlaps that of an
// unfinished copy or move, even after a failover.
func TestOverlappingMoves(t *testing.T) {
	for name, test := range map[string]struct {
		spec *proto.JobSpec
		with string // the job that the error must name
	}{
		"identical move":                              {between(Move, "/a/src", "/a/dst", 0), "job 1, a move"},
		"out of its source":                           {between(Move, "/a/src/d", "/x", 0), "job 1,"},
		"into its source":                             {between(Move, "/x", "/a/src/d", 0), "job 1,"},
		"out of its target":                           {between(Move, "/a/dst/d", "/x", 0), "job 1,"},
		"into its target":                             {between(Move, "/x", "/a/dst/d", 0), "job 1,"},
		"move of a common parent":                     {between(Move, "/a", "/x", 0), "job 1,"},
		"copy of a move's source":                     {between(Copy, "/a/src", "/x", 0), "job 1,"},
		"move of a copy's source":                     {between(Move, "/b/src", "/x", 0), "job 2, a copy"},
		"depends on an unrelated job":                 {between(Move, "/a/dst", "/x", 2), "job 1,"},
		"depends on only one of two overlapping jobs": {between(Move, "/a/dst", "/b/dst", 3), "job 2,"},
		"depends on the move":                         {spec: between(Move, "/a/dst", "/x", 1)},
		"depends on the move indirectly":              {spec: between(Move, "/a/dst", "/x", 3)},
		"names with a common prefix":                  {spec: between(Move, "/a/src2", "/a/dst2", 0)},
		"two copies":                                  {spec: between(Copy, "/b/src", "/x", 0)},
		"a dry run": {
			spec: &proto.JobSpec{Kind: Move, Paths: []string{"/a"}, Target: "/x", DryRun: true},
		},
	} {
		b := newHarness(t)
		for _, spec := range []*proto.JobSpec{
			between(Move, "/a/src", "/a/dst", 0), between(Copy, "/b/src", "/b/dst", 0), between(Load, "/a", "", 1),
		} {
			if err := b.offered(spec); err != nil {
				t.Fatal(err)
			}
		}

		b.failover()
		err := b.offered(test.spec)
		if test.with != "" {
			if !dfs.IsKind(err, dfs.Conflict) || !strings.Contains(err.Error(), test.with) {
				t.Errorf("%s: %v, want a conflict with %s", name, err, test.with)
			}
			for id := range uint64(2) {
				if _, err := b.Control(b.now, id+1, proto.ControlJobRequest_CANCEL); err != nil {
					t.Fatal(err)
				}
			}
			test.spec.After = 0
			err = b.offered(test.spec)
		}

		if err != nil {
			t.Errorf("%s, without a conflicting job: %v", name, err)
		}
	}
}

// TestPoliciesOverlapNothing checks that policy runs neither conflict with moves nor block them.
func TestPoliciesOverlapNothing(t *testing.T) {
	b := newHarness(t)
	if err := b.offered(between(Move, "/a/1", "/cold/1", 0)); err != nil {
		t.Fatal(err)
	}
	if err := b.PutPolicy(b.now, &proto.Policy{Name: "old", Pattern: "/a", MoveTo: "/cold"}, "", nil); err != nil {
		t.Fatal(err)
	}

	b.lease("x")
	if err := b.offered(between(Move, "/a/2", "/cold/2", 0)); err != nil || b.Stats().Active != 3 {
		t.Errorf("got %v, %+v; want two moves and an enforcement job active", err, b.Stats())
	}
}
