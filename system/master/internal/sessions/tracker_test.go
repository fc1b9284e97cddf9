package sessions

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/leadership/leadershiptest"
)

// TestTrackerIsBounded checks that unknown session IDs use bounded memory, until the next expiry
// scan.
func TestTrackerIsBounded(t *testing.T) {
	leadershiptest.Run(t, func(e *leadership.Epoch) {
		tracker := New(e, time.Minute, nil)
		id := leadershiptest.OpenSession(t, e)
		tracker.Touch(id)

		for i := range maxSeen + 10 {
			tracker.Touch(dfs.SessionID(1_000_000 + i))
		}

		if len(tracker.lastSeen) != maxSeen {
			t.Errorf("%d sessions are tracked, want the limit of %d", len(tracker.lastSeen), maxSeen)
		}

		tracker.ExpireSessions()
		if len(tracker.lastSeen) != 1 {
			t.Errorf("%d sessions are tracked after the scan, want 1", len(tracker.lastSeen))
		}
	})
}

// TestSilenceIsCountedPerEpoch checks that each new leader gives a session its whole timeout.
func TestSilenceIsCountedPerEpoch(t *testing.T) {
	leadershiptest.Run(t, func(e *leadership.Epoch) {
		id := leadershiptest.OpenSession(t, e)
		for range 3 {
			_ = e.Host.Sleep(e.Ctx, 9*time.Minute)
			New(e, 10*time.Minute, nil).ExpireSessions()
			if !e.State.HasSession(id) {
				t.Error("a new leader expired the session immediately")
			}
		}
	})
}

// TestReturningClientKeepsSession checks that a client that returns while another silent session is
// being closed does not lose its own.
func TestReturningClientKeepsSession(t *testing.T) {
	leadershiptest.Run(t, func(e *leadership.Epoch) {
		tracker := New(e, time.Minute, nil)
		gone := leadershiptest.OpenSession(t, e)
		returning := leadershiptest.OpenSession(t, e)
		tracker.ExpireSessions()
		_ = e.Host.Sleep(e.Ctx, 2*time.Minute)

		e.Host.Go("return", func() { tracker.Touch(returning) }) // It runs once the scan blocks.
		tracker.ExpireSessions()
		if e.State.HasSession(gone) || !e.State.HasSession(returning) {
			t.Errorf("the sessions are %v, want only %d", e.State.SessionIDs(), returning)
		}
	})
}

// TestPauseIsNotSilence checks that the time for which the leader was paused does not count against
// a session, and that the time after it does.
func TestPauseIsNotSilence(t *testing.T) {
	leadershiptest.Run(t, func(e *leadership.Epoch) {
		tracker := New(e, time.Minute, nil)
		id := leadershiptest.OpenSession(t, e)
		tracker.Scan()
		_ = e.Host.Sleep(e.Ctx, time.Hour)

		for scan := range 13 {
			tracker.Scan()
			if want := scan <= 10; e.State.HasSession(id) != want {
				t.Errorf("scan %d after the pause: the session exists = %v, want %v", scan, !want, want)
			}
			_ = e.Host.Sleep(e.Ctx, 5900*time.Millisecond)
		}
	})
}
