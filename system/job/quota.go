package job

// A job can be limited in bytes and under-store requests per second, across all executors. Each
// leased task gets a quota, a fraction of those limits that its executor enforces.
//
// The quotas of a job's tasks never add up to more than the job's limits. A newly leased task gets
// part of the unassigned remainder, and each lease renewal moves the task's quota toward an equal
// split. The quota of a lost executor is reassigned only when its lease expires.

// FullQuota represents the whole of a job's rate limits. Quotas are integers so that their sum is
// exact.
const FullQuota = 1_000_000

// limited reports whether the job has a rate limit.
func (e *entry) limited() bool { return e.job.Spec.GetMaxRate() > 0 || e.job.Spec.GetMaxRequests() > 0 }

// assignQuota gives a leased task its share of the job's rate limits. The task must already be
// counted in e.running. begins is true for a new lease and false for a renewal.
func (t *task) assignQuota(begins bool) {
	e := t.owner
	if !e.limited() {
		return
	}

	left := FullQuota - (e.assignedQuota - t.quota)
	share := min(FullQuota/max(e.running, 1), left)
	if begins && (e.ready > 0 || e.listing != nil) {
		// Take at most half of the unassigned quota, leaving some for tasks that are leased before
		// this task renews its lease.
		share = min(share, (left+1)/2)
	}

	e.assignedQuota += share - t.quota
	t.quota = share
}

// reclaimQuota restores the share of the job's rate limits that the previous leader assigned to the
// task, or as much of that share as is still unassigned.
func (t *task) reclaimQuota(share int) {
	share = max(min(share, FullQuota-t.owner.assignedQuota), 0)
	t.owner.assignedQuota += share
	t.quota = share
}

// releaseQuota returns the task's share of the rate limits to its job.
func (t *task) releaseQuota() {
	t.owner.assignedQuota -= t.quota
	t.quota = 0
}

// Quota returns a task's current fraction of its job's rate limits, in millionths.
func (s *Scheduler) Quota(job, id uint64) uint32 {
	if t := s.find(job, id); t != nil {
		return uint32(t.quota)
	}
	return 0
}
