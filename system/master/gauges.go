package master

// Gauges are the figures that an operator watches, by metric name. They are read when asked for. Each is cheap to read
// and takes no lock for long. Names that end in _total only grow within one run of the process.
// Followers report too: what a leader alone knows (workers, blocks) is then what it knew when it led last, so
// dashboards filter by serving.
func (m *Master) Gauges() map[string]func() float64 {
	store := m.machine.Store()
	return map[string]func() float64{
		"serving": func() float64 {
			if m.Serving() {
				return 1
			}
			return 0
		},
		"applied_index":         func() float64 { return float64(store.AppliedIndex()) },
		"flushed_index":         func() float64 { return float64(store.FlushedIndex()) },
		"commit_index":          func() float64 { return float64(m.journal.CommitIndex()) },
		"term":                  func() float64 { return float64(m.journal.Status().Term) },
		"journal_bytes":         func() float64 { return float64(m.journal.Status().LogBytes) },
		"inodes":                func() float64 { return float64(store.Stats().Inodes) },
		"store_bytes":           func() float64 { return float64(store.Stats().DiskBytes) },
		"cache_bytes":           func() float64 { return float64(store.Stats().CacheBytes) },
		"cache_hits_total":      func() float64 { return float64(store.Stats().CacheHits) },
		"cache_misses_total":    func() float64 { return float64(store.Stats().CacheMisses) },
		"follower_reads_total":  func() float64 { return float64(m.follower.answered.Load()) },
		"cluster_version":       func() float64 { return float64(m.machine.Version()) },
		"sessions":              func() float64 { return float64(m.machine.Sessions()) },
		"unmappable_entries":    func() float64 { return float64(m.unmappableEntries()) },
		"unfinished_renames":    func() float64 { all, _ := m.machine.Renames(); return float64(len(all)) },
		"blocks":                func() float64 { return float64(m.blocks.Len()) },
		"block_copies":          func() float64 { return float64(m.blocks.Copies()) },
		"workers":               func() float64 { return float64(len(m.workers.List())) },
		"workers_leaving":       func() float64 { return float64(m.leavingWorkers(false)) },
		"workers_to_stop":       func() float64 { return float64(m.leavingWorkers(true)) },
		"jobs":                  func() float64 { return float64(m.jobStats().Active) },
		"job_tasks":             func() float64 { return float64(m.jobStats().Open) },
		"job_tasks_running":     func() float64 { return float64(m.jobStats().Running) },
		"jobs_done_total":       func() float64 { return float64(m.jobTotals.Done.Load()) },
		"jobs_failed_total":     func() float64 { return float64(m.jobTotals.Failed.Load()) },
		"jobs_canceled_total":   func() float64 { return float64(m.jobTotals.Canceled.Load()) },
		"job_retries_total":     func() float64 { return float64(m.jobTotals.Retries.Load()) },
		"job_files_total":       func() float64 { return float64(m.jobTotals.Files.Load()) },
		"job_bytes_total":       func() float64 { return float64(m.jobTotals.Bytes.Load()) },
		"promises":              func() float64 { promises, _ := m.promises(); return float64(promises) },
		"promises_broken_total": func() float64 { return float64(m.promised.Invalidations.Load()) },
		"promise_waits_total":   func() float64 { return float64(m.promised.Waits.Load()) },
		"promise_lapses_total":  func() float64 { return float64(m.promised.Expired.Load()) },
		"watches":               func() float64 { _, watches := m.promises(); return float64(watches) },
		"registrations_running": func() float64 { return float64(m.registering.Held()) },
	}
}

// RegisteredWorkers is how many live workers have reported all of their blocks.
func (m *Master) RegisteredWorkers() int {
	n := 0
	for _, w := range m.workers.List() {
		if w.Live && w.Registered {
			n++
		}
	}
	return n
}

// RootMounted tells whether the configured under store of / is in place, or none is configured.
func (m *Master) RootMounted() bool {
	return m.cfg.RootURI == "" || len(m.machine.Mounts().All()) > 0
}

// promises are those of this leadership, and the clients that watch. A master that follows has promised nothing.
func (m *Master) promises() (promises, watches int) {
	if l := m.leader.Load(); l != nil {
		return l.promises.Len()
	}
	return 0, 0
}
