package blockio

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// cachedFile returns an unpersisted file of three blocks.
func cachedFile() *dfs.FileStatus {
	return &dfs.FileStatus{ID: 7, Version: 2, Path: "/f", Name: "f", Length: 2500, BlockSize: 1000, Completed: true}
}

// blockWorld is a fake master that describes the workers and the block locations of one file.
type blockWorld struct {
	workers  string              // in the format of workersResponse
	holders  map[uint32][]string // by block
	status   *pb.FileStatus      // the file's current status; nil if it was removed
	register string              // workers that are not yet registered
	returned map[uint32][]string // if not nil, the holders after the first request
	located  []*pb.LocateBlocks  // requests received
}

func (w *blockWorld) script(_ context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
	switch op := b.Operations[0]; {
	case op.GetListWorkers() != nil:
		all, err := workersResponse(w.workers)
		for _, info := range all.Results[0].Workers {
			info.Registered = !strings.Contains(w.register, info.Id)
		}
		return all, err
	case op.GetLocateBlocks() != nil:
		l := op.GetLocateBlocks()
		w.located = append(w.located, l)
		r := &pb.Result{}
		for i := l.First; i < l.First+l.Count; i++ {
			r.Blocks = append(r.Blocks, &pb.BlockLocations{Index: i, Workers: w.holders[i]})
		}
		if w.returned != nil {
			w.holders = w.returned
		}
		return clienttest.Respond(r, nil)
	case op.GetGetStatus() != nil:
		if w.status == nil {
			return clienttest.Respond(nil, dfs.Errorf(dfs.NotFound, "stat", "/f", "gone"))
		}
		return clienttest.Respond(&pb.Result{Status: w.status}, nil)
	}
	return clienttest.Respond(nil, dfs.Errorf(dfs.Unknown, "execute", "", "unexpected"))
}

// TestCandidates checks the candidates for an unpersisted block, and the error for each reason why
// there may be none.
func TestCandidates(t *testing.T) {
	now := func(version uint64, persist dfs.PersistState) *pb.FileStatus {
		return &pb.FileStatus{
			Id: 7, Version: version, Path: "/f", Length: 2500, BlockSize: 1000,
			Persist: pb.PersistState(persist), UfsPath: "f",
		}
	}

	for name, tt := range map[string]struct {
		world blockWorld
		want  string // the expected worker IDs, sorted
		kind  dfs.Kind
		words string
	}{
		"held by one": {blockWorld{workers: "ABC", holders: map[uint32][]string{1: {"B"}}}, "B", 0, ""},
		"held by two": {
			blockWorld{workers: "ABC", holders: map[uint32][]string{1: {"B", "A"}}}, "AB", 0, "",
		},
		"one of two holders is live": {
			blockWorld{workers: "Ab", holders: map[uint32][]string{1: {"b", "A"}}}, "A", 0, "",
		},
		"only holder is not live": {
			blockWorld{workers: "Ab", holders: map[uint32][]string{1: {"b"}}}, "", dfs.Unavailable, "left or rejoined",
		},
		"replaced": {
			blockWorld{workers: "AB", status: now(3, dfs.NotPersisted)}, "", dfs.Stale, "open the file again",
		},
		"removed":             {blockWorld{workers: "AB"}, "", dfs.Stale, "open the file again"},
		"persisted meanwhile": {blockWorld{workers: "ABCDEF", status: now(2, dfs.Persisted)}, "any four", 0, ""},
		"registering": {
			blockWorld{workers: "AB", status: now(2, dfs.NotPersisted), register: "B"}, "", dfs.Unavailable,
			"still registering",
		},
		"holder returns meanwhile": {
			blockWorld{workers: "AB", status: now(2, dfs.NotPersisted), returned: map[uint32][]string{1: {"B"}}},
			"", dfs.Unavailable, "try again",
		},
		"lost with a worker": {
			blockWorld{workers: "Ab", status: now(2, dfs.NotPersisted)}, "", dfs.DataLost, "start b:1 again",
		},
		"lost": {
			blockWorld{workers: "AB", status: now(2, dfs.ToBePersisted)}, "", dfs.DataLost, "write the file again",
		},
		"persisted, no workers": {
			blockWorld{workers: "ab", status: now(2, dfs.Persisted)}, "", dfs.Unavailable, "no live worker",
		},
	} {
		inVirtualTime(t, session.Config{}, clienttest.Scripts{tt.world.script}, func(
			_ host.Host, c *Client, _ []*clienttest.FakeMaster,
		) {
			file := newContent(c, cachedFile())
			found, err := file.candidates(context.Background(), 1)
			var ids []string
			for _, w := range found {
				ids = append(ids, string(w.ID))
			}

			slices.Sort(ids)
			switch {
			case tt.want == "any four":
				if len(ids) != maxCandidates || err != nil || !file.fileRef().Persisted {
					t.Errorf("%s: %v, %v", name, ids, err)
				}
			case tt.want != "":
				if strings.Join(ids, "") != tt.want || err != nil {
					t.Errorf("%s: %v, %v; want %s", name, ids, err, tt.want)
				}
			case !dfs.IsKind(err, tt.kind) || !strings.Contains(err.Error(), tt.words):
				t.Errorf("%s: got %v, want %v with %q", name, err, tt.kind, tt.words)
			}

			if file.holders[1] != nil && tt.want == "" {
				t.Errorf("%s: the stale holders are still cached", name)
			}
		})
	}
}

// TestHoldersAreCached checks that holders are looked up in batches by inode and version, and that
// their cache is bounded.
func TestHoldersAreCached(t *testing.T) {
	world := blockWorld{workers: "A", holders: map[uint32][]string{}}
	inVirtualTime(t, session.Config{}, clienttest.Scripts{world.script}, func(
		_ host.Host, c *Client, _ []*clienttest.FakeMaster,
	) {
		status := cachedFile()
		status.BlockSize, status.Length = 1, 10_000
		file := newContent(c, status)

		for i := range uint32(10_000) {
			if i != 5 {
				world.holders[i] = []string{"A"}
			}
		}

		for i := range uint32(10_000) {
			if _, _, err := file.holdersOf(context.Background(), i); err != nil {
				t.Fatal(err)
			}
			if len(file.holders) > maxKnownBlocks.Default+locateAtOnce.Default {
				t.Fatalf("holders of %d blocks are cached, which exceeds the limit", len(file.holders))
			}
		}

		if n := len(world.located); n > 10_000/locateAtOnce.Default+4 {
			t.Errorf("%d LocateBlocks calls for 10,000 blocks, want them batched", n)
		}

		for _, l := range world.located {
			if l.Path != "" || l.Inode != 7 || l.Version != 2 || int(l.Count) > locateAtOnce.Default ||
				l.First+l.Count > 10_000 || l.Count == 0 {
				t.Fatalf("invalid LocateBlocks request %v", l)
			}
		}

		asked := len(world.located)
		file.forget(9_999)

		for range 2 {
			_, _, _ = file.holdersOf(context.Background(), 9_999)
		}

		if n := len(world.located) - asked; n != 1 {
			t.Errorf("%d LocateBlocks calls for a forgotten block, want 1", n)
		}
	})
}

// TestBlockAt checks block indexes and ends at the boundaries, including the default block size.
func TestBlockAt(t *testing.T) {
	for _, tt := range []struct {
		size, length, offset int64
		index                uint32
		end                  int64
	}{
		{1000, 2500, 0, 0, 1000}, {1000, 2500, 999, 0, 1000}, {1000, 2500, 1000, 1, 2000}, {1000, 2500, 2499, 2, 2500},
		{1000, 1000, 999, 0, 1000}, {0, 10, 5, 0, 10}, {0, 1 << 40, 64 << 20, 1, 128 << 20},
	} {
		file := &content{status: &dfs.FileStatus{BlockSize: tt.size, Length: tt.length}}
		if index, end := file.blockAt(tt.offset); index != tt.index || end != tt.end {
			t.Errorf("%+v: blockAt = %d, %d", tt, index, end)
		}
		w := &Writer{status: &dfs.FileStatus{BlockSize: tt.size}}
		if index := w.blockIndex(tt.offset); index != tt.index {
			t.Errorf("%+v: blockIndex = %d", tt, index)
		}
	}
}
