package memjournal_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/journaltest"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/testenv"
)

// TestTimedOutProposalsLeaveNoGap checks that proposals that time out on a full queue consume no
// index.
func TestTimedOutProposalsLeaveNoGap(t *testing.T) {
	v := hosttest.NewVirtual(1)
	err := v.Run(func() {
		sm := journaltest.NewRecorder(v)
		j := memjournal.Open(v, sm)
		release := sm.Hold()
		ctx := context.Background()
		group := host.NewGroup(v, 0)
		var mu sync.Mutex
		took, refused := 0, 0
		for i := range 30 {
			_ = group.Go(ctx, "propose", func() error {
				limited, cancel := v.WithTimeout(ctx, time.Duration(1+i%7)*time.Second)
				defer cancel()

				p := j.Propose(limited, fmt.Append(nil, i))
				_, err := p.Wait(ctx)

				mu.Lock()
				defer mu.Unlock()

				switch {
				case err == nil:
					took++
				case errors.Is(err, context.DeadlineExceeded):
					refused++
				default:
					t.Errorf("proposal %d: %v", i, err)
				}
				return nil
			})
		}

		_ = v.Sleep(ctx, 3500*time.Millisecond)
		release()
		_ = group.Wait(ctx)
		if err := j.Close(); err != nil {
			t.Error(err)
		}
		if took+refused != 30 || refused == 0 || took < 3 {
			t.Errorf("%d took effect, %d gave up", took, refused)
		}
		if entries := sm.Entries(); len(entries) != took || entries[took-1].Index != uint64(took) ||
			len(sm.Violations()) > 0 {
			t.Errorf("%d entries of %d, %v", len(entries), took, sm.Violations())
		}
	})
	if err != nil {
		t.Error(err)
	}
}

// TestCanceledWaitKeepsProposal checks that a canceled Wait or Barrier returns the context's error,
// and that the proposal is still applied.
func TestCanceledWaitKeepsProposal(t *testing.T) {
	testenv.Virtual(t, testCanceledWaitKeepsProposal)
}

func testCanceledWaitKeepsProposal(t *testing.T) {
	sm := journaltest.NewRecorder(host.NewReal())
	j := memjournal.Open(host.NewReal(), sm)
	release := sm.Hold()
	p := j.Propose(t.Context(), []byte("a"))
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := p.Wait(ended); !errors.Is(err, context.Canceled) {
		t.Errorf("wait: %v", err)
	}
	if err := j.Barrier(ended); !errors.Is(err, context.Canceled) {
		t.Errorf("barrier: %v", err)
	}

	release()
	if index, err := p.Wait(t.Context()); index != 1 || err != nil {
		t.Errorf("later: %d, %v", index, err)
	}
	if err := j.Barrier(t.Context()); err != nil || sm.AppliedIndex() != 1 || j.CommitIndex() != 1 {
		t.Errorf("barrier: %v; applied %d, committed %d", err, sm.AppliedIndex(), j.CommitIndex())
	}
	_ = j.Close()
}

// TestSingleMember checks that membership changes are unsupported, and that Snapshot, Status and a
// restart reflect the state machine.
func TestSingleMember(t *testing.T) { testenv.Virtual(t, testSingleMember) }

func testSingleMember(t *testing.T) {
	sm := journaltest.NewRecorder(host.NewReal())
	j := memjournal.Open(host.NewReal(), sm)
	defer func() { _ = j.Close() }()

	ctx := t.Context()
	for name, err := range map[string]error{
		"add": j.Add(ctx, journal.Member{ID: "x"}), "remove": j.Remove(ctx, "x"), "transfer": j.Transfer(ctx, ""),
	} {
		if !dfs.IsKind(err, dfs.UnsupportedFeature) {
			t.Errorf("%s: %v", name, err)
		}
	}

	for i := range 5 {
		if _, err := j.Propose(ctx, fmt.Append(nil, i)).Wait(ctx); err != nil {
			t.Fatal(err)
		}
		if i == 2 {
			sm.Flush()
		}
	}

	if index, err := j.Snapshot(ctx); index != 3 || err != nil {
		t.Errorf("Snapshot returned %d, %v; want the flushed index, 3", index, err)
	}
	if st := j.Status(); st.AppliedIndex != 5 || st.CommitIndex != 5 ||
		st.LeaderID != memjournal.MemberID || st.Fault != nil {
		t.Errorf("status %+v", st)
	}

	next := memjournal.Open(host.NewReal(), sm.Crash())
	defer func() { _ = next.Close() }()

	if index, err := next.Propose(ctx, []byte("x")).Wait(ctx); index != 4 || err != nil {
		t.Errorf("first entry after a crash: %d, %v; want 4", index, err)
	}
}

// TestConcurrentClose checks that calls racing with Close succeed or return Unavailable, and that
// every acknowledged entry is applied when Close returns.
func TestConcurrentClose(t *testing.T) { testenv.Virtual(t, testConcurrentClose) }

func testConcurrentClose(t *testing.T) {
	for range 20 {
		sm := journaltest.NewRecorder(host.NewReal())
		j := memjournal.Open(host.NewReal(), sm)
		var wg sync.WaitGroup
		var mu sync.Mutex
		var highest uint64
		for i := range 8 {
			wg.Go(func() {
				for range 50 {
					index, err := j.Propose(context.Background(), fmt.Append(nil, i)).Wait(context.Background())
					if barrier := j.Barrier(context.Background()); barrier != nil &&
						!dfs.IsKind(barrier, dfs.Unavailable) {
						t.Errorf("barrier: %v", barrier)
					}

					if err != nil {
						if !dfs.IsKind(err, dfs.Unavailable) {
							t.Errorf("propose: %v", err)
						}
						return
					}

					mu.Lock()
					highest = max(highest, index)
					mu.Unlock()
				}
			})
		}

		if err := j.Close(); err != nil {
			t.Error(err)
		}

		applied := sm.AppliedIndex()
		wg.Wait()
		if highest > applied {
			t.Errorf("entry %d was acknowledged, %d were applied at the end", highest, applied)
		}
		if err := j.VerifyLeader(t.Context()); !dfs.IsKind(err, dfs.Unavailable) {
			t.Errorf("VerifyLeader after Close: %v", err)
		}
	}
}
