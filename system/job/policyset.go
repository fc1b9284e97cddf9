package job

import (
	"cmp"
	"math"
	"slices"
	"time"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// After enforcing the policies, the scheduler pauses for policyPauseFactor times the duration of
// that run.
const (
	policyPause       = 10 * time.Minute // the minimum pause
	policyPauseFactor = 10
)

// policyKey is the key of the record that holds all policies.
var policyKey = jobKey(math.MaxUint64)

// Policies returns a copy of all policies and the state of their enforcement.
func (s *Scheduler) Policies() *proto.PolicySet { return gproto.Clone(s.policies).(*proto.PolicySet) }

// PutPolicy adds a policy at the end or before the policy named before, or replaces the policy with
// the same name. It then schedules a policy run. On error, nothing changes.
//
// It returns InvalidArgument for an invalid policy or a cycle, NotFound if before does not exist,
// and ResourceExhausted beyond MaxPolicies.
func (s *Scheduler) PutPolicy(now time.Time, p *proto.Policy, before string, owner *proto.Identity) error {
	all, err := s.PoliciesWith(p, before)
	if err := cmp.Or(err, checkOwner(owner)); err != nil {
		return err
	}

	s.policies.Policies, s.policies.Owner = all, owner
	s.RunPolicies(now)
	s.markBoundary()
	return nil
}

// PoliciesWith returns the list of policies that PutPolicy would make, or its error.
func (s *Scheduler) PoliciesWith(p *proto.Policy, before string) ([]*proto.Policy, error) {
	if err := CheckPolicy(p); err != nil {
		return nil, err
	}
	if p.Held { // Putting a policy is a new order.
		p = gproto.CloneOf(p)
		p.Held = false
	}

	all := slices.Clone(s.policies.Policies)
	at := s.policyAt(p.Name)
	if before == p.Name && at >= 0 {
		before = "" // Keep its position.
	}

	if before != "" {
		if at >= 0 {
			all = slices.Delete(all, at, at+1)
		}
		at = slices.IndexFunc(all, func(q *proto.Policy) bool { return q.Name == before })
		if at < 0 {
			return nil, noPolicy("add policy before", before)
		}
		all = slices.Insert(all, at, p)
	} else if at >= 0 {
		all[at] = p
	} else {
		all = append(all, p)
	}

	if len(all) > MaxPolicies {
		return nil, dfs.Errorf(dfs.ResourceExhausted, "add policy", p.Name,
			"there are already %d policies: remove or combine some", MaxPolicies)
	}

	set := &proto.PolicySet{Policies: all}
	if err := dfs.CheckSize("the list of policies", set.SizeVT(), maxPoliciesBytes); err != nil {
		return nil, dfs.Wrap(err, "add policy", p.Name)
	}
	return all, checkCycles(all)
}

// RemovePolicy removes a policy. It then schedules a policy run, which ends the pins and replicas
// that the policy gave.
func (s *Scheduler) RemovePolicy(now time.Time, name string) error {
	at := s.policyAt(name)
	if at < 0 {
		return noPolicy("remove policy", name)
	}
	s.policies.Policies = slices.Delete(slices.Clone(s.policies.Policies), at, at+1)
	s.RunPolicies(now)
	s.markBoundary()
	return nil
}

// policyAt returns the index of the named policy, or -1.
func (s *Scheduler) policyAt(name string) int {
	return slices.IndexFunc(s.policies.Policies, func(p *proto.Policy) bool { return p.Name == name })
}

func noPolicy(op, name string) error {
	return dfs.Errorf(dfs.NotFound, op, name, "there is no such policy: see `forebay policy ls`")
}

// RunPolicies starts a job that enforces the policies (a policy run), either now or after the
// current run ends. The request is journaled, so it survives a failover.
func (s *Scheduler) RunPolicies(now time.Time) {
	s.policies.Again = true
	s.policies.Enforced = 0
	s.policies.Thorough = true
	s.log(policyKey, s.policies)
	s.startPolicyRun(now)
}

// policiesDue returns when the next policy run may start, or zero if none is pending.
func (s *Scheduler) policiesDue() time.Time {
	// After the last policy is removed, runs continue until one has succeeded.
	everHadPolicies := s.policies.Job != 0
	if len(s.policies.Policies) == 0 && (!everHadPolicies || s.policies.Enforced != 0) {
		return time.Time{}
	}

	if e, ok := s.jobs.Get(s.policies.Job); ok && !hasEnded(e.job.State) {
		return time.Time{}
	}
	if s.policies.Again {
		// The run is due now. Return a time in the past, because the zero time means never.
		return time.Unix(0, 0)
	}
	return time.Unix(0, s.policies.Next)
}

// startPolicyRun starts a policy run if one is due. For each distinct pattern, a run first syncs
// the matching trees. It then applies all policies to each file that has changed, or may have
// reached a policy's age, since the last run. Last, it ends the pins and replicas of the files that
// no pattern matches any more.
func (s *Scheduler) startPolicyRun(now time.Time) {
	due := s.policiesDue()
	if due.IsZero() || now.Before(due) {
		return
	}

	var roots []*proto.JobRoot
	for _, p := range s.policies.Policies {
		root, err := RootOf(p.Pattern)
		if err == nil && !slices.ContainsFunc(roots, func(r *proto.JobRoot) bool {
			return r.Pattern == root.Pattern
		}) {
			roots = append(roots, &proto.JobRoot{Path: root.Path, Pattern: root.Pattern, SyncOnly: true}, root)
		}
	}

	roots = append(roots, &proto.JobRoot{Path: string(dfs.Root), Unmatched: true})

	s.last++
	e := s.add(&proto.Job{
		Id: s.last, Spec: &proto.JobSpec{Kind: Enforce, Since: s.policies.Enforced}, Roots: roots,
		Owner: s.policies.Owner, Created: now.UnixNano(),
		Counts: &proto.JobCounts{}, Next: &proto.JobRange{},
	})

	s.policies.Thorough = false
	s.policies.Job = e.job.Id
	s.policies.Again = false
	s.policies.Next = now.Add(policyPause).UnixNano()
	s.log(policyKey, s.policies)
	s.putCounter()
	s.put(e)
	s.offer(e)
}

// revisitSpared makes the next policy run visit all files if the ended job has removed a dataset
// snapshot. Earlier runs have not moved the files that the snapshot needed.
func (s *Scheduler) revisitSpared(ended *proto.Job) {
	moves := func(p *proto.Policy) bool { return p.MoveTo != "" }
	if ended.Spec.Kind == RemoveSnapshot && slices.ContainsFunc(s.policies.Policies, moves) {
		s.policies.Enforced = 0
		s.policies.Thorough = true
		s.log(policyKey, s.policies)
	}
}

// policyRunEnded records the end of a job if it is the latest policy run. The pause before the next
// run is at least policyPauseFactor times this run's duration.
func (s *Scheduler) policyRunEnded(now time.Time, round *proto.Job) {
	if round.Id != s.policies.Job || round.Started == 0 {
		return
	}
	s.policies.Next = max(s.policies.Next, now.Add(policyPauseFactor*now.Sub(time.Unix(0, round.Started))).UnixNano())
	if round.State == proto.JobState_JOB_DONE && !s.policies.Thorough {
		s.policies.Enforced = round.Created
	}
	s.log(policyKey, s.policies)
}
