package master

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/persister"
	"github.com/forebay/forebay/system/proto"
)

// TestPersistBackoff checks that a failing file is retried with exponential backoff up to one
// minute, and stays in the report.
func TestPersistBackoff(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lease := r.registerWorker("w1", nil)
		r.heartbeat(&proto.HeartbeatRequest{
			Worker: "w1", Lease: lease, Added: cachedFile(r.writeAsync("/m/f", "w1", 4).Id, 1, true, 0),
		})

		full := dfs.Errorf(dfs.NoSpace, "persist", "f", "the store is full")
		sent := r.h.Now()
		var waits []time.Duration
		for range 10 {
			var c []*proto.WorkerCommand
			for attempts := 0; len(c) == 0; attempts++ {
				if attempts > 4000 {
					r.t.Fatalf("the command was not repeated after waits of %v", waits)
				}
				r.sleep(50 * time.Millisecond)
				c = r.commands("w1", lease, proto.WorkerCommand_PERSIST)
			}

			if len(c) != 1 {
				t.Errorf("%d commands at once, want 1", len(c))
			}

			waits = append(waits, r.h.Now().Sub(sent).Round(time.Second))
			sent = r.h.Now()
			r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease, Persisted: persistResult(c[0], full)})
			r.sleep(10 * time.Millisecond)
			rep, err := r.m.Report(context.Background(), nil)
			if err != nil || rep.ToPersist != 1 ||
				!strings.Contains(strings.Join(rep.Problems, " "), "the store is full") {
				t.Errorf("report %v, %v", rep.GetProblems(), err)
			}
		}

		if got, want := fmt.Sprint(waits), "[0s 1s 2s 4s 8s 16s 32s 1m0s 1m0s 1m0s]"; got != want {
			t.Errorf("commands after %s, want %s", got, want)
		}
	})
}

// TestConflictIsNotUploadedAgain checks that a file whose path another program has taken costs no
// further uploads, and reaches the store once the conflict has ended.
func TestConflictIsNotUploadedAgain(t *testing.T) {
	for name, end := range map[string]func(*rig) (key string){
		"renamed": func(r *rig) string {
			r.must(opRename("/m/f", "/m/g"))
			r.sleep(2 * time.Second)
			return "g"
		},
		"rival removed": func(r *rig) string {
			if _, err := r.ufs([]string{"rm", "f"}); err != nil {
				r.t.Fatal(err)
			}
			r.sleep(70 * time.Second)
			return "f"
		},
	} {
		t.Run(name, func(t *testing.T) { onVirtualTime(t, func(r *rig) { testConflictIsNotUploadedAgain(r, end) }) })
	}
}

func testConflictIsNotUploadedAgain(r *rig, end func(*rig) (key string)) {
	r.must(opMount("/m", "mem://a", false))
	lease := r.registerWorker("w1", nil)
	s := r.writeAsync("/m/f", "w1", 4)
	r.mustStore("f", "theirs")
	r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease, Added: cachedFile(s.Id, 1, true, 0)})

	var uploads atomic.Int32
	var done atomic.Bool
	defer done.Store(true)

	r.h.Go("worker", func() {
		for results := []*proto.PersistResult(nil); !done.Load(); r.sleep(100 * time.Millisecond) {
			response := r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease, Persisted: results})
			results = nil
			for _, c := range response.Commands {
				if c.Action == proto.WorkerCommand_PERSIST {
					uploads.Add(1)
					results = append(results, r.runPersist(c, "mine")...)
				}
			}
		}
	})

	for range 10 {
		r.sleep(15 * time.Second)
		r.must(opStat("/m/f")) // It keeps the session alive.
	}
	if got, _ := r.stored("f"); got != "theirs" || uploads.Load() != 1 {
		r.t.Errorf("after %d uploads the store has %q, want 1 and the other program's", uploads.Load(), got)
	}

	if got, _ := r.stored(end(r)); got != "mine" {
		report, err := r.m.Report(context.Background(), nil)
		r.t.Errorf("after the conflict the store has %q; problems: %q, %v", got, report.GetProblems(), err)
	}
}

// TestLargeFileWaitsForRename checks that a checkpoint is not uploaded to its temporary name.
func TestLargeFileWaitsForRename(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lease := r.registerWorker("w1", nil)
		r.writeAsync("/m/tmp", "w1", 16<<20)
		r.sleep(500 * time.Millisecond)
		r.must(opRename("/m/tmp", "/m/model"))
		r.sleep(time.Second)

		if c := r.commands("w1", lease, proto.WorkerCommand_PERSIST); len(c) != 1 || c[0].UfsPath != "model" {
			t.Errorf("the commands are %v, want one for the new name", c)
		}
	})
}

// TestChangingFileWastesOneUpload checks that a large file is not uploaded between its changes, once
// that has been in vain, and that it is uploaded after the last.
func TestChangingFileWastesOneUpload(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lease := r.registerWorker("w1", nil)
		r.writeAsync("/m/f", "w1", 16<<20)

		var begun []*proto.WorkerCommand
		wait := func(seconds int) {
			for range seconds {
				r.sleep(time.Second)
				begun = append(begun, r.commands("w1", lease, proto.WorkerCommand_PERSIST)...)
			}
		}

		const changes = 8
		for range changes {
			wait(3)
			over := opCreate("/m/f", dfs.WriteAsyncThrough)
			over.GetCreateFile().Overwrite = true
			r.must(opComplete(r.must(over).Status, dfs.WriteAsyncThrough, 16<<20, "w1"))
		}

		wait(8)
		if len(begun) != 2 || begun[1].Version != changes+1 {
			t.Errorf("the commands are %v, want one for the first version and one for the last", begun)
		}
	})
}

// TestPersistLease checks that a PERSIST command without a result is repeated only after
// persister.Lease has passed, or as soon as its worker is lost.
func TestPersistLease(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		first := r.registerWorker("w1", nil)
		s := r.writeAsync("/m/f", "w1", 4)
		r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: first, Added: cachedFile(s.Id, 1, true, 0)})
		r.sleep(time.Second)
		if c := r.commands("w1", first, proto.WorkerCommand_PERSIST); len(c) != 1 {
			r.t.Fatalf("received %v", c)
		}

		began := r.h.Now()
		for r.h.Now().Sub(began) < persister.Lease-5*time.Second {
			r.sleep(time.Second)
			if c := r.commands("w1", first, proto.WorkerCommand_PERSIST); len(c) != 0 {
				r.t.Fatalf("the command was repeated after %v, within its lease", r.h.Now().Sub(began))
			}
		}

		r.sleep(10 * time.Second)
		if c := r.commands("w1", first, proto.WorkerCommand_PERSIST); len(c) != 1 {
			t.Errorf("after the lease: %v", c)
		}

		second := r.registerWorker("w2", cachedFile(s.Id, 1, true, 0))
		for range 40 { // Only w2 sends heartbeats.
			r.sleep(time.Second)
			if c := r.commands("w2", second, proto.WorkerCommand_PERSIST); len(c) == 1 {
				return
			}
		}
		t.Error("the file of a lost worker was not reassigned")
	})
}

// TestPersistReasons checks that the report explains why a file is not persisted.
func TestPersistReasons(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		r.writeAsync("/m/f", "", 4)

		problems := func() string {
			r.sleep(2 * time.Second)
			rep, err := r.m.Report(context.Background(), nil)
			if err != nil {
				t.Error(err)
			}
			return strings.Join(rep.Problems, "\n")
		}

		if got := problems(); !strings.Contains(got, `not persisted yet: /m/f: waiting for workers to register`) {
			t.Errorf("without workers: %s", got)
		}

		r.registerWorker("w1", nil)
		if got := problems(); !strings.Contains(got, `/m/f: no live worker holds its data`) {
			t.Errorf("without a holder: %s", got)
		}
	}, func(c *Config) { c.SafeStart = time.Second })
}

// TestPersistEmptyFile checks that an empty file, which no worker holds, is assigned to a live
// worker.
func TestPersistEmptyFile(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lost := r.registerWorker("w0", nil)
		_ = lost
		r.sleep(DefaultWorkerLostAfter + 5*time.Second) // w0 is now lost.
		lease := r.registerWorker("w1", nil)
		r.writeAsync("/m/empty", "", 0)
		r.sleep(time.Second)
		if c := r.commands("w1", lease, proto.WorkerCommand_PERSIST); len(c) != 1 || c[0].Length != 0 {
			t.Errorf("received %v", c)
		}
	})
}

// TestPersistNewerVersion checks that results for a replaced version do not affect the current one.
func TestPersistNewerVersion(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lease := r.registerWorker("w1", nil)
		r.writeAsync("/m/f", "w1", 4)
		r.sleep(time.Second)
		old := r.commands("w1", lease, proto.WorkerCommand_PERSIST)
		over := opCreate("/m/f", dfs.WriteAsyncThrough)
		over.GetCreateFile().Overwrite = true
		r.must(opComplete(r.must(over).Status, dfs.WriteAsyncThrough, 5, "w1"))
		r.sleep(time.Second)
		c := r.commands("w1", lease, proto.WorkerCommand_PERSIST)
		if len(old) != 1 || len(c) != 1 || c[0].Version != 2 {
			r.t.Fatalf("commands %v, then %v", old, c)
		}

		r.heartbeat(&proto.HeartbeatRequest{
			Worker: "w1", Lease: lease,
			Persisted: persistResult(old[0], dfs.Errorf(dfs.NoSpace, "persist", "", "full")),
		})
		r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease, Persisted: r.runPersist(old[0], "old!")})
		r.sleep(5 * time.Second)
		if s := r.must(opStat("/m/f")).Status; dfs.PersistState(s.Persist) != dfs.ToBePersisted {
			t.Errorf("an old version's report made the new one %v", dfs.PersistState(s.Persist))
		}
		if again := r.commands("w1", lease, proto.WorkerCommand_PERSIST); len(again) != 0 {
			t.Errorf("the outstanding command was repeated: %v", again)
		}

		r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease, Persisted: r.runPersist(c[0], "newer")})
		r.sleep(time.Second)
		if s := r.must(opStat("/m/f")).Status; dfs.PersistState(s.Persist) != dfs.Persisted || s.Fingerprint == "" {
			t.Errorf("status %v", s)
		}
		if got, _ := r.stored("f"); got != "newer" {
			t.Errorf("the store has %q", got)
		}
	})
}

// TestPersistBusyFile checks that a file which changes faster than it can be uploaded still reaches
// the store, and that its writer is not held up for long if it cannot.
func TestPersistBusyFile(t *testing.T) {
	t.Run("overwritten", func(t *testing.T) {
		testPersistBusyFile(t, func(r *rig) {
			over := opCreate("/m/f", dfs.WriteAsyncThrough)
			over.GetCreateFile().Overwrite = true
			over.GetCreateFile().IfInode = r.must(opStat("/m/f")).Status.Id
			r.must(opComplete(r.must(over).Status, dfs.WriteAsyncThrough, 4, "w1"))
		})
	})

	t.Run("replaced", func(t *testing.T) {
		testPersistBusyFile(t, func(r *rig) {
			r.writeAsync("/m/tmp", "w1", 4)
			r.must(opRename("/m/tmp", "/m/f"))
		})
	})
}

func testPersistBusyFile(t *testing.T, change func(*rig)) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lease := r.registerWorker("w1", nil)
		r.writeAsync("/m/f", "w1", 4)

		var uploads, done atomic.Bool
		defer done.Store(true)

		r.h.Go("worker", func() {
			for results := []*proto.PersistResult(nil); !done.Load(); r.sleep(time.Second) {
				response := r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease, Persisted: results})
				results = nil
				for _, c := range response.Commands {
					if c.Action == proto.WorkerCommand_PERSIST && uploads.Load() {
						results = append(results, r.runPersist(c, "data")...)
					}
				}
			}
		})

		for _, working := range []bool{false, true} {
			uploads.Store(working)
			changes, stored := 0, false
			for end := r.h.Now().Add(45 * time.Second); r.h.Now().Before(end); changes++ {
				change(r)
				r.sleep(100 * time.Millisecond)
				_, found := r.stored("f")
				stored = stored || found
			}

			if stored != working || changes < 350 {
				t.Errorf("with uploads %t: the file is stored: %t, after %d changes", working, stored, changes)
			}
		}
	})
}

// TestPersistInRootMount checks the under-store paths of files in a store that is mounted at /.
func TestPersistInRootMount(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.until("the root is mounted", r.m.RootMounted)
		lease := r.registerWorker("w1", nil)
		r.must(opMkdir("/d"))
		r.writeAsync("/d/f", "w1", 4)
		r.sleep(time.Second)
		c := r.commands("w1", lease, proto.WorkerCommand_PERSIST)
		if len(c) != 1 || c[0].UfsPath != "d/f" {
			r.t.Fatalf("received %v", c)
		}

		r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease, Persisted: r.runPersist(c[0], "data")})
		r.sleep(time.Second)
		if s := r.must(opStat("/d/f")).Status; dfs.PersistState(s.Persist) != dfs.Persisted {
			t.Errorf("status %v", s)
		}
	}, func(c *Config) { c.RootURI = "mem://a" })
}

// TestLatePersist checks what happens if a file is moved, removed or overwritten while a worker
// prepares it. The prepared write must be discarded, and must not replace
// whatever is now at the file's old path.
func TestLatePersist(t *testing.T) {
	through := func(r *rig) {
		r.must(r.opCommit(r.begin("/m/f", dfs.WriteThrough), "newer", ""))
	}

	for name, c := range map[string]struct {
		meanwhile func(r *rig)
		want      string // the final content at the path
	}{
		"removed":                  {func(r *rig) { r.must(opRemove("/m/f", false)) }, ""},
		"renamed":                  {func(r *rig) { r.must(opRename("/m/f", "/m/g")) }, ""},
		"overwritten with THROUGH": {through, "newer"},
		"path reused by another program": {func(r *rig) {
			r.must(opRemove("/m/f", false))
			_, _ = r.store("f", "other")
		}, "other"},
		"path reused by another file": {func(r *rig) { r.must(opRename("/m/f", "/m/g")); through(r) }, "newer"},
	} {
		t.Run(name, func(t *testing.T) {
			onVirtualTime(t, func(r *rig) {
				r.must(opMount("/m", "mem://a", false))
				lease := r.registerWorker("w1", nil)
				r.writeAsync("/m/f", "w1", 4)
				r.sleep(time.Second)
				sent := r.commands("w1", lease, proto.WorkerCommand_PERSIST)
				c.meanwhile(r)
				r.heartbeat(&proto.HeartbeatRequest{
					Worker: "w1", Lease: lease, Persisted: r.runPersist(sent[0], "data"),
				})
				r.sleep(time.Second)
				if got, _ := r.stored("f"); got != c.want {
					t.Errorf("the store has %q at the path, want %q", got, c.want)
				}
				if r.prepared.Len() != 0 {
					t.Error("the prepared write is left")
				}
			})
		})
	}
}

// TestPublishOnce checks that a duplicate persist result has no effect, and that the file is
// written again if a result names no prepared write.
func TestPublishOnce(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lease := r.registerWorker("w1", nil)
		r.writeAsync("/m/f", "w1", 4)
		r.sleep(time.Second)
		c := r.commands("w1", lease, proto.WorkerCommand_PERSIST)[0]
		r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease, Persisted: persistResult(c, nil)})
		r.sleep(3 * time.Second)
		again := r.commands("w1", lease, proto.WorkerCommand_PERSIST)
		if s := r.must(opStat("/m/f")).Status; len(again) != 1 || dfs.PersistState(s.Persist) != dfs.ToBePersisted {
			t.Fatalf("after a result without a prepared write: commands %v, status %v", again, s)
		}

		for range 2 {
			r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease, Persisted: r.runPersist(again[0], "data")})
			r.sleep(time.Second)
		}

		if set := r.commands("w1", lease, proto.WorkerCommand_SET_PERSISTED); len(set) != 1 {
			t.Errorf("commands after a duplicate result: %v", set)
		}
		if r.prepared.Len() != 0 {
			t.Error("the duplicate's prepared write remains")
		}
		if got, _ := r.stored("f"); got != "data" {
			t.Errorf("the store has %q", got)
		}
	})
}

// TestPersistAfterRegistration checks that a restarted worker gets its PERSIST commands again
// immediately.
func TestPersistAfterRegistration(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lease := r.registerWorker("w1", nil)
		s := r.writeAsync("/m/f", "w1", 4)
		r.sleep(time.Second)
		if sent := r.commands("w1", lease, proto.WorkerCommand_PERSIST); len(sent) != 1 {
			r.t.Fatalf("received %v", sent)
		}

		r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease}) // Acknowledge the command.
		lease = r.registerWorker("w1", cachedFile(s.Id, 1, true, 0))
		r.sleep(2 * time.Second)
		if sent := r.commands("w1", lease, proto.WorkerCommand_PERSIST); len(sent) != 1 {
			t.Errorf("after registering again it received %v", sent)
		}
	})
}

// TestPersistCommandsAreBounded checks the limit on outstanding commands, and that removed files
// are forgotten.
func TestPersistCommandsAreBounded(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lease := r.registerWorker("w1", nil)
		const extra = 30
		for i := range persister.MaxInFlight.Default + extra {
			r.writeAsync(fmt.Sprintf("/m/%d", i), "w1", 4)
		}

		r.sleep(3 * time.Second)
		sent := r.commands("w1", lease, proto.WorkerCommand_PERSIST)
		if len(sent) != persister.MaxInFlight.Default {
			t.Errorf("%d commands are outstanding, want %d", len(sent), persister.MaxInFlight.Default)
		}

		for _, c := range sent[:extra] {
			r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease, Persisted: r.runPersist(c, "data")})
		}

		r.sleep(3 * time.Second)
		if more := r.commands("w1", lease, proto.WorkerCommand_PERSIST); len(more) != extra {
			t.Errorf("%d more commands after %d results", len(more), extra)
		}

		for i := range persister.MaxInFlight.Default + extra {
			r.must(opRemove(fmt.Sprintf("/m/%d", i), false))
		}

		r.sleep(3 * time.Second)
		p := r.m.leader.Load().persister
		if p.Len() != 0 {
			t.Errorf("the persister still tracks %d removed files", p.Len())
		}
	})
}

// TestOverwrittenUploadsDoNotBlockOthers checks that the upload of a version that has since been
// overwritten stops counting toward the limit when its result arrives.
func TestOverwrittenUploadsDoNotBlockOthers(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lease := r.registerWorker("w1", nil)
		for i := range persister.MaxInFlight.Default + 1 {
			r.writeAsync(fmt.Sprintf("/m/%d", i), "w1", 4)
		}

		r.sleep(3 * time.Second)
		for _, c := range r.commands("w1", lease, proto.WorkerCommand_PERSIST) {
			results := r.runPersist(c, "data")
			over := opCreate("/m/"+c.UfsPath, dfs.WriteAsyncThrough)
			over.GetCreateFile().Overwrite = true
			r.must(opComplete(r.must(over).Status, dfs.WriteAsyncThrough, 5, "w1"))
			r.heartbeat(&proto.HeartbeatRequest{Worker: "w1", Lease: lease, Persisted: results})
		}

		r.sleep(3 * time.Second)
		if sent := r.commands("w1", lease, proto.WorkerCommand_PERSIST); len(sent) != persister.MaxInFlight.Default {
			t.Errorf("%d commands were sent after all uploads had ended", len(sent))
		}
	})
}
