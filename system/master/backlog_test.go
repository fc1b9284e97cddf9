package master

import (
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
)

// fillCommandQueue creates a directory of files on one worker, and fills that worker's command
// queue so far that one command per file would overflow it.
func (r *rig) fillCommandQueue(files int) (lease uint64, inodes map[uint64]bool) {
	const backlog = 19_999 // The registry's limit is 20,000.
	r.must(opMount("/m", "mem://a", false))

	for i := range files {
		if _, err := r.store(fmt.Sprintf("d/%04d", i), "data"); err != nil {
			r.t.Fatal(err)
		}
	}

	var all []*proto.CachedFile
	inodes = map[uint64]bool{}
	for _, s := range r.must(opList("/m/d")).Entries {
		all = append(all, cachedFile(s.Id, s.Version, false, 0)...)
		inodes[s.Id] = true
	}

	lease = r.registerWorker("w1", all)
	for range backlog {
		r.m.workers.Enqueue("w1", &proto.WorkerCommand{Action: proto.WorkerCommand_UNPIN})
	}
	return lease, inodes
}

// TestTreesWaitForWorkers checks that recursive operations wait for a worker's full command queue
// to drain, so that no command is lost.
func TestTreesWaitForWorkers(t *testing.T) {
	const files = 900
	for name, c := range map[string]struct {
		op   *proto.Operation
		want proto.WorkerCommand_Action
	}{
		"pin": {
			&proto.Operation{
				Kind: &proto.Operation_SetAttribute{
					SetAttribute: &proto.SetAttribute{Path: "/m/d", Recursive: true, Pinned: new(true)},
				},
			}, proto.WorkerCommand_PIN,
		},
		"remove": {opRemove("/m/d", true), proto.WorkerCommand_FREE},
	} {
		t.Run(name, func(t *testing.T) {
			onVirtualTime(t, func(r *rig) {
				lease, missing := r.fillCommandQueue(files)
				if len(missing) != files {
					t.Errorf("the worker holds %d files", len(missing))
				}

				answered := r.start(c.op)
				for range 15 {
					r.sleep(500 * time.Millisecond)
					for sent := range rpc.SplitCommands(r.commands("w1", lease, c.want)) {
						delete(missing, sent.Inode)
					}
				}

				if len(missing) > 0 || !answered.IsSet() {
					t.Errorf("no command arrived for %d files; operation finished: %v", len(missing), answered.IsSet())
				}
			})
		})
	}
}

// TestFreeAndSilentWorker checks that an unresponsive worker with a full command queue delays a
// Free operation only until the worker is declared lost or the caller's deadline passes.
func TestFreeAndSilentWorker(t *testing.T) {
	free := &proto.Operation{Kind: &proto.Operation_Free{Free: &proto.Free{Path: "/m/d/0000"}}}
	for lostAfter, want := range map[time.Duration]dfs.Kind{
		5 * time.Second: dfs.KindOf(nil), time.Hour: dfs.DeadlineExceeded,
	} {
		onVirtualTime(t, func(r *rig) {
			r.fillCommandQueue(3)
			if _, err := r.do(free); dfs.KindOf(err) != want || (err == nil) != (want != dfs.DeadlineExceeded) {
				t.Errorf("workers are lost after %v: %v", lostAfter, err)
			}
		}, func(c *Config) { c.WorkerLostAfter = lostAfter })
	}
}

// TestManyStaleUnpersistedFiles checks that a registration can correct more files than the command
// queue holds.
func TestManyStaleUnpersistedFiles(t *testing.T) {
	testenv.Virtual(t, testManyStaleUnpersistedFiles)
}

func testManyStaleUnpersistedFiles(t *testing.T) {
	var held []*proto.CachedFile
	for i := range uint64(25_000) {
		held = append(held, cachedFile(1<<40+i, 1, true, 0)...)
	}
	if got := newRig(t).corrections(held, proto.WorkerCommand_SET_PERSISTED); len(got) != len(held) {
		t.Errorf("%d of %d files become evictable", len(got), len(held))
	}
}

// TestSinglePinWaitsForWorkers checks that pinning files one by one cannot overflow a queue.
func TestSinglePinWaitsForWorkers(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		lease, _ := r.fillCommandQueue(1)
		answered := r.start(opSet("/m/d/0000", &proto.SetAttribute{Pinned: new(true)}))
		r.sleep(500 * time.Millisecond)
		if answered.IsSet() {
			t.Error("the pin did not wait")
		}

		pins := 0
		for range 15 {
			pins += len(r.commands("w1", lease, proto.WorkerCommand_PIN))
			r.sleep(100 * time.Millisecond)
		}
		if pins != 1 || !answered.IsSet() {
			t.Errorf("%d commands arrived; operation finished: %v", pins, answered.IsSet())
		}
	})
}
