package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

const (
	passCatchUp = proto.MigrationPass_MIGRATION_PASS_CATCH_UP
	passFinal   = proto.MigrationPass_MIGRATION_PASS_FINAL
	passCache   = proto.MigrationPass_MIGRATION_PASS_CACHE
)

// migrated is the content of the old store.
var migrated = store.Dataset{Dir: "d%02d", File: "f%02d", Files: 12, PerDir: 4, Size: 1 << 20}

// migration is a cluster whose mount /m is to be migrated from one store to another.
type migration struct {
	*testCluster
	admin.Migration
	from, to *store.Store
	id       uint64
}

func newMigration(t *testing.T, cfg Config) *migration {
	t.Helper()
	slow := store.Latency{Median: 300 * time.Millisecond, P99: 400 * time.Millisecond}
	cfg.Store = store.Model{Latency: store.Latencies{store.List: slow, store.Open: slow}}
	cfg.Jobs = true
	m := &migration{testCluster: newTestCluster(t, 1, cfg), Migration: admin.Migration{Path: "/m"}}

	from, uri, fromErr := m.c.AddStore("old")
	to, newURI, toErr := m.c.AddStore("new")
	if err := errors.Join(fromErr, toErr, from.Declare(migrated)); err != nil {
		t.Fatal(err)
	}

	m.from, m.to = from, to
	m.URI = newURI
	m.step("mount", func(ctx context.Context) error {
		return admin.For(m.client).Mount(ctx, admin.Mount{Path: "/m", URI: uri, SyncInterval: dfs.SyncAuto})
	})
	return m
}

func (m *migration) start() {
	m.t.Helper()
	spec := &proto.JobSpec{Verify: true}
	m.step("prepare", func(ctx context.Context) error { return m.Prepare(ctx, m.client, spec) })
	m.id = m.submitJob(spec)
}

// reach returns soon after the job has begun a pass.
func (m *migration) reach(pass proto.MigrationPass) {
	m.t.Helper()
	m.step("reach "+pass.String(), func(ctx context.Context) error {
		for {
			j, err := admin.For(m.client).Job(ctx, m.id)
			if err != nil || j.Pass == pass {
				return err
			}
			if j.Pass > pass || j.Finished != 0 {
				return fmt.Errorf("the job is %v", j)
			}
			if err := m.n.Sleep(ctx, 5*time.Millisecond); err != nil {
				return err
			}
		}
	})
}

// wantEnd checks the job's final state, and that /m is then writable and stored in want.
func (m *migration) wantEnd(state proto.JobState, want *store.Store) {
	m.t.Helper()
	if j := m.waitForJob(m.id); j.State != state {
		m.t.Fatalf("the job is %v, want %v", j, state)
	}

	m.advance(2 * time.Second)
	name := fmt.Sprint("after", m.id)
	m.step("mkdir", func(ctx context.Context) error { return m.client.Mkdir(ctx, "/m/"+name) })
	if _, err := want.Peek(name); err != nil {
		m.t.Errorf("/m has the wrong store: %v", err)
	}
}

// wantCopies checks the content and the time of the original files in the new store.
func (m *migration) wantCopies() {
	m.t.Helper()
	for i := range migrated.Files {
		original, _ := m.from.Peek(migrated.Path(i))
		copied, err := m.to.Peek(migrated.Path(i))
		if err != nil || !m.to.HasContent(migrated.Path(i), migrated.Content(i), migrated.Size) ||
			!copied.ModTime.Equal(original.ModTime) {
			m.t.Errorf("the copy of %+v is %+v, %v", original, copied, err)
		}
	}
}

// countReads returns a function that returns the bytes that were read of the original files in s.
func countReads(s *store.Store) func() int64 {
	var counters []*int64
	for i := range migrated.Files {
		counters = append(counters, s.CountReadBytes(migrated.Path(i)))
	}

	return func() (bytes int64) {
		for _, n := range counters {
			bytes += *n
		}
		return bytes
	}
}

// TestMigrationSurvives checks that no acknowledged write is lost if the leader and all executors
// crash in any pass.
func TestMigrationSurvives(t *testing.T) {
	for pass := range passCache + 1 {
		t.Run(pass.String(), func(t *testing.T) {
			m := newMigration(t, Config{Masters: 3, Workers: 2})
			m.runJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/m"}})

			var acknowledged []string
			stop := false
			m.n.Go("write", func() {
				ctx := context.Background()
				for i := 0; !stop && m.n.Sleep(ctx, 200*time.Millisecond) == nil; i++ {
					if name := fmt.Sprint("w", i); m.client.WriteFile(ctx, "/m/"+name, []byte(name)) == nil {
						acknowledged = append(acknowledged, name)
					}
				}
			})

			m.start()
			m.reach(pass)
			leader := m.c.Leader()
			m.c.CrashMaster(leader)
			m.c.Workers[0].Crash()
			m.c.Workers[1].Crash()
			m.advance(3 * time.Second)
			m.restart(leader, 0, 1)

			m.wantEnd(proto.JobState_JOB_DONE, m.to)
			stop = true
			m.wantCopies()
			for _, name := range acknowledged {
				if e, err := m.to.Peek(name); err != nil || e.Size != int64(len(name)) {
					t.Errorf("%s was acknowledged, and the new store has %+v, %v", name, e, err)
				}
			}
		})
	}
}

// TestFrozenMigrationCopiesOnlyChanges checks that the files are verified before the mount becomes
// read-only, and that all kinds of late change reach the new store.
func TestFrozenMigrationCopiesOnlyChanges(t *testing.T) {
	m := newMigration(t, Config{Workers: 2})
	m.step("write", func(ctx context.Context) (err error) {
		for _, p := range []string{"/m/gone/f", "/m/dir/f", "/m/file", "/m/changed"} {
			err = errors.Join(err, m.client.WriteFile(ctx, p, []byte("first"), client.WithParents()))
		}
		return err
	})

	oldReads, newReads := countReads(m.from), countReads(m.to)
	m.start()
	m.reach(passCatchUp)

	m.step("change", func(ctx context.Context) error {
		_, err := admin.For(m.client).ControlJob(ctx, m.id, proto.ControlJobRequest_PAUSE)
		for _, p := range []string{"/m/gone", "/m/dir", "/m/file"} {
			_, removeErr := admin.For(m.client).RunJob(ctx, &proto.JobSpec{Kind: job.Remove, Paths: []string{p}})
			err = errors.Join(err, removeErr)
		}
		for _, p := range []string{"/m/dir", "/m/file/f", "/m/changed"} {
			err = errors.Join(err, m.client.WriteFile(ctx, p, []byte("second"), client.WithParents(),
				client.WithWriteType(dfs.WriteMustCache)))
		}

		_, resumeErr := admin.For(m.client).ControlJob(ctx, m.id, proto.ControlJobRequest_RESUME)
		return errors.Join(err, resumeErr)
	})

	m.reach(passFinal)
	before := oldReads() + newReads()
	if all := int64(migrated.Files) * migrated.Size; newReads() != all {
		t.Errorf("%d of %d bytes were verified before the mount became read-only", newReads(), all)
	}

	m.wantEnd(proto.JobState_JOB_DONE, m.to)
	if again := oldReads() + newReads() - before; again != 0 {
		t.Errorf("%d bytes of unchanged files were read again", again)
	}

	m.wantCopies()
	for _, p := range []string{"dir", "file/f", "changed"} {
		if e, err := m.to.Peek(p); err != nil || e.Size != int64(len("second")) {
			t.Errorf("%s is %+v, %v", p, e, err)
		}
	}
	if e, err := m.to.Peek("gone"); err == nil {
		t.Errorf("the new store still has %+v", e)
	}
}

// TestMigrationKeepsCacheWarm checks that the cached files are hits afterwards, also if the cache
// cannot hold them twice.
func TestMigrationKeepsCacheWarm(t *testing.T) {
	const cachedFiles = 8 // those in d00 and d01
	for _, capacity := range []int64{64 << 20, 12 << 20} {
		m := newMigration(t, Config{Workers: 1, WorkerBytes: capacity})
		m.step("pin", func(ctx context.Context) error { return m.client.Pin(ctx, "/m/d00") })
		m.runJob(&proto.JobSpec{Kind: job.Load, Paths: []string{"/m/d00", "/m/d01"}})

		m.start()
		m.wantEnd(proto.JobState_JOB_DONE, m.to)
		if n := m.blocksOnWorkers(); n != cachedFiles {
			t.Errorf("with %d bytes of cache, the worker has %d blocks", capacity, n)
		}

		reads := countReads(m.to)
		m.step("read", func(ctx context.Context) (err error) {
			for i := 0; i < cachedFiles && err == nil; i++ {
				_, err = m.client.ReadFile(ctx, "/m/"+migrated.Path(i))
			}
			return err
		})
		if reads() != 0 {
			t.Errorf("with %d bytes of cache, %d bytes were misses", capacity, reads())
		}
	}
}

// TestStoppedMigrationThaws checks that a frozen mount refuses changes and says why, that it needs
// no executor to become writable again, and that it is then never switched.
func TestStoppedMigrationThaws(t *testing.T) {
	m := newMigration(t, Config{Masters: 3, Workers: 1})
	m.start()
	m.reach(passFinal)
	m.c.Workers[0].Crash()

	m.step("change", func(ctx context.Context) error {
		for _, err := range []error{
			m.client.Mkdir(ctx, "/m/new"), m.client.Pin(ctx, "/m/d00/f00"),
			m.client.SetXattr(ctx, "/m/d00", "user.a", nil, client.XattrAny),
		} {
			if !dfs.IsKind(err, dfs.ReadOnly) || !strings.Contains(err.Error(), "job 1") {
				t.Errorf("a change of a frozen mount: %v", err)
			}
		}

		_, err := admin.For(m.client).ControlJob(ctx, m.id, proto.ControlJobRequest_CANCEL)
		return err
	})

	leader := m.c.Leader()
	m.c.CrashMaster(leader)
	m.wantEnd(proto.JobState_JOB_CANCELED, m.from)

	m.restart(leader, 0)
	m.start()
	m.reach(passFinal)
	m.step("make writable", func(ctx context.Context) error {
		return admin.For(m.client).UpdateMount(ctx, "/m", admin.MountUpdate{ReadOnly: new(false)})
	})
	m.wantEnd(proto.JobState_JOB_FAILED, m.from)

	m.start()
	m.wantEnd(proto.JobState_JOB_DONE, m.to)
	m.wantCopies()
}

// TestMigrationStepsNeedTheirJob checks that naming a job does not let an executor change a mount
// in any other way than that job has to.
func TestMigrationStepsNeedTheirJob(t *testing.T) {
	m := newMigration(t, Config{Workers: 1})
	refuse := func(when string, ops ...*proto.ChangeMount) {
		m.step(when, func(ctx context.Context) error {
			for _, op := range ops {
				if err := jobclient.For(m.client).ChangeMount(ctx, op); !dfs.IsKind(err, dfs.PermissionDenied) {
					t.Errorf("%s: %v: %v", when, op, err)
				}
			}
			return nil
		})
	}

	freeze := &proto.ChangeMount{Path: "/m", Migration: 1}
	swap := &proto.ChangeMount{Path: "/m.migration", Swap: "/m", Migration: 1}
	refuse("without a job", freeze, swap)

	m.start()
	refuse("in the first pass", freeze, swap)

	m.reach(passFinal)
	m.c.Workers[0].Crash()
	refuse("before the last changes are copied", freeze, swap)

	m.restart(-1, 0)
	m.wantEnd(proto.JobState_JOB_DONE, m.to)
	refuse("after the job", freeze, swap)
}

// TestWritesAcrossMigration checks that a write that begins before the switch and ends after it
// either fails or reaches the new store.
func TestWritesAcrossMigration(t *testing.T) {
	m := newMigration(t, Config{Workers: 2})
	writers := map[string]*client.Writer{}
	m.step("begin", func(ctx context.Context) (err error) {
		for _, kind := range []dfs.WriteType{dfs.WriteMustCache, dfs.WriteAsyncThrough, dfs.WriteThrough} {
			for how, opt := range map[string]client.CreateOption{
				"new": client.WithParents(), "atomic": client.WithAtomic(), "overwrite": client.WithOverwrite(),
			} {
				path := fmt.Sprintf("/m/%v-%s", kind, how)
				if how == "overwrite" {
					err = errors.Join(err, m.client.WriteFile(ctx, path, []byte("old")))
				}

				w, createErr := m.client.Create(context.Background(), path, opt, client.WithWriteType(kind))
				if createErr != nil {
					return createErr
				}
				_, writeErr := w.Write([]byte("late"))
				err = errors.Join(err, writeErr)
				writers[path] = w
			}
		}
		return err
	})

	m.start()
	m.wantEnd(proto.JobState_JOB_DONE, m.to)

	for path, w := range writers {
		m.step("close", func(ctx context.Context) error {
			closeErr := w.Close()
			got, err := m.client.ReadFile(ctx, path)
			if (closeErr == nil) != (string(got) == "late") {
				t.Errorf("%s was closed with %v, and has %q, %v", path, closeErr, got, err)
			}
			return nil
		})
	}
}
