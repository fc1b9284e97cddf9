package blockmanager

import (
	"fmt"
	"hash/fnv"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// shareTableLifetime is how long heartbeats reuse a share table. Any rename or mount can change it.
const shareTableLifetime = 250 * time.Millisecond

// shares holds what the leader exchanges with workers about cache shares. The workers enforce them.
type shares struct {
	tableMu sync.Mutex // acquired before the state machine's lock
	builtAt time.Time
	dirs    []namespace.DirectoryShare
	table   *proto.ShareTable

	usageMu sync.Mutex
	usage   map[dfs.WorkerID][]*proto.ShareUsage
}

// ShareTable returns the table for workers, which the caller must not modify. It returns nil if
// this leader has not been able to read the shares.
func (m *Manager) ShareTable() *proto.ShareTable {
	_, table := m.recentShares()
	return table
}

func (m *Manager) recentShares() ([]namespace.DirectoryShare, *proto.ShareTable) {
	s := &m.shares
	s.tableMu.Lock()
	defer s.tableMu.Unlock()

	now := m.Host.Now()
	if now.Sub(s.builtAt).Abs() < shareTableLifetime {
		return s.dirs, s.table
	}

	s.builtAt = now
	err := m.State.View(func(r inodestore.Reader) error {
		dirs, err := namespace.Shares(r)
		if err == nil {
			s.dirs, s.table = dirs, newShareTable(dirs, m.State.Mounts())
		}
		return err
	})
	if err != nil {
		m.Log.Warn("cannot read the cache shares; workers keep the previous ones", "error", err)
	}
	return s.dirs, s.table
}

// innermost returns the ID of the share that p belongs to, or 0. dirs must be sorted by path.
func innermost(dirs []namespace.DirectoryShare, p dfs.Path) dfs.InodeID {
	for _, d := range slices.Backward(dirs) {
		if d.Path.Contains(p) {
			return d.ID
		}
	}
	return 0
}

// newShareTable translates directories to under-store paths, which are all that workers know.
func newShareTable(dirs []namespace.DirectoryShare, mounts *mounttable.Table) *proto.ShareTable {
	table := &proto.ShareTable{}
	for _, d := range dirs {
		e := &proto.ShareTable_Entry{
			Id: uint64(d.ID), Guaranteed: float64(d.Guaranteed) / namespace.WholeCache,
			Max: float64(d.Max) / namespace.WholeCache,
		}
		if mount, rel := mounts.Resolve(d.Path); mount != nil {
			e.Roots = append(e.Roots, &proto.ShareTable_Root{MountId: uint64(mount.ID), UfsPath: rel})
		}

		for _, mount := range mounts.Below(d.Path) {
			if innermost(dirs, mount.Path) == d.ID {
				e.Roots = append(e.Roots, &proto.ShareTable_Root{MountId: uint64(mount.ID)})
			}
		}
		table.Entries = append(table.Entries, e)
	}

	if len(dirs) > 0 {
		encoded, _ := table.MarshalVT() // Neither encoding nor hashing can fail.
		hash := fnv.New64a()
		_, _ = hash.Write(encoded)
		table.Version = hash.Sum64() | 1
	}
	return table
}

// ReportShares replaces what is known about a worker's usage of the shares.
func (m *Manager) ReportShares(id dfs.WorkerID, usage []*proto.ShareUsage) {
	m.shares.usageMu.Lock()
	defer m.shares.usageMu.Unlock()

	if len(usage) == 0 {
		delete(m.shares.usage, id)
		return
	}
	m.shares.usage[id] = slices.Clone(usage[:min(len(usage), namespace.MaxShares+1)])
}

// ShareUsage returns the sums of the live workers' last reports, for dirs and for the ID 0.
func (m *Manager) ShareUsage(dirs []namespace.DirectoryShare) map[dfs.InodeID]*proto.ShareUsage {
	sums := map[dfs.InodeID]*proto.ShareUsage{0: {}}
	for _, d := range dirs {
		sums[d.ID] = &proto.ShareUsage{Id: uint64(d.ID)}
	}

	m.shares.usageMu.Lock()
	defer m.shares.usageMu.Unlock()

	for _, report := range m.shares.usage {
		for _, u := range report {
			sum := sums[dfs.InodeID(u.Id)]
			if sum == nil {
				continue
			}

			sum.GuaranteedBytes += u.GuaranteedBytes
			sum.MaxBytes += u.MaxBytes
			sum.UsedBytes += u.UsedBytes
			sum.PinnedBytes += u.PinnedBytes
			sum.UnpersistedBytes += u.UnpersistedBytes
			sum.HitBytes += u.HitBytes
			sum.MissBytes += u.MissBytes
			sum.Exhausted = sum.Exhausted || u.Exhausted
		}
	}
	return sums
}

// InFullShare returns a function that reports whether a path is in a share that is near its
// maximum, so that caching more of the share may evict its other files.
func (m *Manager) InFullShare() func(dfs.Path) bool {
	dirs, _ := m.recentShares()
	sums := m.ShareUsage(dirs)
	return func(p dfs.Path) bool {
		u := sums[innermost(dirs, p)]
		return u.Exhausted || (u.MaxBytes > 0 && u.UsedBytes >= u.MaxBytes/4*3)
	}
}

// shareProblems describes the shares that have no room for more pinned or unpersisted data.
func (m *Manager) shareProblems() (problems []string) {
	dirs, _ := m.recentShares()
	sums := m.ShareUsage(dirs)
	check := func(id dfs.InodeID, name string) {
		if sums[id].Exhausted {
			problems = append(problems, fmt.Sprintf("pinned and unpersisted files fill %s, so some pins have no "+
				"effect and writes may fail: see 'forebay fs share ls', and unpin or persist files, "+
				"or change the shares", name))
		}
	}

	for _, d := range dirs {
		check(d.ID, "the cache share of "+string(d.Path))
	}
	check(0, "the cache outside the guaranteed shares")
	return problems
}
