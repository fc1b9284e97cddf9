package raftjournal

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/types"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestInternalEntriesModel checks internalEntries against a map under random appends, truncations
// and pruning.
func TestInternalEntriesModel(t *testing.T) {
	for seed := range uint64(40) {
		r := rand.New(rand.NewPCG(seed, 1))
		var o internalEntries

		// For each index, whether the entry is Raft's own (such as a no-op) and not a command.
		log := map[uint64]bool{}
		var last uint64
		seenFrom := uint64(1)
		for step := range 300 {
			switch r.IntN(8) {
			case 0: // Truncate a suffix.
				if from := last - min(last, uint64(r.IntN(10))); from > 0 {
					o.truncateFrom(from)
					for i := from; i <= last; i++ {
						delete(log, i)
					}
					last = from - 1
				}
			case 1:
				if index := last - min(last, uint64(r.IntN(10))); index > 0 {
					o.forget(index)
					seenFrom = max(seenFrom, index+1)
				}
			case 2: // Install a snapshot.
				last += uint64(2 + r.IntN(20))
				seenFrom = last + 1
			default:
				last++
				own := r.IntN(3) == 0
				kind := raft.LogCommand
				if own {
					kind = raft.LogNoop
				}
				if last < seenFrom {
					seenFrom = last // The log was truncated below the pruned range.
				}

				o.record(&raft.Log{Index: last, Type: kind})
				log[last] = own
			}

			for i := uint64(1); i <= last+3; i++ {
				own, seen := o.lookup(i)
				was, there := log[i]
				if seen && (!there || own != was) {
					t.Fatalf("seed %d, step %d: entry %d: got internal=%v; want present=%v, internal=%v",
						seed, step, i, own, there, was)
				}
				if !seen && own {
					t.Fatalf("seed %d, step %d: entry %d is internal but outside the covered range", seed, step, i)
				}
			}

			if n := o.count(); n > len(log) {
				t.Fatalf("seed %d: %d remembered of %d", seed, n, len(log))
			}
		}
	}
}

// TestLogCacheModel checks logCache against a map under random appends, gaps and deletions,
// including its byte accounting.
func TestLogCacheModel(t *testing.T) {
	for seed := range uint64(40) {
		r := rand.New(rand.NewPCG(seed, 2))
		c := logCache{limit: 4000}
		log := map[uint64]*raft.Log{}
		next := uint64(1)
		for step := range 200 {
			switch r.IntN(6) {
			case 0:
				from := next - min(next-1, uint64(r.IntN(12)))
				c.invalidate(from, next-1)
				for i := from; i < next; i++ {
					delete(log, i)
				}
				next = from
			case 1:
				to := uint64(r.IntN(int(next)))
				c.invalidate(0, to)
				for i := range log {
					if i <= to {
						delete(log, i)
					}
				}
			case 2:
				next += uint64(r.IntN(3))
			default:
				var batch []*raft.Log
				for range 1 + r.IntN(4) {
					batch = append(batch, command(next, r.IntN(800)))
					log[next] = batch[len(batch)-1]
					next++
				}

				c.add(batch)
				var got raft.Log
				if last := batch[len(batch)-1]; logBytes(last) <= c.limit &&
					(!c.get(next-1, &got) || got.Index != next-1) {
					t.Fatalf("seed %d, step %d: the newest entry is not there", seed, step)
				}
			}

			bytes := 0
			for _, l := range c.logs {
				bytes += logBytes(l)
			}

			if bytes != c.bytes || bytes > c.limit {
				t.Fatalf("seed %d, step %d: %d bytes, counted %d, limit %d", seed, step, bytes, c.bytes, c.limit)
			}

			for i := uint64(0); i <= next+1; i++ {
				var got raft.Log
				if c.get(i, &got) && (log[i] == nil || got.Index != i || len(got.Data) != len(log[i].Data)) {
					t.Fatalf("seed %d, step %d: cached entry %d is wrong or was deleted", seed, step, i)
				}
			}
		}
	}
}

// TestMetaFileDamage checks the meta file, which holds the two latest copies of its state. Load
// must use the older copy if the newer one is damaged, and return Corrupted if both are.
func TestMetaFileDamage(t *testing.T) {
	build := func() (vfs.FS, *metaFile) {
		fs := vfs.NewMem()
		m := newMeta(t, fs)
		for i := range 2 {
			if err := m.SetStable([]byte("term"), fmt.Append(nil, i)); err != nil {
				t.Fatal(err)
			}
		}
		return fs, m
	}

	corrupt := func(fs vfs.FS, offsets ...int64) {
		f, err := fs.OpenReadWrite("/meta", vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}

		for _, at := range offsets {
			var b [1]byte
			_, _ = f.ReadAt(b[:], at)
			b[0] ^= 0x40
			if _, err := f.WriteAt(b[:], at); err != nil {
				t.Fatal(err)
			}
		}
		_ = f.Close()
	}

	_, sound := build()
	newest := int64(sound.sequence%2) * metaSlotBytes
	older := metaSlotBytes - newest
	for _, place := range []int64{0, 7, 8, 12, metaHeaderSize, metaHeaderSize + 5} {
		fs, _ := build()
		corrupt(fs, newest+place)
		m := &metaFile{fs: fileSystem{fs}}
		if _, err := m.Load("/"); err != nil {
			t.Fatalf("byte %d of the newest slot: %v", place, err)
		}
		if got, _ := m.GetStable([]byte("term")); string(got) != "0" {
			t.Errorf("byte %d of the newest slot: term %q", place, got)
		}

		corrupt(fs, older+place)
		_, err := (&metaFile{fs: fileSystem{fs}}).Load("/")
		if !dfs.IsKind(err, dfs.Corrupted) || !strings.Contains(err.Error(), "/meta") {
			t.Errorf("byte %d of both: %v", place, err)
		}
	}
}

// TestMetaFileFailures checks that a failed write or sync leaves the in-memory state unchanged, and
// that the next successful write survives a restart.
func TestMetaFileFailures(t *testing.T) {
	for _, kind := range []errorfs.OpKind{errorfs.OpFileWriteAt, errorfs.OpFileSyncData} {
		var broken atomic.Bool
		memory := vfs.NewMem()
		disk := errorfs.Wrap(memory, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if broken.Load() && op.Kind == kind {
				return syscall.EIO
			}
			return nil
		}))

		m := newMeta(t, disk)
		for i := range 10 {
			before, sequence := m.state, m.sequence
			broken.Store(true)

			for range 3 {
				if err := m.SetStable([]byte("vote"), fmt.Append(nil, "lost", i)); err == nil {
					t.Fatal("SetStable succeeded on a failing disk")
				}
				if err := m.CommitState(types.PersistentState{NextSegmentID: 1 << 40}); err == nil {
					t.Fatal("CommitState succeeded on a failing disk")
				}
			}

			if m.sequence != sequence || m.state.Log.NextSegmentID != before.Log.NextSegmentID ||
				string(m.state.Stable["vote"]) != string(before.Stable["vote"]) {
				t.Fatalf("after failures: %+v", m.state)
			}

			broken.Store(false)
			if err := m.SetStable([]byte("vote"), fmt.Append(nil, i)); err != nil {
				t.Fatal(err)
			}
			if got, _ := newMeta(t, memory).GetStable([]byte("vote")); string(got) != fmt.Sprint(i) {
				t.Fatalf("after a restart: %q, want %d", got, i)
			}
		}

		if err := errors.Join(m.Close(), m.Close()); err != nil {
			t.Error(err)
		}
	}
}

// TestStableStore checks that unset keys read as 0, that a failed write is retried until it
// succeeds, and that a blocked writer's goroutine exits when the journal stops.
func TestStableStore(t *testing.T) { testenv.Virtual(t, testStableStore) }

func testStableStore(t *testing.T) {
	var broken atomic.Bool
	refused := make(chan struct{}, 1000)
	disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if broken.Load() && op.Kind == errorfs.OpFileWriteAt {
			refused <- struct{}{}
			return syscall.ENOSPC
		}
		return nil
	}))

	ctx, cancel := context.WithCancel(t.Context())
	s := &stableStore{host: host.NewReal(), ctx: ctx, meta: newMeta(t, disk), logger: raftLogger(discardLogger())}
	if n, err := s.GetUint64([]byte("CurrentTerm")); n != 0 || err != nil {
		t.Errorf("never set: %d, %v", n, err)
	}
	if err := s.Set([]byte("short"), []byte("abc")); err != nil {
		t.Fatal(err)
	}
	if n, err := s.GetUint64([]byte("short")); n != 0 || err != nil {
		t.Errorf("not a number: %d, %v", n, err)
	}

	broken.Store(true)
	saved := make(chan error, 1)
	go func() { saved <- s.SetUint64([]byte("CurrentTerm"), 7) }()

	for range 2 {
		<-refused
	}

	if len(saved) > 0 {
		t.Fatalf("saved on a full disk: %v", <-saved)
	}

	broken.Store(false)
	if err := <-saved; err != nil {
		t.Fatal(err)
	}
	if n, err := s.GetUint64([]byte("CurrentTerm")); n != 7 || err != nil {
		t.Errorf("after it: %d, %v", n, err)
	}

	broken.Store(true)
	ended, returned := make(chan struct{}), false
	go func() {
		defer close(ended)
		_ = s.SetUint64([]byte("CurrentTerm"), 8)
		returned = true
	}()

	cancel()
	<-ended
	if returned {
		t.Error("a failed write returned to its caller")
	}
}

// TestOpenLogFailures checks how errors from opening the log are classified, and that the log opens
// after a failure at any step.
func TestOpenLogFailures(t *testing.T) { testenv.Virtual(t, testOpenLogFailures) }

func testOpenLogFailures(t *testing.T) {
	for _, test := range []struct {
		err  error
		kind dfs.Kind
		word string
	}{
		{syscall.ENOSPC, dfs.NoSpace, "free space"}, {syscall.EDQUOT, dfs.NoSpace, "free space"},
		{errors.New("open: permission denied"), dfs.Unavailable, "permission"},
		{syscall.EIO, dfs.Corrupted, "backup"}, {wal.ErrCorrupt, dfs.Corrupted, "backup"},
	} {
		err := openLogError(test.err, "/log")
		if !dfs.IsKind(err, test.kind) || !strings.Contains(err.Error(), test.word) ||
			!strings.Contains(err.Error(), "/log") {
			t.Errorf("%v: %v, want %v with %q", test.err, err, test.kind, test.word)
		}
	}

	for at := 1; ; at++ {
		n := 0
		memory := vfs.NewMem()
		disk := errorfs.Wrap(memory, errorfs.InjectorFunc(func(op errorfs.Op) error {
			n++
			if n == at && op.Kind != errorfs.OpFileClose && op.Kind != errorfs.OpStat {
				// Stat is exempt above, because its callers treat any error as "does not exist".
				return syscall.ENOSPC
			}
			return nil
		}))

		s, err := openLog(host.NewReal(), fileSystem{disk}, "/journal/log", 4<<10, raftLogger(discardLogger()))
		if err != nil && !dfs.IsKind(err, dfs.NoSpace) {
			t.Errorf("operation %d: %v", at, err)
		}
		if err == nil {
			_ = s.close()
		}

		again, err := openLog(host.NewReal(), fileSystem{memory}, "/journal/log", 4<<10, raftLogger(discardLogger()))
		if err != nil {
			t.Fatalf("operation %d: after freeing space: %v", at, err)
		}

		if err := again.StoreLogs([]*raft.Log{command(1, 10)}); err != nil {
			t.Errorf("operation %d: %v", at, err)
		}

		_ = again.close()
		if n < at {
			return
		}
	}
}
