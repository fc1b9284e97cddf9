package master

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// attrRecordingStore is a store that records the paths of SetAttr calls.
type attrRecordingStore struct {
	ufs.Store
	paths []string
	then  func(path string) error // called after each change; may be nil
}

func (s *attrRecordingStore) SetAttr(
	ctx context.Context, path string, mode *uint32, owner, group *string, modTime *time.Time,
) error {
	s.paths = append(s.paths, path)
	setter, _ := ufs.As[ufs.AttrSetter](s.Store)
	err := setter.SetAttr(ctx, path, mode, owner, group, modTime)
	if err == nil && s.then != nil {
		err = s.then(path)
	}
	return err
}

// newAttrRecordingRig returns a mounted rig whose stores record SetAttr calls.
func newAttrRecordingRig(t *testing.T) (*rig, *attrRecordingStore) {
	t.Helper()
	a := &attrRecordingStore{}
	r := newMountedRig(t, withStore(func(s ufs.Store) ufs.Store { a.Store = s; return a }))
	return r, a
}

func opSet(p string, op *proto.SetAttribute) *proto.Operation {
	op.Path = p
	return &proto.Operation{Kind: &proto.Operation_SetAttribute{SetAttribute: op}}
}

// opMode returns a chmod operation.
func opMode(p string, mode uint32, recursive bool) *proto.Operation {
	return opSet(p, &proto.SetAttribute{Mode: &mode, Recursive: recursive})
}

// TestAttributesSentToStore checks that only the mode, owner, group and time of persisted files are
// sent to the under store.
func TestAttributesSentToStore(t *testing.T) {
	for name, c := range map[string]struct {
		path string
		op   *proto.SetAttribute
		want []string
	}{
		"mode":   {"/m/f", &proto.SetAttribute{Mode: new(uint32(0o600))}, []string{"f"}},
		"owner":  {"/m/f", &proto.SetAttribute{Owner: new("bob")}, []string{"f"}},
		"group":  {"/m/f", &proto.SetAttribute{Group: new("staff")}, []string{"f"}},
		"time":   {"/m/f", &proto.SetAttribute{ModTime: new(int64(5))}, []string{"f"}},
		"pinned": {"/m/f", &proto.SetAttribute{Pinned: new(true)}, nil},
		"replication": {
			"/m/f", &proto.SetAttribute{ReplicationMin: new(int32(2)), ReplicationMax: new(int32(3))}, nil,
		},
		"mode and pinned":  {"/m/f", &proto.SetAttribute{Mode: new(uint32(0o600)), Pinned: new(true)}, []string{"f"}},
		"a directory":      {"/m/d", &proto.SetAttribute{Mode: new(uint32(0o700))}, []string{"d"}},
		"unpersisted":      {"/m/cached", &proto.SetAttribute{Mode: new(uint32(0o600))}, nil},
		"the mount's root": {"/m", &proto.SetAttribute{Mode: new(uint32(0o700))}, []string{""}},
		"no mount":         {"/", &proto.SetAttribute{Mode: new(uint32(0o700))}, nil},
		"read-only":        {"/ro/f", &proto.SetAttribute{Mode: new(uint32(0o600))}, nil},
		"children first": {
			"/m/d", &proto.SetAttribute{Mode: new(uint32(0o700)), Recursive: true}, []string{"d/a", "d/b", "d"},
		},
		"a file, recursive": {"/m/f", &proto.SetAttribute{Mode: new(uint32(0o600)), Recursive: true},
			[]string{"f"}},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			r, a := newAttrRecordingRig(t)
			r.must(opMkdir("/m/d"))

			for _, p := range []string{"/m/f", "/m/d/a", "/m/d/b"} {
				r.mustPut(p, "THROUGH")
			}

			r.mustPut("/m/cached", "MUST_CACHE")
			r.must(opMount("/ro", "mem://a", true))
			r.must(opStat("/ro/f"))
			res := r.must(opSet(c.path, c.op))
			if !slices.Equal(a.paths, c.want) {
				t.Errorf("the store was asked for %q, want %q", a.paths, c.want)
			}
			if want := int64(max(1, len(c.want))); res.FilesAffected != want {
				t.Errorf("%d were changed, want %d", res.FilesAffected, want)
			}

			s := r.must(opStat(c.path)).Status
			if (c.op.Mode != nil && s.Mode != *c.op.Mode) || (c.op.Owner != nil && s.Owner != *c.op.Owner) ||
				(c.op.Pinned != nil && !s.Pinned) {
				t.Errorf("the namespace has %v", s)
			}
		})
	}
}

// TestRejectedAttributesSkipStore checks that denied and invalid changes reach neither the under
// store nor the namespace.
func TestRejectedAttributesSkipStore(t *testing.T) {
	testenv.Virtual(t, testRejectedAttributesSkipStore)
}

func testRejectedAttributesSkipStore(t *testing.T) {
	r, a := newAttrRecordingRig(t)
	r.must(opMkdir("/m/d"))
	r.mustPut("/m/d/f", "THROUGH")
	before := r.tree("/m")
	r.user = "bob"

	for name, op := range map[string]*proto.Operation{
		"mode":                   opMode("/m/d/f", 0o777, false),
		"owner":                  opSet("/m/d/f", &proto.SetAttribute{Owner: new("bob")}),
		"time":                   opSet("/m/d/f", &proto.SetAttribute{ModTime: new(int64(1))}),
		"recursive":              opMode("/m/d", 0o777, true),
		"mount point, recursive": opMode("/m", 0o777, true),
	} {
		if _, err := r.do(op); !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("%s by another user: %v", name, err)
		}
	}

	r.user = "root"
	for name, c := range map[string]struct {
		op   *proto.Operation
		want dfs.Kind
	}{
		"missing":            {opMode("/m/none", 0o600, false), dfs.NotFound},
		"missing, recursive": {opMode("/m/none", 0o600, true), dfs.NotFound},
		"below a file":       {opMode("/m/d/f/x", 0o600, false), dfs.NotDirectory},
		"minimum above maximum": {
			opSet("/m/d/f", &proto.SetAttribute{ReplicationMin: new(int32(3)), ReplicationMax: new(int32(2))}),
			dfs.InvalidArgument,
		},
	} {
		if _, err := r.do(c.op); !dfs.IsKind(err, c.want) {
			t.Errorf("%s: %v, want kind %v", name, err, c.want)
		}
	}

	if len(a.paths) != 0 {
		t.Errorf("the store was asked for %q", a.paths)
	}
	if after := r.tree("/m"); after != before {
		t.Errorf("the namespace changed:\n%s\nwas\n%s", after, before)
	}
}

// TestRecursiveChangeResumes checks that an under-store failure stops a recursive chmod before the
// top directory is changed, and that a retry completes the chmod.
func TestRecursiveChangeResumes(t *testing.T) {
	order := []string{"d/a", "d/e/x", "d/e", "d/z", "d"}
	for i, at := range []string{"d/a", "d/e", "d/e/x", "d/z", "d"} {
		testenv.RunVirtual(t, at, func(t *testing.T) {
			broken := &faultyStore{op: "set", path: at, off: true}
			r := newMountedRig(t, withStore(func(s ufs.Store) ufs.Store { broken.Store = s; return broken }))
			r.must(opMkdir("/m/d"))
			r.must(opMkdir("/m/d/e"))

			for _, p := range []string{"/m/d/a", "/m/d/e/x", "/m/d/z"} {
				r.mustPut(p, "THROUGH")
			}

			broken.off = false
			op := opMode("/m/d", 0o711, true)
			if _, err := r.do(op); !dfs.IsKind(err, dfs.Unavailable) {
				t.Fatalf("%v", err)
			}

			changed := 0
			for _, p := range order {
				if r.must(opStat("/m/"+p)).Status.Mode == 0o711 {
					changed++
				}
			}

			if changed != i { // Parents precede their children, except for the root, which is last.
				t.Errorf("%d were changed before %s failed, want %d", changed, at, i)
			}

			broken.off = true
			if res := r.must(op); res.FilesAffected != int64(len(order)) {
				t.Errorf("the retry changed %d, want %d", res.FilesAffected, len(order))
			}

			for _, p := range order {
				here := r.must(opStat("/m/" + p)).Status.Mode
				e, err := r.space.Open(r.h, "a").Stat(context.Background(), p)
				if err != nil || here != 0o711 || e.Mode&0o777 != 0o711 {
					t.Errorf("%s has mode %o in the namespace and %o in the store, %v", p, here, e.Mode, err)
				}
			}
		})
	}
}

// TestRecursiveChangeSkipsRemoved checks that files removed during a recursive change are neither
// errors nor counted.
func TestRecursiveChangeSkipsRemoved(t *testing.T) {
	testenv.Virtual(t, testRecursiveChangeSkipsRemoved)
}

func testRecursiveChangeSkipsRemoved(t *testing.T) {
	r, a := newAttrRecordingRig(t)
	r.must(opMkdir("/m/d"))

	for i := range 5 {
		r.mustPut(fmt.Sprint("/m/d/", i), "THROUGH")
	}

	a.then = func(path string) error {
		if path == "d/1" {
			for _, p := range []string{"/m/d/2", "/m/d/4"} {
				r.must(opRemove(p, false))
			}
		}
		return nil
	}

	op := opMode("/m/d", 0o700, true)
	op.Sequence = 1 << 20 // The concurrent removals get lower sequence numbers.
	res := r.must(op)
	if res.FilesAffected != 4 { // The count covers /m/d and its files 0, 1 and 3.
		t.Errorf("%d were changed, want 4", res.FilesAffected)
	}

	if want := []string{"d/0", "d/1", "d/3", "d"}; !slices.Equal(a.paths, want) {
		t.Errorf("the store was asked for %q, want %q", a.paths, want)
	}
}
