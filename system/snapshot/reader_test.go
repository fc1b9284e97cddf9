package snapshot

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot/manifest"
)

const testRoot = "/data/.snapshot/v1"

// newTestReader returns a Reader of entries such as "dir/", "file" and "link>target", in key order.
func newTestReader(t *testing.T, entries ...string) *Reader {
	var only *manifest.Chunk
	b, _ := manifest.NewBuilder(nil, func(c *manifest.Chunk) error { only = c; return nil })
	for _, text := range entries {
		path, target, _ := strings.Cut(text, ">")
		e := &proto.ManifestEntry{Length: 3, Fingerprint: "f", Mode: 0o6777, Inode: 7, Version: 2, BlockSize: 1 << 20}
		if target != "" {
			e = &proto.ManifestEntry{Type: proto.FileType_FILE_TYPE_SYMLINK, Target: []byte(target)}
		} else if strings.HasSuffix(path, "/") {
			e = directoryAt("").ManifestEntry
		}

		if err := b.Add(strings.TrimSuffix(path, "/"), e); err != nil {
			t.Fatal(err)
		}
	}

	root, _ := b.Finish()
	grant := &proto.SnapshotGrant{Snapshot: &proto.DatasetSnapshot{
		Directory: "/data", Name: "v1", Mode: 0o440, Source: &proto.SnapshotSource{Id: 1, Root: root},
	}}

	r, err := NewReader(grant, func(context.Context, *proto.ReadManifestRequest) (*manifest.Chunk, error) {
		return only, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

var follow = &proto.Operation{Kind: &proto.Operation_GetStatus{GetStatus: &proto.GetStatus{Follow: true}}}

func TestPathsStayInTheSnapshot(t *testing.T) {
	r := newTestReader(t, "absolute>/f", "d/", "f", "link>d/", "loop>loop", "out>../v1/f",
		"d/sibling>../f", "d/up>..", "unlisted/f")

	for path, want := range map[string]string{
		"/link/sibling": "/f", "/d/up": "", "/d/up/link": "/d",
		"/absolute": "not found", "/out": "not found", "/unlisted/f": "not found",
		"/f/x": "not a directory", "/loop": "invalid argument", "0/f": "invalid argument",
	} {
		res, err := r.Read(t.Context(), follow, dfs.Path(testRoot+path))
		got := strings.TrimPrefix(res.GetResolved().GetPath(), testRoot)
		if err != nil {
			got = dfs.KindOf(err).String()
		}

		if got != want || (path == "/d/up" && !res.Resolved.Cycle) {
			t.Errorf("%s: got %v, %v; want %q", path, res, err, want)
		}
	}
}

func TestListingHasPages(t *testing.T) {
	r := newTestReader(t, "a", "b/", "c", "d", "b/x")
	list := &proto.ListStatus{Limit: 2}
	op := &proto.Operation{Kind: &proto.Operation_ListStatus{ListStatus: list}}

	for _, next := range []string{"b", ""} {
		res, err := r.Read(t.Context(), op, testRoot)
		if err != nil || len(res.Entries) != 2 || res.NextToken != next {
			t.Fatalf("after %q: got %v, %v", list.StartAfter, res, err)
		}
		list.StartAfter = next
	}
}

func TestManifestGrantsNothing(t *testing.T) {
	r := newTestReader(t, "f")
	for _, imported := range []bool{false, true} {
		r.Grant.Snapshot.Source.Imported = imported
		res, err := r.Read(t.Context(), follow, testRoot+"/f")
		if err != nil || res.Status.Mode != 0o550 || (res.Status.SharedInode == 7) == imported {
			t.Errorf("imported %v: got %v, %v", imported, res, err)
		}
	}
}

func TestPossibleRoots(t *testing.T) {
	got := slices.Collect(PossibleRoots("/.snapshot/.snapshot/a/x.snapshot/b/.snapshot"))
	if want := []dfs.Path{"/.snapshot/.snapshot", "/.snapshot/.snapshot/a"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
