package client_test

import (
	"context"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// call is an API call and the operation that it must send.
type call struct {
	name string
	do   func(ctx context.Context, c *client.Client) error
	want *pb.Operation
	says []string // expected substrings of the error if the master rejects the call
	read bool     // the call is read-only, so it has no sequence number
}

func setAttribute(s *pb.SetAttribute) *pb.Operation {
	return &pb.Operation{Kind: &pb.Operation_SetAttribute{SetAttribute: s}}
}

func setXattr(s *pb.SetXattr) *pb.Operation {
	return &pb.Operation{Kind: &pb.Operation_SetXattr{SetXattr: s}}
}

func remove(r *pb.Remove) *pb.Operation {
	return &pb.Operation{Kind: &pb.Operation_Remove{Remove: r}}
}

// namespaceCalls returns the calls that work on names and attributes.
func namespaceCalls() []call {
	const name = "user.a"
	stamp := time.Unix(12, 34)
	return []call{
		{"mkdir", func(ctx context.Context, c *client.Client) error { return c.Mkdir(ctx, "/a") },
			&pb.Operation{
				Kind: &pb.Operation_MakeDirectory{MakeDirectory: &pb.MakeDirectory{Path: "/a", Mode: 0o755}},
			}, []string{"mkdir", "/a"}, false},
		{"mkdir with options", func(ctx context.Context, c *client.Client) error {
			return c.Mkdir(ctx, "/a", client.WithMode(0o700), client.WithParents(),
				client.WithWriteType(dfs.WriteMustCache))
		}, &pb.Operation{
			Kind: &pb.Operation_MakeDirectory{
				MakeDirectory: &pb.MakeDirectory{Path: "/a", Mode: 0o700, Recursive: true, MustCache: true},
			},
		}, []string{"mkdir"}, false},
		{"rename", func(ctx context.Context, c *client.Client) error { return c.Rename(ctx, "/a", "/b") },
			&pb.Operation{Kind: &pb.Operation_Rename{Rename: &pb.Rename{Source: "/a", Target: "/b"}}},
			[]string{"rename", "/a"}, false},
		{"rename without replacing", func(ctx context.Context, c *client.Client) error {
			return c.Rename(ctx, "/a", "/b", client.WithNoReplace())
		},
			&pb.Operation{
				Kind: &pb.Operation_Rename{Rename: &pb.Rename{Source: "/a", Target: "/b", NoReplace: true}},
			}, []string{"rename", "/a"}, false},
		{"rename with WithIfVersion", func(ctx context.Context, c *client.Client) error {
			return c.Rename(ctx, "/a", "/b", client.WithIfVersion(dfs.FileVersion{Inode: 5, Version: 2}))
		}, &pb.Operation{
			Kind: &pb.Operation_Rename{Rename: &pb.Rename{Source: "/a", Target: "/b", Inode: 5, Version: 2}},
		}, []string{"rename", "/a"}, false},
		{"unlink a specific version", func(ctx context.Context, c *client.Client) error {
			return c.Remove(ctx, "/a",
				client.RemoveOptions{FileOnly: true, Only: dfs.FileVersion{Inode: 5, Version: 2}})
		}, remove(&pb.Remove{Path: "/a", File: true, Inode: 5, Version: 2}), []string{"remove", "/a"}, false},
		{"remove", func(ctx context.Context, c *client.Client) error {
			return c.Remove(ctx, "/a", client.RemoveOptions{})
		},
			remove(&pb.Remove{Path: "/a"}), []string{"remove", "/a"}, false},
		{"rmdir", func(ctx context.Context, c *client.Client) error {
			return c.Remove(ctx, "/a", client.RemoveOptions{DirectoryOnly: true})
		},
			remove(&pb.Remove{Path: "/a", Directory: true}), []string{"remove"}, false},
		{"unlink", func(ctx context.Context, c *client.Client) error {
			return c.Remove(ctx, "/a", client.RemoveOptions{FileOnly: true})
		},
			remove(&pb.Remove{Path: "/a", File: true}), []string{"remove"}, false},
		{"remove a tree from the cache", func(ctx context.Context, c *client.Client) error {
			return c.Remove(ctx, "/a", client.RemoveOptions{Recursive: true, CacheOnly: true})
		}, remove(&pb.Remove{Path: "/a", Recursive: true, CacheOnly: true}), []string{"remove"}, false},
		{"pin", func(ctx context.Context, c *client.Client) error { return c.Pin(ctx, "/a") },
			setAttribute(&pb.SetAttribute{Path: "/a", Recursive: true, Pinned: new(true)}),
			[]string{"set attributes", "/a"}, false},
		{"unpin", func(ctx context.Context, c *client.Client) error { return c.Unpin(ctx, "/a") },
			setAttribute(&pb.SetAttribute{Path: "/a", Recursive: true, Pinned: new(false)}),
			[]string{"set attributes"}, false},
		{"times and owner", func(ctx context.Context, c *client.Client) error {
			return c.SetAttr(ctx, "/a",
				client.Attributes{ModTime: &stamp, Owner: new("o"), Group: new(""), Mode: new(uint32(0))})
		}, setAttribute(&pb.SetAttribute{
			Path: "/a", ModTime: new(int64(12_000_000_034)), Owner: new("o"), Group: new(""), Mode: new(uint32(0)),
		}), []string{"set attributes"}, false},
		{"set xattr", func(ctx context.Context, c *client.Client) error {
			return c.SetXattr(ctx, "/a", name, []byte("v"), client.XattrAny)
		},
			setXattr(&pb.SetXattr{Path: "/a", Name: name, Value: []byte("v")}), []string{"set xattr", "/a"}, false},
		{"create xattr", func(ctx context.Context, c *client.Client) error {
			return c.SetXattr(ctx, "/a", name, nil, client.XattrCreate)
		},
			setXattr(&pb.SetXattr{Path: "/a", Name: name, Create: true}), []string{"set xattr"}, false},
		{"replace xattr", func(ctx context.Context, c *client.Client) error {
			return c.SetXattr(ctx, "/a", name, nil, client.XattrReplace)
		},
			setXattr(&pb.SetXattr{Path: "/a", Name: name, Replace: true}), []string{"set xattr"}, false},
		{"remove xattr", func(ctx context.Context, c *client.Client) error { return c.RemoveXattr(ctx, "/a", name) },
			setXattr(&pb.SetXattr{Path: "/a", Name: name, Remove: true}), []string{"remove xattr"}, false},
		{"stat", func(ctx context.Context, c *client.Client) error { _, err := c.Stat(ctx, "/a"); return err },
			&pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: &pb.GetStatus{Path: "/a"}}},
			[]string{"stat", "/a"}, true},
		{"stat with sync and locations", func(ctx context.Context, c *client.Client) error {
			_, err := c.Stat(ctx, "/a", client.WithSyncInterval(0), client.WithLocations())
			return err
		}, &pb.Operation{
			Kind: &pb.Operation_GetStatus{GetStatus: &pb.GetStatus{Path: "/a", SyncOverride: true, Locations: true}},
		}, []string{"stat"}, true},
	}
}

// clusterCalls returns the administrative and cache management calls.
func clusterCalls(t *testing.T) []call {
	counts := func(name string, n int64, err error) error {
		if err == nil && n != 7 {
			t.Errorf("%s: count %d, want 7", name, n)
		}
		return err
	}

	return []call{
		{"mount", func(ctx context.Context, c *client.Client) error {
			return admin.For(c).Mount(ctx,
				admin.Mount{
					ID: 99, Path: "/m", URI: "s3://b", ReadOnly: true, Shared: true,
					Options: map[string]string{"k": "v"}, SyncInterval: -1,
				})
		}, &pb.Operation{
			Kind: &pb.Operation_Mount{
				Mount: &pb.MountUfs{
					Path: "/m", Uri: "s3://b", ReadOnly: true, Shared: true,
					Options: map[string]string{"k": "v"}, SyncInterval: -1,
				},
			},
		},
			[]string{"mount", "/m"}, false},
		{"unmount", func(ctx context.Context, c *client.Client) error { return admin.For(c).Unmount(ctx, "/m") },
			&pb.Operation{Kind: &pb.Operation_Unmount{Unmount: &pb.UnmountUfs{Path: "/m"}}},
			[]string{"unmount", "/m"}, false},
		{"change mount", func(ctx context.Context, c *client.Client) error {
			return admin.For(c).ChangeMount(ctx, "/m", true, "/n")
		},
			&pb.Operation{
				Kind: &pb.Operation_ChangeMount{ChangeMount: &pb.ChangeMount{Path: "/m", ReadOnly: true, Swap: "/n"}},
			}, []string{"change mount", "/m"}, false},
		{"free", func(ctx context.Context, c *client.Client) error {
			n, err := c.Free(ctx, "/a", client.FreeOptions{})
			return counts("free", n, err)
		}, &pb.Operation{Kind: &pb.Operation_Free{Free: &pb.Free{Path: "/a"}}},
			[]string{"free", "/a"}, false},
		{"forced free", func(ctx context.Context, c *client.Client) error {
			n, err := c.Free(ctx, "/a", client.FreeOptions{Force: true})
			return counts("free", n, err)
		}, &pb.Operation{Kind: &pb.Operation_Free{Free: &pb.Free{Path: "/a", Force: true}}}, []string{"free"}, false},
		{"persist", func(ctx context.Context, c *client.Client) error {
			n, err := c.Persist(ctx, "/a")
			return counts("persist", n, err)
		}, &pb.Operation{Kind: &pb.Operation_Persist{Persist: &pb.Persist{Path: "/a"}}},
			[]string{"persist", "/a"}, false},
		{"load", func(ctx context.Context, c *client.Client) error {
			n, err := c.LoadMetadata(ctx, "/a", true)
			return counts("load", n, err)
		}, &pb.Operation{Kind: &pb.Operation_Load{Load: &pb.Load{Path: "/a", Recursive: true}}},
			[]string{"load metadata", "/a"}, false},
		{"locate", func(ctx context.Context, c *client.Client) error { _, err := c.Locate(ctx, "/a"); return err },
			&pb.Operation{Kind: &pb.Operation_LocateBlocks{LocateBlocks: &pb.LocateBlocks{Path: "/a"}}},
			[]string{"locate", "/a"}, true},
		{"list mounts", func(ctx context.Context, c *client.Client) error {
			_, err := admin.For(c).Mounts(ctx)
			return err
		}, clienttest.ARead(), []string{"list mounts"}, true},
		{"list workers", func(ctx context.Context, c *client.Client) error {
			_, err := admin.For(c).Workers(ctx)
			return err
		},
			&pb.Operation{Kind: &pb.Operation_ListWorkers{ListWorkers: &pb.ListWorkers{}}},
			[]string{"list workers"}, true},
	}
}

// TestCallsSendOperations checks that each call sends exactly the expected operation, with a
// sequence number only for mutations, and that errors keep their kind and name the call.
func TestCallsSendOperations(t *testing.T) {
	for _, tt := range append(namespaceCalls(), clusterCalls(t)...) {
		refused := false
		script := clienttest.SessionsThen(func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
			if refused {
				return clienttest.Respond(nil, dfs.Errorf(dfs.PermissionDenied, "execute", "", "not for you"))
			}
			result := &pb.Result{FilesAffected: 7, FilesListed: 7, Status: &pb.FileStatus{Path: "/a"}}
			return clienttest.Respond(result, nil)
		})

		client.InVirtualTime(t, client.Config{}, clienttest.Scripts{script}, func(
			_ host.Host, c *client.Client, masters []*clienttest.FakeMaster,
		) {
			if err := tt.do(context.Background(), c); err != nil {
				t.Errorf("%s: %v", tt.name, err)
				return
			}

			last := masters[0].Requests[len(masters[0].Requests)-1].Operations
			got := proto.Clone(last[0]).(*pb.Operation)
			if clienttest.IsMutation(got) == tt.read || len(last) != 1 {
				t.Errorf("%s: %d operations, the first with sequence %d", tt.name, len(last), got.Sequence)
			}

			got.Sequence = 0
			if !proto.Equal(got, tt.want) {
				t.Errorf("%s: sent %v, want %v", tt.name, got, tt.want)
			}

			refused = true
			err := tt.do(context.Background(), c)
			clienttest.WantKind(t, err, dfs.PermissionDenied)

			for _, word := range append(tt.says, "not for you") {
				if err == nil || !strings.Contains(err.Error(), word) {
					t.Errorf("%s: error %v does not contain %q", tt.name, err, word)
				}
			}
		})
	}
}

// TestMissingStatus checks that a response without the requested status is an error.
func TestMissingStatus(t *testing.T) {
	script := clienttest.SessionsThen(func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		return clienttest.Respond(&pb.Result{}, nil)
	})
	client.InVirtualTime(t, client.Config{}, clienttest.Scripts{script}, func(
		_ host.Host, c *client.Client, _ []*clienttest.FakeMaster,
	) {
		ctx := context.Background()
		_, statErr := c.Stat(ctx, "/a")
		_, createErr := c.Create(ctx, "/a")
		_, existsErr := c.Exists(ctx, "/a")
		_, xattrErr := c.Xattr(ctx, "/a", "n")
		for name, err := range map[string]error{
			"stat": statErr, "create": createErr, "exists": existsErr, "xattr": xattrErr,
		} {
			if !dfs.IsKind(err, dfs.Unknown) || !strings.Contains(err.Error(), "see its log") {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

// TestExistence checks that Exists returns false only for NotFound and NotDirectory, and an error
// otherwise.
func TestExistence(t *testing.T) {
	for kind, answered := range map[dfs.Kind]bool{
		dfs.NotFound: true, dfs.NotDirectory: true, dfs.PermissionDenied: false, dfs.Corrupted: false,
		dfs.InvalidArgument: false,
	} {
		script := func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
			return clienttest.Respond(nil, dfs.Errorf(kind, "stat", "/a", "x"))
		}
		client.InVirtualTime(t, client.Config{}, clienttest.Scripts{script}, func(
			_ host.Host, c *client.Client, _ []*clienttest.FakeMaster,
		) {
			there, err := c.Exists(context.Background(), "/a")
			if there || (err == nil) != answered {
				t.Errorf("%v: exists %v, %v", kind, there, err)
			}
		})
	}
}

// TestClusterResponses checks the conversion of mounts, workers and block locations, and that
// failed tiers do not count toward capacity.
func TestClusterResponses(t *testing.T) {
	script := func(_ context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		return clienttest.Respond(&pb.Result{
			Mounts: []*pb.Mount{
				{Id: 3, Path: "/m", Uri: "file:///d", ReadOnly: true, Shared: true,
					Options: map[string]string{"a": "b"}, SyncInterval: int64(time.Minute)},
			},
			Workers: []*pb.WorkerInfo{
				{Id: "w", Address: "h:1", Live: true, Registered: true, LastHeartbeat: 5, Started: 4, Version: "v",
					Blocks: 6, Tiers: []*pb.TierInfo{
						{Name: "MEM", CapacityBytes: 100, UsedBytes: 10},
						{Name: "SSD", CapacityBytes: 1000, UsedBytes: 200},
						{Name: "HDD", CapacityBytes: 5000, UsedBytes: 3000, Failed: true}}},
			},
			Blocks: []*pb.BlockLocations{{Index: 0, Workers: []string{"w", "x"}}, {Index: 2}},
		}, nil)
	}

	client.InVirtualTime(t, client.Config{}, clienttest.Scripts{script}, func(
		_ host.Host, c *client.Client, _ []*clienttest.FakeMaster,
	) {
		ctx := context.Background()
		mounts, err := admin.For(c).Mounts(ctx)
		want := []admin.Mount{
			{ID: 3, Path: "/m", URI: "file:///d", ReadOnly: true, Shared: true, Options: map[string]string{"a": "b"},
				SyncInterval: time.Minute},
		}
		if err != nil || !reflect.DeepEqual(mounts, want) {
			t.Errorf("mounts %+v, %v", mounts, err)
		}

		workers, err := admin.For(c).Workers(ctx)
		if err != nil || len(workers) != 1 {
			t.Fatalf("workers %+v, %v", workers, err)
		}

		w := workers[0]
		if w.ID != "w" || w.Address != "h:1" || !w.Live || !w.Registered || w.LastHeartbeat.UnixNano() != 5 ||
			w.Started.UnixNano() != 4 || w.Version != "v" || w.Blocks != 6 {
			t.Errorf("unexpected worker %+v", w)
		}
		if w.CapacityBytes() != 1100 || w.UsedBytes() != 210 || len(w.Tiers) != 3 {
			t.Errorf("worker uses %d of %d bytes in %d tiers, want 210 of 1100 in 3",
				w.UsedBytes(), w.CapacityBytes(), len(w.Tiers))
		}

		blocks, err := c.Locate(ctx, "/f")
		if err != nil || fmt.Sprint(blocks) != "[{0 [w x] false} {2 [] false}]" {
			t.Errorf("blocks %v, %v", blocks, err)
		}
	})
}
