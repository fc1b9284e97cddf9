package raftjournal

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/errors/oserror"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestSlotReleasedOnce checks that a proposal releases the semaphore Journal.slots exactly once,
// and that only its first result counts. It tries several orders of completion and shutdown.
func TestSlotReleasedOnce(t *testing.T) { testenv.Virtual(t, testSlotReleasedOnce) }

func testSlotReleasedOnce(t *testing.T) {
	h := host.NewReal()
	first, second := errors.New("first"), errors.New("second")
	for name, steps := range map[string]func(j *Journal, p *pending){
		"answered": func(_ *Journal, p *pending) { p.holdSlot(); p.resolve(7, first) },
		"resolved twice": func(_ *Journal, p *pending) {
			p.holdSlot()
			p.resolve(7, first)
			p.resolve(8, second)
		},
		"stopped before the slot": func(j *Journal, p *pending) {
			j.resolveAll(first)
			p.holdSlot()
			p.resolve(8, second)
		},
		"stopped after the slot": func(j *Journal, p *pending) {
			p.holdSlot()
			j.resolveAll(first)
			j.resolveAll(second)
			p.resolve(8, second)
		},
	} {
		j := &Journal{host: h, waiting: map[*pending]struct{}{}, slots: host.NewSemaphore(h, MaxInFlight)}
		p := j.newPending()
		if err := j.slots.Acquire(t.Context(), 1); err != nil {
			t.Fatal(err)
		}

		steps(j, p)
		if index, err := p.Wait(t.Context()); err != first || index == 8 || len(j.waiting) != 0 {
			t.Errorf("%s: %d, %v; %d still wait", name, index, err, len(j.waiting))
		}

		all, cancel := context.WithCancel(t.Context())
		cancel() // A canceled context makes Acquire non-blocking.

		if err := j.slots.Acquire(all, MaxInFlight); err != nil {
			t.Errorf("%s: the slot was not released: %v", name, err)
		} else if j.slots.Acquire(all, 1) == nil {
			t.Errorf("%s: the slot was released twice", name)
		}
	}

	j := &Journal{host: h, waiting: map[*pending]struct{}{}, closing: true}
	if _, err := j.newPending().Wait(t.Context()); !dfs.IsKind(err, dfs.Unavailable) || len(j.waiting) != 0 {
		t.Errorf("after Close: %v", err)
	}

	j.failure = first
	if _, err := j.newPending().Wait(t.Context()); err != first {
		t.Errorf("after a failure: %v", err)
	}
}

// TestReceiver checks the receiving side of a snapshot transfer. Complete files are kept for a
// retry if the stream is interrupted, but not if the disk fails. Write must report disk errors.
func TestReceiver(t *testing.T) { testenv.Virtual(t, testReceiver) }

func testReceiver(t *testing.T) {
	source := fileSystem{vfs.NewMem()}
	makeTree(t, source, "/from", map[string][]byte{"a": []byte("aa"), "b": bytes.Repeat([]byte("b"), 5000)})
	var stream bytes.Buffer
	if err := writeStream(&stream, source, "/from", 42); err != nil {
		t.Fatal(err)
	}

	var broken atomic.Bool
	receive := func(data []byte) (*receiver, fileSystem, error) {
		fs := fileSystem{errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if broken.Load() && op.Kind == errorfs.OpFileWrite {
				return syscall.ENOSPC
			}
			return nil
		}))}
		r := newReceiver(host.NewReal(), fs, "/in", "/broken")
		_, err := r.Write(bytes.Clone(data))
		return r, fs, err
	}

	r, fs, err := receive(stream.Bytes())
	if index, end := r.finish(); err != nil || end != nil || index != 42 {
		t.Errorf("complete stream: index %d, %v, %v", index, err, end)
	}
	wantTree(t, fs, "/in", map[string][]byte{"a": []byte("aa"), "b": bytes.Repeat([]byte("b"), 5000)})

	half := stream.Bytes()[:5*tarBlockBytes+100] // ends inside file b
	r, fs, err = receive(half)
	if !r.abort() || err != nil {
		t.Errorf("the files of an interrupted stream were not kept: %v, %v", err, r.err)
	}
	wantTree(t, fs, "/in", map[string][]byte{"a": []byte("aa")})
	r, _, _ = receive(half)
	if _, err := r.finish(); err == nil { // finish must reject a stream that ends early.
		t.Error("a truncated stream was accepted")
	}

	broken.Store(true)
	r, _, err = receive(stream.Bytes())
	if !errors.Is(err, syscall.ENOSPC) || r.abort() {
		t.Errorf("on a full disk: Write returned %v; want ENOSPC and no files kept", err)
	}
}

// TestNewestSnapshotWins checks that when a crash leaves several snapshots, the one with the
// highest index and term is kept and the rest are removed.
func TestNewestSnapshotWins(t *testing.T) { testenv.Virtual(t, testNewestSnapshotWins) }

func testNewestSnapshotWins(t *testing.T) {
	type at struct{ index, term uint64 }
	for _, order := range [][]at{
		{{9, 1}, {10, 1}}, {{10, 1}, {9, 1}}, {{100, 2}, {99, 7}, {9, 9}}, {{7, 3}, {7, 12}, {7, 4}},
	} {
		all := fileSystem{vfs.NewMem()}
		for _, a := range order {
			one := openStore(t, vfs.NewMem())
			sink, err := one.Create(1, a.index, a.term, raft.Configuration{}, 1, nil)
			if err != nil {
				t.Fatal(err)
			}

			makeTree(t, one.fs, sink.(*snapshotSink).stateDir(), map[string][]byte{"state": []byte("x")})
			if err := sink.Close(); err != nil {
				t.Fatal(err)
			}

			if err := one.fs.walk("/", "", func(rel string, _ int64) error {
				// Copy all snapshots to one disk.
				data, err := one.fs.readFile("/" + rel)
				makeTree(t, all, "/", map[string][]byte{rel: data})
				return err
			}); err != nil {
				t.Fatal(err)
			}
		}

		makeTree(t, all, "/journal/snapshots", map[string][]byte{"99999999999999999999-9.tmp/state/x": nil})
		want := slices.MaxFunc(order, func(a, b at) int {
			return int(a.index)*100 + int(a.term) - int(b.index)*100 - int(b.term)
		})
		s := openStore(t, all.FS)
		if got := s.newest().manifest.Raft; got.Index != want.index || got.Term != want.term {
			t.Errorf("%v: the newest has index %d, term %d", order, got.Index, got.Term)
		}
		if names := list(t, all.FS); len(names) != 1 || names[0] != s.newest().manifest.Raft.ID {
			t.Errorf("%v: remaining snapshots: %q", order, names)
		}
	}
}

// TestMetaFileIsFull checks that a write that exceeds the meta file's fixed record size is rejected
// and leaves the previous state intact.
func TestMetaFileIsFull(t *testing.T) {
	fs := vfs.NewMem()
	m := newMeta(t, fs)
	if err := m.SetStable([]byte("term"), []byte("7")); err != nil {
		t.Fatal(err)
	}

	// Only the first size fits, even with the encoding overhead.
	for _, size := range []int{metaSlotBytes / 2, 2 * metaSlotBytes} {
		err := m.SetStable([]byte("large"), make([]byte, size))
		if fits := size < metaSlotBytes; (err == nil) != fits ||
			(!fits && (!dfs.IsKind(err, dfs.ResourceExhausted) || !strings.Contains(err.Error(), "trimmed"))) {
			t.Errorf("%d bytes: %v", size, err)
		}
	}

	for what, one := range map[string]*metaFile{"in memory": m, "after a restart": newMeta(t, fs)} {
		if keys := slices.Sorted(maps.Keys(one.state.Stable)); !slices.Equal(keys, []string{"large", "term"}) ||
			len(one.state.Stable["large"]) != metaSlotBytes/2 {
			t.Errorf("%s: %q, the large one of %d bytes", what, keys, len(one.state.Stable["large"]))
		}
	}
}

// TestSegmentFS checks that Sync keeps failing once a directory sync has failed, that Create does
// not overwrite a segment, and that OpenWriter does not create one.
func TestSegmentFS(t *testing.T) {
	var broken atomic.Bool
	memory := vfs.NewMem()
	seg := newSegmentFS(t, errorfs.Wrap(memory, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if broken.Load() && op.Kind == errorfs.OpOpenDir {
			return syscall.EIO
		}
		return nil
	})))

	if err := memory.MkdirAll("/log", 0o755); err != nil {
		t.Fatal(err)
	}

	w, err := seg.Create("/log", "1.wal", 4096)
	if err != nil {
		t.Fatal(err)
	}

	broken.Store(true)
	if err := w.Sync(); !errors.Is(err, syscall.EIO) {
		t.Errorf("Sync with a failing directory sync: %v", err)
	}

	broken.Store(false)
	if err := w.Sync(); !errors.Is(err, syscall.EIO) {
		t.Errorf("second Sync after a failed directory sync: %v", err)
	}
	if again, err := seg.OpenWriter("/log", "1.wal"); err != nil || again.Sync() != nil {
		t.Errorf("after reopening: %v", err)
	}
	if _, err := seg.Create("/log", "1.wal", 4096); !oserror.IsExist(err) {
		t.Errorf("second Create: %v", err)
	}
	if _, err := seg.OpenWriter("/log", "2.wal"); !oserror.IsNotExist(err) {
		t.Errorf("OpenWriter of a missing segment: %v", err)
	}
	if names, err := seg.ListDir("/log"); err != nil || fmt.Sprint(names) != "[1.wal]" {
		t.Errorf("%q, %v", names, err)
	}
}
