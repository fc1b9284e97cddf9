package fuse

import (
	"encoding/binary"
	"fmt"
	"slices"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/testenv"
)

// TestListingDuringChanges checks that a listing has each unchanged entry once, if the application
// takes one entry of each reply and changes the directory in between.
func TestListingDuringChanges(t *testing.T) {
	for name, change := range map[string]func(t *testing.T, f *testFS, dir fuse.InHeader, listed string){
		"removals": func(t *testing.T, f *testFS, dir fuse.InHeader, listed string) {
			wantStatus(t, fuse.OK, f.Unlink(nil, &dir, listed))
		},
		"additions": func(t *testing.T, f *testFS, _ fuse.InHeader, listed string) {
			ok(t, f.c.WriteFile(t.Context(), "/d/early-"+listed, nil))
		},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			f := unmounted(t, cluster(t))
			want := []string{"f0", "f1", "f2", "f3"}
			for _, name := range want {
				ok(t, f.c.WriteFile(t.Context(), "/d/"+name, nil, client.WithParents()))
			}

			in := f.openDir(t, "d")
			var got []string
			for len(got) <= len(want) {
				name := f.readEntry(t, in)
				if name == "" {
					break
				}
				got = append(got, name)
				change(t, f, in.InHeader, name)
			}

			if !slices.Equal(got, want) {
				t.Errorf("listed %q, want %q", got, want)
			}
		})
	}
}

// TestListingFollowsRename checks that a listing fetches its next page from the directory's new
// path.
func TestListingFollowsRename(t *testing.T) { testenv.Virtual(t, testListingFollowsRename) }

func testListingFollowsRename(t *testing.T) {
	const entries = 1010 // more than a page
	f := unmounted(t, cluster(t))
	for i := range entries {
		ok(t, f.c.Mkdir(t.Context(), fmt.Sprint("/d/", i), client.WithParents()))
	}

	in := f.openDir(t, "d")
	in.Size = 32 // room for one entry
	f.readEntry(t, in)
	rename := &fuse.RenameIn{InHeader: fuse.InHeader{NodeId: rootNode}, Newdir: rootNode}
	wantStatus(t, fuse.OK, f.Rename(nil, rename, "d", "e"))

	count := 1
	for f.readEntry(t, in) != "" {
		count++
	}
	if count != entries {
		t.Errorf("listed %d entries, want %d", count, entries)
	}
}

// TestListingFailsAfterRemoteRename checks that a listing which cannot continue does not look
// complete. The C library takes ENOENT for the end of a directory.
func TestListingFailsAfterRemoteRename(t *testing.T) {
	testenv.Virtual(t, testListingFailsAfterRemoteRename)
}

func testListingFailsAfterRemoteRename(t *testing.T) {
	f := unmounted(t, cluster(t))
	ok(t, f.c.Mkdir(t.Context(), "/d/entry", client.WithParents()))

	in := f.openDir(t, "d")
	ok(t, f.c.Rename(t.Context(), "/d", "/e"))
	out := fuse.NewDirEntryList(make([]byte, in.Size), in.Offset)
	wantStatus(t, fuse.Status(syscall.ESTALE), f.ReadDir(nil, in, out))
}

// TestListingKeepsEntriesBeforeFailure checks that a reply which has entries succeeds, and that the
// next request reports the error. The kernel never forgets the nodes of a failed reply.
func TestListingKeepsEntriesBeforeFailure(t *testing.T) {
	testenv.Virtual(t, testListingKeepsEntriesBeforeFailure)
}

func testListingKeepsEntriesBeforeFailure(t *testing.T) {
	const entries = 1010 // more than a page
	f := unmounted(t, cluster(t))
	for i := range entries {
		ok(t, f.c.Mkdir(t.Context(), fmt.Sprint("/d/", i), client.WithParents()))
	}

	in := f.openDir(t, "d")
	in.Size = 32 // room for one entry
	f.readEntry(t, in)
	ok(t, f.c.Rename(t.Context(), "/d", "/e"))

	in.Size = 1 << 20
	out := fuse.NewDirEntryList(make([]byte, in.Size), in.Offset)
	wantStatus(t, fuse.OK, f.ReadDirPlus(nil, in, out))
	if out.Offset <= in.Offset || out.Offset >= entries {
		t.Fatalf("the reply ends at offset %d, want the end of the first page", out.Offset)
	}

	in.Offset = out.Offset
	out = fuse.NewDirEntryList(make([]byte, in.Size), in.Offset)
	wantStatus(t, fuse.Status(syscall.ESTALE), f.ReadDirPlus(nil, in, out))
}

// openDir opens a directory in the root, and returns the request for its entries after "..".
func (f *testFS) openDir(t *testing.T, name string) *fuse.ReadIn {
	var entry fuse.EntryOut
	wantStatus(t, fuse.OK, f.Lookup(nil, &fuse.InHeader{NodeId: rootNode}, name, &entry))

	var open fuse.OpenOut
	dir := fuse.InHeader{NodeId: entry.NodeId}
	wantStatus(t, fuse.OK, f.OpenDir(nil, &fuse.OpenIn{InHeader: dir}, &open))
	return &fuse.ReadIn{InHeader: dir, Fh: open.Fh, Offset: 2, Size: 4096}
}

// readEntry sends a READDIR, and advances in past the first entry of the reply. It returns that
// entry's name, or "" at the end.
func (f *testFS) readEntry(t *testing.T, in *fuse.ReadIn) string {
	out := fuse.NewDirEntryList(make([]byte, in.Size), in.Offset)
	wantStatus(t, fuse.OK, f.ReadDir(nil, in, out))

	dirent := out.Bytes()
	if len(dirent) == 0 {
		return ""
	}
	in.Offset = binary.NativeEndian.Uint64(dirent[8:])
	return string(dirent[24:][:binary.NativeEndian.Uint32(dirent[16:])])
}
