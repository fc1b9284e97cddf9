package raftjournal

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/journal/journaltest"
	"github.com/forebay/forebay/system/testenv"
)

// lockedWriteHook is a writeHook that is safe for concurrent use.
type lockedWriteHook struct {
	mu sync.Mutex
	writeHook
}

// MaybeError implements errorfs.Injector.
func (l *lockedWriteHook) MaybeError(op errorfs.Op) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.writeHook.MaybeError(op)
}

// TestCrashInFirstStart checks that a member restarts with all acknowledged entries after a crash
// at any write during its first start and first proposals.
func TestCrashInFirstStart(t *testing.T) { testenv.Virtual(t, testCrashInFirstStart) }

func testCrashInFirstStart(t *testing.T) {
	rng := rand.New(rand.NewPCG(7, 8))
	disk := vfs.NewCrashableMem()
	type crash struct {
		when         string
		disk         *vfs.MemFS
		acknowledged int
	}

	var crashes []crash
	acknowledged := 0
	watch := &lockedWriteHook{}
	watch.at = func(n int, op errorfs.Op) error {
		percent := 50 * (n % 3)
		crashes = append(crashes, crash{fmt.Sprintf("step %d (%v %s), %d%% unsynced", n, op.Kind, op.Path, percent),
			disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng}), acknowledged})
		return nil
	}

	c := singleMemberConfig(errorfs.Wrap(disk, watch))
	j := mustOpen(t, c, journaltest.NewRecorder(c.Host))
	awaitLeadership(t, j)

	for i := range 3 {
		if err := propose(t, j, fmt.Sprint("e", i)); err != nil {
			t.Fatal(err)
		}
		watch.mu.Lock()
		acknowledged++
		watch.mu.Unlock()
	}

	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	if len(crashes) < 30 {
		t.Errorf("only %d crash points were tested", len(crashes))
	}

	for i, crash := range crashes {
		after := singleMemberConfig(crash.disk)
		sm := journaltest.NewRecorder(after.Host)
		k, err := Open(after, sm)
		if err != nil {
			t.Errorf("%s: %v", crash.when, err)
			continue
		}

		if i%3 == 0 { // Verify the entries for only every third crash, because each election takes 100 ms.
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			if term, err := k.Leadership(ctx); err != nil || term == 0 || k.Barrier(ctx) != nil {
				t.Errorf("%s: no leader: %v; %+v", crash.when, err, k.Status())
			}
			cancel()
			wantEntries(t, sm, "e", crash.acknowledged)
		}

		if err := k.Close(); err != nil {
			t.Errorf("%s: %v", crash.when, err)
		}
	}
}

// TestFirstStartOnFullDisk checks that after any write of a first start fails, the same directory
// can be opened without manual cleanup.
func TestFirstStartOnFullDisk(t *testing.T) { testenv.Virtual(t, testFirstStartOnFullDisk) }

func testFirstStartOnFullDisk(t *testing.T) {
	for step, failed := 0, true; failed; step++ {
		failed = false
		disk := vfs.NewMem()
		what := ""
		full := &lockedWriteHook{}
		opened := false
		full.at = func(n int, op errorfs.Op) error {
			if opened || n != step {
				return nil
			}
			failed = true
			what = fmt.Sprintf("step %d (%v %s)", n, op.Kind, op.Path)
			return syscall.ENOSPC
		}

		c := singleMemberConfig(errorfs.Wrap(disk, full))
		j, err := Open(c, journaltest.NewRecorder(c.Host))

		full.mu.Lock()
		opened = true
		full.mu.Unlock()

		if err == nil {
			_ = j.stop(nil)
		}

		again := singleMemberConfig(disk)
		k, err := Open(again, journaltest.NewRecorder(again.Host))
		if err != nil {
			t.Errorf("%s, and started again: %v", what, err)
			continue
		}

		if step%5 == 0 {
			awaitLeadership(t, k)
		}
		if err := k.Close(); err != nil {
			t.Errorf("%s, and closed again: %v", what, err)
		}
		if !failed && step < 10 {
			t.Errorf("the start took only %d steps", step)
		}
	}
}

// TestAllMembersCrashInFirstStart checks that a leader is elected after all members crash between
// saving term 1 and appending the initial configuration.
func TestAllMembersCrashInFirstStart(t *testing.T) {
	testenv.Virtual(t, testAllMembersCrashInFirstStart)
}

func testAllMembersCrashInFirstStart(t *testing.T) {
	c := newCluster(t, 3, nil)
	for i := range 3 {
		config := c.config(i)
		if err := config.setDefaults(); err != nil {
			t.Fatal(err)
		}

		fs := fileSystem{disk.Of(config.Host)}
		dir := fs.PathJoin(config.Dir, logDirName)
		if err := fs.MkdirAll(config.Dir, 0o755); err != nil {
			t.Fatal(err)
		}

		log, err := openLog(config.Host, fs, dir, config.SegmentBytes, raftLogger(config.Logger))
		if err != nil {
			t.Fatal(err)
		}

		stable := &stableStore{host: config.Host, ctx: t.Context(), meta: log.meta, logger: raftLogger(config.Logger)}
		if err := errors.Join(log.markLearner(3, 1), stable.SetUint64([]byte("CurrentTerm"), 1),
			log.close()); err != nil {
			t.Fatal(err)
		}
	}

	for i := range 3 {
		if _, err := c.Open(i, journaltest.NewRecorder(host.NewReal())); err != nil {
			t.Fatal(err)
		}
		defer c.Kill(i)
	}

	leader := waitLeader(t, c)
	if _, err := c.running[leader].Propose(testContext(t), []byte("x")).Wait(testContext(t)); err != nil {
		t.Error(err)
	}
}
