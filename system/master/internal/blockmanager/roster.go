package blockmanager

import (
	"fmt"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/workerregistry"
	"github.com/forebay/forebay/system/proto"
)

// The in-memory worker registry starts empty on each new leader. The roster is a list of workers
// that is stored in the journal, so that a new leader can report workers that died before it took
// over.
const (
	// rosterLifetime is how long a lost worker stays in the roster.
	rosterLifetime = 24 * time.Hour
	// rosterRecheck is how often the roster is compared with a registry that has not changed.
	rosterRecheck = time.Minute
)

// rosterBatch bounds the updates in one journal entry.
var rosterBatch = host.NewLimit("blockmanager.rosterBatch", 1000, 1)

// expectRoster keeps the previous leader's workers in the placement until SafeStart has passed.
// Otherwise a client that starts meanwhile would hash blocks to the first workers that register,
// which would fetch them again.
func (m *Manager) expectRoster() error {
	roster, err := m.State.Roster()
	for _, e := range roster {
		if e.LostAt.IsZero() {
			m.Workers.Expect(&proto.PlacedWorker{
				Id: string(e.ID), Address: e.Address, CapacityBytes: e.CapacityBytes, Machine: e.Machine, Zone: e.Zone,
			})
		}
	}
	return err
}

// MaintainRoster returns a function, to be called periodically, that updates the roster from the
// registry.
func (m *Manager) MaintainRoster() func() {
	var version uint64
	var checked time.Time
	return func() {
		current := m.Workers.Version()
		now := m.Host.Now()
		if current == version && now.Sub(checked).Abs() < rosterRecheck {
			return
		}

		updates, err := m.rosterUpdates(now)
		switch {
		case err != nil:
		case len(updates) == 0:
			version, checked = current, now
		default:
			batch := updates[:min(len(updates), rosterBatch.On(m.Host))]
			_ = m.Evaluator.UpdateRoster(m.Ctx, batch) // The next run tries again.
		}
	}
}

// rosterUpdates compares the roster with the registry.
func (m *Manager) rosterUpdates(now time.Time) (updates []namespace.RosterEntry, err error) {
	roster, err := m.State.Roster()
	if err != nil {
		return nil, err
	}

	workers := m.Workers.List()
	live, taken := map[dfs.WorkerID]bool{}, map[string]bool{}
	for _, w := range workers {
		if w.Live && !w.Decommissioning {
			live[dfs.WorkerID(w.Id)], taken[w.Address] = true, true
		}
	}

	listed := map[dfs.WorkerID]namespace.RosterEntry{}
	for _, e := range roster {
		listed[e.ID] = e
		switch {
		case live[e.ID]:
		case taken[e.Address] || m.Workers.IsDecommissioning(e.ID) ||
			(!e.LostAt.IsZero() && now.Sub(e.LostAt) > rosterLifetime):
			updates = append(updates, namespace.RosterEntry{ID: e.ID})
		case e.LostAt.IsZero() && m.workersOverdue(now):
			updates = append(updates, namespace.RosterEntry{ID: e.ID, Address: e.Address, LostAt: now})
		}
	}

	for _, w := range workers {
		e := namespace.RosterEntry{
			ID: dfs.WorkerID(w.Id), Address: w.Address, CapacityBytes: workerregistry.Capacity(w),
			Machine: w.Machine, Zone: w.Zone,
		}
		switch old, known := listed[e.ID]; {
		case live[e.ID] && old != e:
			updates = append(updates, e)
		case !known && !w.Live && !w.Decommissioning && !taken[w.Address]:
			// The worker was lost before it was added to the roster.
			e.LostAt = now
			updates = append(updates, e)
		}
	}
	return updates, nil
}

// workersOverdue reports whether every live worker should have registered with this leader by now.
func (m *Manager) workersOverdue(now time.Time) bool {
	return now.Sub(m.Began) > m.WorkerLostAfter
}

// absentWorkers returns the workers of the roster that are not among registered.
func (m *Manager) absentWorkers(registered []*proto.WorkerInfo) (absent []namespace.RosterEntry, err error) {
	known := map[dfs.WorkerID]bool{}
	for _, w := range registered {
		known[dfs.WorkerID(w.Id)] = true
	}

	roster, err := m.State.Roster()
	for _, e := range roster {
		if !known[e.ID] && !m.Workers.IsDecommissioning(e.ID) {
			absent = append(absent, e)
		}
	}
	return absent, err
}

// isLost reports whether an absent worker is lost, rather than about to register.
func (m *Manager) isLost(absent namespace.RosterEntry) bool {
	return !absent.LostAt.IsZero() || m.workersOverdue(m.Host.Now())
}

// CountWorkers returns the numbers of live and of lost workers. The latter includes workers that
// were lost under an earlier leader, and excludes decommissioned ones.
func (m *Manager) CountWorkers() (live, lost int) {
	registered := m.Workers.List()
	for _, w := range registered {
		if w.Live {
			live++
		} else if !w.Decommissioning {
			lost++
		}
	}

	absent, _ := m.absentWorkers(registered) // Problems reports the error.
	for _, e := range absent {
		if m.isLost(e) {
			lost++
		}
	}
	return live, lost
}

// rosterProblems describes the workers that were lost before this leadership epoch began.
func (m *Manager) rosterProblems(registered []*proto.WorkerInfo) (out []string) {
	absent, err := m.absentWorkers(registered)
	if err != nil {
		return []string{"the list of workers cannot be read: " + err.Error()}
	}

	for _, e := range absent {
		if m.isLost(e) {
			out = append(out,
				fmt.Sprintf("worker %s at %s has not registered with this leader: start it again, or run "+
					"'forebay worker decommission %s' if it was removed on purpose", e.ID, e.Address, e.ID))
		}
	}
	return out
}
