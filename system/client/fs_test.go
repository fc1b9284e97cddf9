package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/client/internal/option"
	"github.com/forebay/forebay/system/client/internal/parts"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// tree scripts Stat and List for a small namespace, with pages of two entries.
func tree(files map[string]*pb.FileStatus) func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
	return func(_ context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		op := b.Operations[0]
		if get := op.GetGetStatus(); get != nil {
			if s := files[get.Path]; s != nil {
				return clienttest.Respond(&pb.Result{Status: s}, nil)
			}
			return clienttest.Respond(nil, dfs.Errorf(dfs.NotFound, "stat", get.Path, "there is none"))
		}

		list := op.GetListStatus()
		if list.Path == "/denied" {
			return clienttest.Respond(nil, dfs.Errorf(dfs.PermissionDenied, "list", list.Path, "no"))
		}

		var below []string
		for p := range files {
			if path := dfs.Path(p); p != "/" && path.Parent() == dfs.Path(list.Path) && path.Name() > list.StartAfter {
				below = append(below, p)
			}
		}

		slices.Sort(below)
		r := &pb.Result{}
		for _, p := range below[:min(2, len(below))] {
			r.Entries = append(r.Entries, &pb.FileStatus{
				Path: dfs.Path(p).Name(), Type: files[p].Type, Length: files[p].Length, Mode: files[p].Mode,
			})
		}

		if len(below) > 2 {
			r.NextToken = dfs.Path(below[1]).Name()
		}
		return clienttest.Respond(r, nil)
	}
}

func directory(p string) *pb.FileStatus {
	return &pb.FileStatus{Path: p, Type: pb.FileType(dfs.TypeDirectory), Mode: 0o1755}
}

// TestFSErrors checks the mapping of errors and names to those of io/fs.
func TestFSErrors(t *testing.T) {
	for kind, want := range map[dfs.Kind]error{
		dfs.NotFound: fs.ErrNotExist, dfs.NotDirectory: fs.ErrNotExist, dfs.AlreadyExists: fs.ErrExist,
		dfs.PermissionDenied: fs.ErrPermission,
		dfs.InvalidArgument:  fs.ErrInvalid, dfs.NameTooLong: fs.ErrInvalid, dfs.Unavailable: nil, dfs.Corrupted: nil,
	} {
		cause := dfs.Errorf(kind, "stat", "/a", "x")
		err := fsError("open", "a", cause)
		var pathError *fs.PathError
		if !errors.As(err, &pathError) || pathError.Op != "open" || pathError.Path != "a" || !errors.Is(err, cause) ||
			!dfs.IsKind(err, kind) {
			t.Errorf("%v became %v", kind, err)
		}

		for _, std := range []error{fs.ErrNotExist, fs.ErrExist, fs.ErrPermission, fs.ErrInvalid} {
			if errors.Is(err, std) != (std == want) {
				t.Errorf("%v: is %v: %v", kind, std, errors.Is(err, std))
			}
		}
	}

	if fsError("open", "a", nil) != nil {
		t.Error("fsError(nil) is not nil")
	}

	names := &treeFS{}
	for name, want := range map[string]string{
		".": "/", "a": "/a", "a/b c": "/a/b c", "": "", "/a": "", "a/": "", "../a": "", "a/../b": "", "a//b": "",
		strings.Repeat("x", 256): "",
	} {
		got, err := names.path("open", name)
		if string(got) != want || (err == nil) != (want != "") || (err != nil && !errors.Is(err, fs.ErrInvalid)) {
			t.Errorf("%.20q: %q, %v", name, got, err)
		}
	}
}

// TestFSDirectories checks ReadDir with various counts across pages, and its errors.
func TestFSDirectories(t *testing.T) {
	files := map[string]*pb.FileStatus{"/": directory("/"), "/denied": directory("/denied")}
	for i := range 5 {
		p := fmt.Sprintf("/d/f%d", i)
		files[p] = &pb.FileStatus{Path: p, Length: int64(i), Mode: 0o644, Completed: true}
	}

	files["/d"] = directory("/d")
	inVirtualTime(t, Config{}, clienttest.Scripts{tree(files)}, func(
		_ host.Host, c *Client, _ []*clienttest.FakeMaster,
	) {
		fsys := &treeFS{c: c, ctx: context.Background()}
		open := func(p dfs.Path) *fsDirectory {
			return &fsDirectory{t: fsys, name: string(p[1:]), status: &dfs.FileStatus{Path: p, Type: dfs.TypeDirectory}}
		}
		for _, portions := range [][]int{{1, 1, 1, 1, 1}, {2, 2, 1}, {3, 2}, {5}, {100}, {-1}, {0}, {4, -1}} {
			d := open("/d")
			got := 0
			for _, n := range portions {
				entries, err := d.ReadDir(n)
				if err != nil {
					t.Fatalf("%v: %v", portions, err)
				}

				for _, e := range entries {
					info, err := e.Info()
					if err != nil || e.Name() != fmt.Sprintf("f%d", got) || info.Size() != int64(got) || e.IsDir() {
						t.Errorf("%v: entry %d is %s, %v", portions, got, e.Name(), err)
					}
					got++
				}
			}

			if _, err := d.ReadDir(1); got != 5 || !errors.Is(err, io.EOF) {
				t.Errorf("%v: %d entries, then %v", portions, got, err)
			}
			if rest, err := d.ReadDir(0); len(rest) != 0 || err != nil {
				t.Errorf("%v: ReadDir(0) at the end returned %d entries, %v", portions, len(rest), err)
			}
		}

		d := open("/denied")
		for _, n := range []int{1, -1} {
			if _, err := d.ReadDir(n); !errors.Is(err, fs.ErrPermission) {
				t.Errorf("ReadDir(%d) without permission = %v, want fs.ErrPermission", n, err)
			}
		}

		if _, err := d.Read(make([]byte, 1)); err == nil {
			t.Error("reading a directory succeeded")
		}
		if info, err := d.Stat(); err != nil || !info.IsDir() || d.Close() != nil {
			t.Errorf("stat of a directory: %v", err)
		}
	})
}

// TestFileInfo checks the conversion of a status to an fs.FileInfo.
func TestFileInfo(t *testing.T) {
	stamp := time.Unix(1_700_000_000, 5)
	for mode, want := range map[uint32]fs.FileMode{
		0o644: 0o644, 0o1777: 0o777 | fs.ModeSticky, 0o2755: 0o755 | fs.ModeSetgid, 0o4755: 0o755 | fs.ModeSetuid,
		0o7000: fs.ModeSticky | fs.ModeSetgid | fs.ModeSetuid,
	} {
		for _, kind := range []dfs.FileType{dfs.TypeFile, dfs.TypeDirectory} {
			s := &dfs.FileStatus{Path: "/d/x", Name: "x", Type: kind, Mode: mode, Length: 9, ModTime: stamp}
			info := NewFileInfo(s)
			want := want
			if kind == dfs.TypeDirectory {
				want |= fs.ModeDir
			}
			if info.Mode() != want || info.IsDir() != info.Mode().IsDir() || info.Name() != "x" || info.Size() != 9 ||
				!info.ModTime().Equal(stamp) || info.Sys() != s {
				t.Errorf("%o: %v, want %v", mode, info.Mode(), want)
			}
		}
	}

	if got := NewFileInfo(&dfs.FileStatus{Path: "/", Type: dfs.TypeDirectory}).Name(); got != "." {
		t.Errorf("name of the root = %q, want \".\"", got)
	}
}

// TestListErrors checks that a listing stops at the first error.
func TestListErrors(t *testing.T) {
	asked := 0
	script := func(_ context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		asked++
		if asked == 3 {
			return clienttest.Respond(nil, dfs.Errorf(dfs.NotFound, "list", "/d", "it was removed meanwhile"))
		}
		return clienttest.Respond(&pb.Result{
			Entries: []*pb.FileStatus{{Path: fmt.Sprint("f", asked)}}, NextToken: fmt.Sprint("f", asked),
		}, nil)
	}

	inVirtualTime(t, Config{}, clienttest.Scripts{script}, func(
		_ host.Host, c *Client, masters []*clienttest.FakeMaster,
	) {
		var got []string
		for s, err := range c.List(context.Background(), "/d") {
			if err != nil {
				got = append(got, dfs.KindOf(err).String())
				continue
			}
			got = append(got, string(s.Path))
		}

		if fmt.Sprint(got) != "[/d/f1 /d/f2 not found]" || asked != 3 {
			t.Errorf("listed %v with %d requests", got, asked)
		}
		if after := masters[0].Requests[1].Operations[0].GetListStatus().StartAfter; after != "f1" {
			t.Errorf("StartAfter of the second page = %q, want \"f1\"", after)
		}
	})
}

// TestConfigDefaults checks required fields, defaults, and that options override the Config.
func TestConfigDefaults(t *testing.T) { testenv.Virtual(t, testConfigDefaults) }

func testConfigDefaults(t *testing.T) {
	for _, env := range []parts.Environment{{}, {Host: host.NewReal()}} {
		_, err := newClient(Config{}, env)
		clienttest.WantKind(t, err, dfs.InvalidArgument)
	}

	inVirtualTime(t, Config{WriteType: dfs.WriteThrough, DurableReplicas: 2, BlockSizeBytes: 1 << 20, Timeout: -1},
		clienttest.Scripts{nil}, func(_ host.Host, c *Client, _ []*clienttest.FakeMaster) {
			cfg := c.p.View.Conn.Config
			if cfg.Timeout != DefaultTimeout || cfg.KeepAlive != DefaultKeepAlive ||
				cfg.WorkerListAge != DefaultWorkerListAge ||
				cfg.ReadaheadBytes != DefaultReadaheadBytes ||
				cfg.Coalescer.CallTimeout != DefaultTimeout || cfg.Name == "" {
				t.Errorf("unexpected defaults: %+v", cfg)
			}

			o := *c.defaults
			if o.WriteType != dfs.WriteThrough || o.DurableReplicas != 2 || o.BlockSize != 1<<20 {
				t.Errorf("without options: %+v", o)
			}

			if _, override := o.SyncFields(); override {
				t.Error("the sync interval is overridden without an option")
			}

			o = option.Apply(o, []option.Any{
				WithWriteType(dfs.WriteMustCache), WithReadType(dfs.ReadNoCache), WithBlockSize(7),
				WithDurableReplicas(3), WithReplication(1, 4),
				WithMode(0o600), WithOverwrite(), WithParents(),
				WithSyncInterval(0), WithLocations(),
			})

			want := options{
				ReadType: dfs.ReadNoCache, WriteType: dfs.WriteMustCache, BlockSize: 7, DurableReplicas: 3,
				MinReplicas: 1, MaxReplicas: 4,
				Mode: 0o600, Overwrite: true, Parents: true,
				StatOptions: session.StatOptions{Locations: true, SyncInterval: o.SyncInterval},
			}

			if interval, override := o.SyncFields(); !reflect.DeepEqual(o, want) || interval != 0 || !override {
				t.Errorf("got %+v, want %+v", o, want)
			}
		})
}
