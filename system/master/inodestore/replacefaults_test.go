package inodestore_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/inodestore/inodestoretest"
	"github.com/forebay/forebay/system/testenv"
)

// replaceFixture is a store at index 2 with a checkpoint at index 1, on a disk that can fail and
// crash.
type replaceFixture struct {
	t    *testing.T
	open func(host.Host) (inodestore.Store, error)
	fs   *vfs.MemFS
	f    *fault
	s    inodestore.Store
}

func newReplaceFixture(t *testing.T, open func(host.Host) (inodestore.Store, error)) *replaceFixture {
	t.Helper()
	r := &replaceFixture{t: t, open: open, fs: vfs.NewCrashableMem(), f: &fault{}}
	s, err := open(inodestoretest.NewDisk(errorfs.Wrap(r.fs, r.f)))
	if err != nil {
		t.Fatal(err)
	}

	r.s = s
	putFile(t, s, 1, "old")
	if _, err := s.Checkpoint("/copy"); err != nil {
		t.Fatal(err)
	}

	putFile(t, s, 2, "newer")
	if err := s.Flush(); err != nil {
		t.Fatal(err)
	}
	return r
}

// checkUnchanged checks that the store still has the state at index 2.
func (r *replaceFixture) checkUnchanged() {
	r.t.Helper()
	if r.s.AppliedIndex() != 2 || !has(r.t, r.s, "old") || !has(r.t, r.s, "newer") {
		r.t.Errorf("the present state is at %d, newer there: %v", r.s.AppliedIndex(), has(r.t, r.s, "newer"))
	}
}

// checkAfterCrash simulates a power loss that keeps none or all of the unsynced data. It checks
// that the store reopens at index flushed or later and accepts writes.
func (r *replaceFixture) checkAfterCrash(flushed uint64) {
	r.t.Helper()
	for _, kept := range []int{0, 100} {
		left := r.fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: kept, RNG: rand.New(rand.NewPCG(1, 1))})
		again, err := r.open(inodestoretest.NewDisk(left))
		if err != nil {
			r.t.Fatalf("after a crash that kept %d%%: %v", kept, err)
		}
		if again.AppliedIndex() < flushed || !has(r.t, again, "old") {
			r.t.Errorf("after a crash that kept %d%% the store is at %d, %d was flushed; old present: %v",
				kept, again.AppliedIndex(), flushed, has(r.t, again, "old"))
		}

		putFile(r.t, again, 9, "goes on")
		if err := again.Close(); err != nil {
			r.t.Errorf("after a crash that kept %d%%: %v", kept, err)
		}
	}
}

// replaceStep reports whether op is a write by this package, rather than by Pebble inside a
// database directory.
func replaceStep(op errorfs.Op) bool {
	return op.Kind.ReadOrWrite() == errorfs.OpIsWrite && !strings.Contains(op.Path, "/00000")
}

// TestReplaceFailsAtEveryStep injects an error at each step of Replace, either once or for all
// later steps too. It checks that the store keeps its state, even after a crash or a second failed
// Replace, and that a later Replace succeeds.
func TestReplaceFailsAtEveryStep(t *testing.T) {
	for name, open := range faultDrivers {
		var n int
		testenv.Virtual(t, func(t *testing.T) { n = countReplaceSteps(t, newReplaceFixture(t, open)) })

		for i := range n {
			for _, lasting := range []bool{false, true} {
				testenv.RunVirtual(t, fmt.Sprintf("%s/step %d lasting %v", name, i, lasting), func(t *testing.T) {
					testReplaceFailsAt(t, newReplaceFixture(t, open), i, lasting)
				})
			}
		}
	}
}

func testReplaceFailsAt(t *testing.T, r *replaceFixture, i int, lasting bool) {
	step := -1
	r.f.set(syscall.EIO, func(op errorfs.Op) bool {
		if replaceStep(op) {
			step++
			return step == i || (lasting && step > i)
		}
		return false
	})

	err := r.s.Replace("/copy")
	r.f.set(nil, nil)
	if err == nil || r.s.AppliedIndex() == 1 {
		_ = r.s.Close() // Only a cleanup step failed.
		return
	}

	r.checkUnchanged()
	r.checkAfterCrash(r.s.FlushedIndex())
	if _, err := r.s.Checkpoint("/copy2"); err != nil {
		t.Fatal(err)
	}

	r.checkAfterCrash(2)
	r.f.set(syscall.EIO, func(op errorfs.Op) bool {
		return op.Kind == errorfs.OpRename && strings.HasPrefix(op.Path, "/copy2")
	})
	if err := r.s.Replace("/copy2"); err == nil {
		t.Fatal("Replace succeeded although its rename failed")
	}

	r.f.set(nil, nil)
	r.checkUnchanged()
	r.checkAfterCrash(2)
	putFile(t, r.s, 3, "dropped")
	if err := r.s.Replace("/copy2"); err != nil {
		t.Fatalf("the next replace: %v", err)
	}

	r.checkUnchanged()
	r.checkAfterCrash(2)
	if err := r.s.Close(); err != nil {
		t.Error(err)
	}

	names, err := r.fs.List("/s")
	if err != nil || slices.ContainsFunc(names, func(s string) bool { return strings.HasSuffix(s, ".new") }) {
		t.Errorf("left behind: %q, %v", names, err)
	}
}

func countReplaceSteps(t *testing.T, probe *replaceFixture) (n int) {
	probe.f.set(nil, func(op errorfs.Op) bool {
		if replaceStep(op) {
			n++
		}
		return false
	})

	if err := probe.s.Replace("/copy"); err != nil || n < 2 {
		t.Fatalf("%d steps, %v", n, err)
	}

	_ = probe.s.Close()
	return n
}
