package understore

import (
	"fmt"
	"slices"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/drivers"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// removeFromBucket removes the directory "d", of which the namespace knows nothing.
func removeFromBucket(t *testing.T, server *s3fake.Server) error {
	h := host.NewReal()
	s, err := drivers.Open(t.Context(), h, "s3://bucket", server.Options())
	if err != nil {
		t.Fatal(err)
	}

	r := &TreeRemoval{
		Host: h, Store: s, Mount: &mounttable.Mount{},
		Request: &namespace.Request{Identity: dfs.Identity{User: "root"}, Superuser: "root"},
	}
	top := treeEntry{path: "d", permissions: &inodestore.Inode{Type: dfs.TypeDirectory}}
	if err := r.checkTop(t.Context(), top); err != nil {
		return err
	}
	return r.removeTop(t.Context(), top)
}

func TestRemoveByKeys(t *testing.T) {
	testenv.RunVirtual(t, "directories cost no requests", func(t *testing.T) {
		server := s3fake.Start(t)
		server.Put("d/", "")
		server.Put("d.txt", "beside")
		server.Put("d0/f", "beside")
		for i := range 1500 {
			server.Put(fmt.Sprintf("d/%d/%d/f", i%30, i), "x")
			server.Put(fmt.Sprintf("d/%d/", i%30), "")
		}

		server.Requests()
		err := removeFromBucket(t, server)
		sent, left := server.Requests(), server.Keys()
		if err != nil || len(sent) > 12 || !slices.Equal(left, []string{"d.txt", "d0/f"}) {
			t.Errorf("%v: %d keys are left after %d requests", err, len(left), len(sent))
		}
	})

	for _, key := range []string{"d/m//f", "d/m/../f", "d/m/", "d/m", "d/m/.forebay-snapshots/f"} {
		testenv.RunVirtual(t, "nothing is removed beside "+key, func(t *testing.T) {
			server := s3fake.Start(t)
			for _, key := range []string{"d/a", "d/m.txt", "d/m/f", "d/z", key} {
				server.Put(key, "content")
			}

			if err := removeFromBucket(t, server); err == nil || len(server.Keys()) != 5 {
				t.Errorf("%v: %q are left", err, server.Keys())
			}
		})
	}
}
