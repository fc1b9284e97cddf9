package job

import (
	"slices"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// heldReason explains the state of a held job.
const heldReason = "it is held since the cluster was restored or recovered: see 'forebay admin held ls'"

// Hold stops the users' unfinished jobs, and those actions of the policies that change under
// stores, until they are released. It cancels a running enforcement of the policies, and is
// idempotent.
func (s *Scheduler) Hold(now time.Time) {
	for _, e := range s.jobs.Values() {
		switch {
		case hasEnded(e.job.State) || e.job.Held:
		case e.job.Spec.Kind == Enforce:
			s.end(now, e, proto.JobState_JOB_CANCELED, "the cluster was restored or recovered")
		case e.user != systemUser:
			e.job.Held = true
			s.put(e)
			s.markBoundary()
		}
	}

	s.policies = s.Policies()
	for _, p := range s.policies.Policies {
		p.Held = p.GetExpire() || p.GetPersist() || p.MoveTo != ""
	}
	s.policies.Enforced = 0
	s.policies.Thorough = true
	s.log(policyKey, s.policies)
}

// Release lets a held job continue. It returns Conflict if the job overlaps a newer one.
func (s *Scheduler) Release(id uint64) error {
	const op = "release job"
	e, ok := s.jobs.Get(id)
	if !ok {
		return ErrUnknown(op, id)
	}
	if other := s.newerOverlap(e); other != 0 {
		return dfs.Errorf(dfs.Conflict, op, "", "job %d overlaps job %d: wait for that job, or cancel it", id, other)
	}

	e.job.Held = false
	s.put(e)
	s.markBoundary()
	s.offer(e)
	return nil
}

// newerOverlap returns a job that checkOverlap accepted only because e was held, or 0.
func (s *Scheduler) newerOverlap(e *entry) (found uint64) {
	if _, moves := s.moving.Get(e.job.Id); !moves {
		return 0
	}

	s.moving.Ascend(e.job.Id+1, func(id uint64, other *entry) bool {
		copies := e.job.Spec.Kind == Copy && other.job.Spec.Kind == Copy
		if copies || e.trees.overlap(other.trees) == "" {
			return true
		}

		awaited := id
		for awaited > e.job.Id {
			awaited = s.dependencyOf(awaited)
		}
		if awaited != e.job.Id {
			found = id
		}
		return found == 0
	})
	return found
}

// ReleasePolicy restores all actions of a held policy, and schedules a policy run.
func (s *Scheduler) ReleasePolicy(now time.Time, name string) error {
	at := s.policyAt(name)
	if at < 0 {
		return noPolicy("release policy", name)
	}
	return s.PutPolicy(now, s.policies.Policies[at], "", s.policies.Owner)
}

// policiesInForce returns the policies without their held actions. The other actions remain,
// because one such as "do not expire" protects files from later policies.
func (s *Scheduler) policiesInForce() []*proto.Policy {
	all := slices.Clone(s.policies.Policies)
	for i, p := range all {
		if !p.Held {
			continue
		}

		p = protobuf.CloneOf(p)
		p.MoveTo = ""
		if p.GetExpire() {
			p.Expire = nil
		}
		if p.GetPersist() {
			p.Persist = nil
		}
		all[i] = p
	}
	return all
}
