package scenario

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// Policy is a rule that the cluster holds files to, as `forebay policy add` has it. The first rule that fits counts.
// Of what policies can say only that is here which bears on how many copies there are, and where.
type Policy struct {
	Pattern     string `yaml:"pattern"`
	Replicas    int32  `yaml:"replicas,omitempty"`
	HotReplicas int32  `yaml:"hotReplicas,omitempty"` // the most workers that serve a file while it is read much
	HotReads    int32  `yaml:"hotReads,omitempty"`    // a second, which are enough for one worker; 0: the cluster's own

	OlderThan time.Duration `yaml:"olderThan,omitempty"`
	MoveTo    string        `yaml:"moveTo,omitempty"`
}

// rule is the policy as the cluster takes it. Rules have no names in a scenario, and their places are as good.
func (p Policy) rule(i int) *proto.Policy {
	out := &proto.Policy{Name: fmt.Sprintf("rule-%d", i+1), Pattern: p.Pattern, HotReads: p.HotReads, OlderNs: int64(p.OlderThan), MoveTo: p.MoveTo}
	if p.Replicas != 0 {
		out.Replicas = &p.Replicas
	}
	if p.HotReplicas != 0 {
		out.HotReplicas = &p.HotReplicas
	}
	return out
}

// checkPolicies refuses what the cluster would refuse in the middle of the run.
// The run itself takes a refusal for a cluster that is not up yet, and would try again until its end.
func (s *Scenario) checkPolicies() (err error) {
	for i, p := range s.Policies {
		if bad := job.CheckPolicy(p.rule(i)); bad != nil {
			err = errors.Join(err, fmt.Errorf("policy %d: %w", i+1, bad))
		}
	}
	return err
}

// Job is work that an operator gives the cluster, as `forebay job submit` has it.
// At counts from the scenario's beginning. A job that comes before the cluster has warmed up waits for that.
type Job struct {
	At       time.Duration `yaml:"at,omitempty"`
	Kind     string        `yaml:"kind"`
	Path     string        `yaml:"path"`
	Target   string        `yaml:"target,omitempty"`
	Replicas int32         `yaml:"replicas,omitempty"`
	MaxRate  Size          `yaml:"maxRate,omitempty"` // a second
	Delete   bool          `yaml:"delete,omitempty"`
	Verify   bool          `yaml:"verify,omitempty"`
	Data     bool          `yaml:"data,omitempty"`
}

func (j Job) spec() *proto.JobSpec {
	return &proto.JobSpec{Kind: j.Kind, Paths: []string{j.Path}, Target: j.Target, Replicas: j.Replicas,
		MaxRate: int64(j.MaxRate), Delete: j.Delete, Verify: j.Verify, Data: j.Data}
}

// checkJobs refuses what the cluster would refuse, as checkPolicies does, and jobs that would begin after the end. All errors are told together:
// a scenario is a file that somebody edits.
func (s *Scenario) checkJobs() (err error) {
	for i, j := range s.Jobs {
		if bad := job.Check(j.spec()); bad != nil {
			err = errors.Join(err, fmt.Errorf("job %d: %w", i+1, bad))
		}
		if j.At < 0 || j.At >= s.Duration {
			err = errors.Join(err, fmt.Errorf("job %d: at is %v: want a time within the scenario's", i+1, j.At))
		}
	}
	return err
}

// JobOutcome is what became of a job.
// A job that is still under way when the scenario ends has the state and counts of the last look at it.
type JobOutcome struct {
	Job   string        `json:"job"`
	State string        `json:"state"` // "not submitted", or as `forebay job ls` has it
	Files int64         `json:"files"`
	Bytes int64         `json:"bytes"`
	Fails int64         `json:"failed"`
	Took  time.Duration `json:"tookNs"` // until it was seen to have ended

	ended bool
}

// jobLook is how often the operator looks at a job.
const jobLook = time.Second

// operate gives the cluster its policies and jobs, from a node of its own. It goes on until the cluster has come up and taken them.
// The operator's node has no load of its own, so that what it asks for does not wait behind the clients' requests. Policies go in one after the
// other, since their order decides which one counts.
func (r *run) operate() {
	if len(r.s.Policies)+len(r.s.Jobs) == 0 {
		return
	}
	n := r.w.NewNode("operator", world.NodeConfig{})
	n.Go("policies", func() {
		ctx := context.Background()
		c, err := r.cluster.Client(n)
		for i := 0; err == nil && i < len(r.s.Policies); {
			if _, refused := c.PutPolicy(ctx, r.s.Policies[i].rule(i), ""); refused == nil {
				i++
			} else {
				err = n.Sleep(ctx, warmUp)
			}
		}
	})
	r.report.Jobs = make([]JobOutcome, len(r.s.Jobs))
	for i, j := range r.s.Jobs {
		out := &r.report.Jobs[i]
		out.Job, out.State = strings.TrimSpace(j.Kind+" "+j.Path+" "+j.Target), "not submitted"
		n.Go("job", func() { r.follow(n, j, out) })
	}
}

// follow submits a job when its time has come, and looks at it until it ends.
// Looks that fail are taken again with the next second, so that Took may be late by jobLook, and by an election.
func (r *run) follow(n *world.Node, j Job, out *JobOutcome) {
	ctx := context.Background()
	c, err := r.cluster.Client(n)
	if err == nil {
		err = n.Sleep(ctx, max(j.At, warmUp))
	}
	began := r.w.Sched.Elapsed()
	var now *proto.Job
	for ; err == nil && now.GetFinished() == 0; err = n.Sleep(ctx, jobLook) {
		next, failed := now, error(nil)
		if now == nil {
			next, failed = c.SubmitJob(ctx, j.spec())
		} else {
			next, failed = c.Job(ctx, now.Id)
		}
		if failed != nil {
			continue // a leader is being elected, or the cluster is coming up
		}
		now, out.ended = next, next.Finished != 0
		out.State = strings.ToLower(strings.TrimPrefix(now.State.String(), "JOB_"))
		out.Files, out.Bytes, out.Fails, out.Took = now.Counts.GetDone(), now.Counts.GetBytes(), now.Counts.GetFailed(), r.w.Sched.Elapsed()-began
	}
}

// seen remembers the first of the shared files, once somebody has read it. It is never written, so that one look at it lasts.
func (r *run) seen(s *dfs.FileStatus) {
	if r.hottest == nil && s.Path == sharedPath(0) {
		r.hottest = &blockstore.Ref{File: s.File(), Length: s.Length, BlockSize: s.BlockSize, Persisted: true}
	}
}

// copiesOfHottest is how many workers have its first page.
func (r *run) copiesOfHottest() (n int) {
	if r.hottest == nil {
		return 0
	}
	for i := range r.cluster.Workers {
		if w := r.cluster.Worker(i); w != nil && w.Store().Has(r.hottest, 0) {
			n++
		}
	}
	return n
}

// movedTables is how many tables the under store has whole where a policy moves them, and no more where they were.
func (r *run) movedTables() (n int) {
	for _, p := range r.s.Policies {
		for i := 0; p.MoveTo != "" && i < r.s.Tables.Count; i++ {
			from := tablePath(i)
			if _, err := r.cluster.Store.Look(string(from[1:])); err == nil {
				continue
			}
			if e, err := r.cluster.Store.Look(string(job.ArchivePath(p.MoveTo, from)[1:])); err == nil && e.Size == int64(r.s.Tables.Size) {
				n++
			}
		}
	}
	return n
}
