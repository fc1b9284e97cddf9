package master

import (
	"slices"
	"time"

	"github.com/forebay/forebay/system/master/internal/namespace"
)

// Metric is one value that a master exports. A name that ends in _total is a counter, which only
// grows during the life of the process. All others are gauges.
type Metric struct {
	Name, Help string
	Read       func() float64
}

func metric[T int | int64 | uint64 | namespace.Version](name, help string, read func() T) Metric {
	return Metric{name, help, func() float64 { return float64(read()) }}
}

// leaderMetric returns a metric that is 0 on a follower.
func (m *Master) leaderMetric(name, help string, read func(*leader) int) Metric {
	return metric(name, help, func() int {
		if l := m.leader.Load(); l != nil {
			return read(l)
		}
		return 0
	})
}

// Metrics returns the master's metrics. A follower reports stale worker and block counts from its
// last time as the leader, so dashboards should show those only where the "serving" metric is 1.
func (m *Master) Metrics() []Metric {
	store := m.state.Store()
	return []Metric{
		m.leaderMetric("serving", "1 if this master is the leader and accepts requests, otherwise 0.",
			func(*leader) int { return 1 }),
		metric("term", "Current Raft term.", func() uint64 { return m.journal.Status().Term }),
		metric("voters", "Voting members of the Raft group, as far as this master knows.",
			func() int { return len(m.voters()) }),
		metric("is_voter", "1 if this master is a voting member of the Raft group, otherwise 0.",
			func() int { return oneIf(slices.Contains(m.voters(), m.cfg.ID)) }),
		metric("has_leader", "1 if this master knows the leader, otherwise 0.",
			func() int { return oneIf(m.journal.Leader() != "") }),
		metric("journal_failed", "1 if this master cannot write its journal, otherwise 0.", func() int {
			status := m.journal.Status()
			return oneIf(status.Fault != nil || status.Failure != nil)
		}),
		metric("problems", "Problems that this master knows of. 'forebay admin report' names them.",
			func() int { return len(m.problems(m.ctx, false)) }),
		metric("commit_index", "Index of the last committed journal entry.", m.journal.CommitIndex),
		metric("applied_index", "Index of the last journal entry applied to the inode store.", store.AppliedIndex),
		metric("flushed_index", "Index up to which the inode store is durable.", store.FlushedIndex),
		metric("journal_bytes", "Size of the journal on disk.", func() int64 { return m.journal.Status().LogBytes }),
		metric("cluster_version", "Cluster version; see 'forebay admin upgrade'.", m.state.Version),

		metric("inodes", "Files and directories in the namespace.", m.state.Inodes),
		metric("store_bytes", "Size of the inode store on disk.", func() int64 { return store.Stats().DiskBytes }),
		metric("cache_bytes", "Memory used by the inode cache.", func() int64 { return store.Stats().CacheBytes }),
		metric("cache_hits_total", "Lookups served by the inode cache.", func() int64 {
			return store.Stats().CacheHits
		}),
		metric("cache_misses_total", "Lookups that missed the inode cache.",
			func() int64 { return store.Stats().CacheMisses }),
		metric("follower_reads_total", "Reads served as a follower.", m.follower.Served),
		metric("sessions", "Open client sessions.", m.state.Sessions),

		metric("admission_waiting", "Requests that wait for admission.", func() int { return m.gate.Stats().Waiting }),
		{"admission_delay_seconds", "Time for which the oldest of those requests has waited.",
			func() float64 { return m.gate.Stats().Delay.Seconds() }},
		metric("admission_refused_total", "Requests refused because of overload.",
			func() int64 { return m.gate.Stats().Refused }),
		m.leaderMetric("blocking_operations", "Client mutations that are waiting for an under store or walking a tree.",
			func(l *leader) int { return l.executor.Running() }),
		m.leaderMetric("purged_inodes",
			"Entries of removed directories that were deleted since this master became the leader.",
			func(l *leader) int { return int(l.Evaluator.PurgedInodes()) }),
		m.leaderMetric("persisting_files", "Queued files that the leader is trying to persist.",
			func(l *leader) int { return l.persister.Len() }),
		m.leaderMetric("persisting_bytes", "Size of the files that the leader is trying to persist.",
			func(l *leader) int { bytes, _ := l.persister.Backlog(); return int(bytes) }),
		m.leaderMetric("persisting_age_seconds",
			"Time for which the oldest of those files has waited. A new leader starts again from 0.",
			func(l *leader) int { _, age := l.persister.Backlog(); return int(age.Seconds()) }),
		metric("unmappable_entries", "Under-store entries whose names are not valid in a path.", m.unmappableEntries),
		metric("unfinished_renames", "Renames that are in progress in under stores.",
			func() int { all, _ := m.state.Renames(); return len(all) }),

		metric("tracked_blocks", "Distinct cached blocks that are unpersisted or have replication bounds.",
			m.blockMap.Len),
		metric("block_replicas", "Wholly or partly cached blocks, counting each replica.", m.workers.Blocks),
		metric("workers", "Known workers, including recently lost ones.", func() int { return len(m.workers.List()) }),
		m.leaderMetric("workers_live", "Workers that are sending heartbeats.",
			func(l *leader) int { live, _ := l.blocks.CountWorkers(); return live }),
		m.leaderMetric("workers_lost", "Workers that stopped sending heartbeats without being decommissioned.",
			func(l *leader) int { _, lost := l.blocks.CountWorkers(); return lost }),
		metric("registrations_running", "Workers that are sending their block lists.", m.registering.Held),
		m.leaderMetric("workers_decommissioning", "Live workers that are being decommissioned.",
			func(l *leader) int { return len(l.decommissioner.Workers()) }),
		m.leaderMetric("workers_decommissioned", "Live decommissioning workers that can be stopped safely.",
			(*leader).workersReadyToStop),

		m.leaderMetric("jobs", "Unfinished jobs.", func(l *leader) int { return l.jobs.Stats(l.Ctx).Active }),
		m.leaderMetric("job_tasks", "Unfinished tasks.", func(l *leader) int { return l.jobs.Stats(l.Ctx).Open }),
		m.leaderMetric("job_tasks_running", "Tasks leased to executors.",
			func(l *leader) int { return l.jobs.Stats(l.Ctx).Running }),
		metric("jobs_done_total", "Jobs that succeeded.", m.jobTotals.Done.Load),
		metric("jobs_failed_total", "Jobs that failed.", m.jobTotals.Failed.Load),
		metric("jobs_canceled_total", "Jobs that were canceled.", m.jobTotals.Canceled.Load),
		metric("job_retries_total", "Tasks that were retried.", m.jobTotals.Retries.Load),
		metric("job_files_total", "Files processed by jobs.", m.jobTotals.Files.Load),
		metric("job_bytes_total", "Bytes processed by jobs.", m.jobTotals.Bytes.Load),

		m.leaderMetric("callback_streams", "Clients that cache metadata.",
			func(l *leader) int { _, streams := l.leases.Len(); return streams }),
		m.leaderMetric("cache_leases", "Directories that clients may cache, counted once per client.",
			func(l *leader) int { grants, _ := l.leases.Len(); return grants }),
		metric("cache_invalidations_total", "Invalidations sent to clients.", m.leaseCounters.Invalidations.Load),
		metric("cache_recalls_total", "Recalls of the cache leases on a busy directory.", m.leaseCounters.Recalls.Load),
		metric("invalidation_waits_total", "Replies that waited for clients to acknowledge an invalidation.",
			m.leaseCounters.Waits.Load),
		metric("callback_timeouts_total", "Callback streams closed for not acknowledging an invalidation in time.",
			m.leaseCounters.Expired.Load),
	}
}

// Gauges returns the read functions of Metrics by name.
func (m *Master) Gauges() map[string]func() float64 {
	byName := map[string]func() float64{}
	for _, metric := range m.Metrics() {
		byName[metric.Name] = metric.Read
	}
	return byName
}

func (l *leader) workersReadyToStop() (n int) {
	for _, w := range l.decommissioner.Status(l.decommissioner.Workers()) {
		if w.Ready {
			n++
		}
	}
	return n
}

func oneIf(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

// voters returns the IDs of the voting members, or nil if they are unknown.
func (m *Master) voters() (ids []string) {
	ctx, cancel := m.h.WithTimeout(m.ctx, time.Second)
	defer cancel()
	members, _ := m.journal.Members(ctx)
	for _, member := range members {
		if member.Voter {
			ids = append(ids, member.ID)
		}
	}
	return ids
}
