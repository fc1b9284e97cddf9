package spec

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// Modifies reports whether the job writes or removes anything in tree.
func (j Job) Modifies(tree dfs.Path) bool {
	meets := func(p string) bool { return tree.Contains(dfs.MustPath(p)) || dfs.MustPath(p).Contains(tree) }
	return (j.Target != "" && meets(j.Target)) || (j.Kind == job.Move && meets(j.Path))
}

// Policy is a rule as given to `forebay policy add`, limited to the options that affect replication
// and data movement. The first matching policy applies.
type Policy struct {
	Pattern  string `yaml:"pattern"`
	Replicas int32  `yaml:"replicas,omitempty"`

	OlderThan time.Duration `yaml:"olderThan,omitempty"`
	MoveTo    string        `yaml:"moveTo,omitempty"`
}

// ToProto converts the policy with index i, naming it after its position.
func (p Policy) ToProto(i int) *proto.Policy {
	out := &proto.Policy{
		Name: fmt.Sprintf("rule-%d", i+1), Pattern: p.Pattern,
		OlderNs: int64(p.OlderThan), MoveTo: p.MoveTo,
	}
	if p.Replicas != 0 {
		out.Replicas = &p.Replicas
	}
	return out
}

// validatePolicies rejects policies that the cluster would reject. During the run, a rejection
// would be mistaken for a startup delay and retried forever.
func (s *Scenario) validatePolicies() (err error) {
	for i, p := range s.Policies {
		if bad := job.CheckPolicy(p.ToProto(i)); bad != nil {
			err = errors.Join(err, fmt.Errorf("policy %d: %w", i+1, bad))
		}
	}
	return err
}

// Job is a job as the command line submits it. At is measured from the start of the run; a job is
// never submitted before the warm-up ends.
type Job struct {
	At       time.Duration `yaml:"at,omitempty"`
	Kind     string        `yaml:"kind"`
	Path     string        `yaml:"path"`
	Target   string        `yaml:"target,omitempty"`
	Replicas int32         `yaml:"replicas,omitempty"`
	MaxRate  Size          `yaml:"maxRate,omitempty"` // bytes per second
	Delete   bool          `yaml:"delete,omitempty"`
	Verify   bool          `yaml:"verify,omitempty"`
	Data     bool          `yaml:"data,omitempty"`

	MetadataOnly bool    `yaml:"metadataOnly,omitempty"`
	Mode         *uint32 `yaml:"mode,omitempty"` // for setattr
}

// Spec returns the request that submits the job.
func (j Job) Spec() *proto.JobSpec {
	spec := &proto.JobSpec{Kind: j.Kind, Paths: []string{j.Path}, Target: j.Target, Replicas: j.Replicas,
		MaxRate: int64(j.MaxRate), Delete: j.Delete, Verify: j.Verify, Data: j.Data, MetadataOnly: j.MetadataOnly}
	if j.Mode != nil {
		spec.Attributes = &proto.SetAttribute{Mode: j.Mode}
	}
	return spec
}

// validateJobs rejects jobs that the cluster would reject or that would start after the end of the
// run. It reports all errors at once.
func (s *Scenario) validateJobs() (err error) {
	for i, j := range s.Jobs {
		if bad := job.Check(j.Spec()); bad != nil {
			err = errors.Join(err, fmt.Errorf("job %d: %w", i+1, bad))
		}
		if j.At < 0 || j.At >= s.Duration {
			err = errors.Join(err,
				fmt.Errorf("job %d: at is %v: want a time within the scenario's duration", i+1, j.At))
		}
	}
	return err
}

// JobPollInterval is how often the operator polls a job.
const JobPollInterval = time.Second

// jobOperations lists the operations that need job executors.
var jobOperations = []string{
	"tenants", "job", "drain", "mirror", "migrate", "policy", "external-symlink", "import", "snapshot", "tree",
}

// RunsJobs reports whether an operation submits jobs.
func RunsJobs(operation string) bool { return slices.Contains(jobOperations, operation) }

// Frees reports whether a job or an operation drops cached copies of the shared files.
func (s *Scenario) Frees() bool {
	n := s.Mix["free"]
	for _, g := range s.Groups {
		n += g.Mix["free"]
	}
	return n > 0 || slices.ContainsFunc(s.Jobs, func(j Job) bool { return j.Kind == job.Free })
}

// NeedsJobs reports whether workers must run job executors. Idle executors still generate events,
// which slows down large clusters.
func (s *Scenario) NeedsJobs() bool {
	n := len(s.Policies) + len(s.Jobs)
	for _, name := range jobOperations {
		n += s.Mix[name]
		for _, g := range s.Groups {
			n += g.Mix[name]
		}
	}
	return n > 0 || s.DatasetSnapshot ||
		slices.ContainsFunc(s.Faults, func(f Fault) bool { return f.Kind == KindRetireWorker })
}
