package job

import (
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// Kind describes a kind of job. Names are stored in the journal.
type Kind struct {
	Name  string
	Short string // a one-line description for help
	// HasTarget is set if the job takes one source and a target.
	HasTarget bool
	// Directories is set if the job visits directories as well as files.
	Directories bool
	// HasFinalStep is set if the job has more to do once all files are done.
	HasFinalStep bool
	// System is set if only the cluster itself starts such jobs.
	System bool
	// Snapshot is set if the job manages a dataset snapshot, and needs JobSpec.Snapshot.
	Snapshot bool
}

// The names of the kinds.
const (
	Load          = "load"
	Free          = "free"
	Persist       = "persist"
	Replicate     = "replicate"
	Copy          = "copy"
	Move          = "move"
	Migrate       = "migrate"
	Consistency   = "check"
	Remove        = "remove"
	SetAttributes = "setattr"
	Repair        = "repair"
	Evacuate      = "evacuate"
	Enforce       = "policy"

	CreateSnapshot = "snapshot-create"
	ImportSnapshot = "snapshot-import"
	RemoveSnapshot = "snapshot-rm"
	PruneSnapshots = "snapshot-prune"
	// CleanUpSnapshot follows an interrupted CreateSnapshot, and cannot be submitted.
	CleanUpSnapshot = "snapshot-cleanup"
)

// Kinds lists all kinds of job.
var Kinds = []Kind{
	{Name: Load, Short: "load files, or only their metadata, into the cache"},
	{Name: Free, Short: "drop cached copies of persisted files"},
	{Name: Persist, Short: "write unpersisted files to the under store"},
	{Name: Replicate, Short: "bring files up to their minimum number of replicas"},
	{Name: Copy, Short: "copy a tree, also between under stores, skipping unchanged files", HasTarget: true,
		Directories: true},
	{Name: Move, Short: "move a tree, also between under stores", HasTarget: true, Directories: true,
		HasFinalStep: true},
	{Name: Migrate, Short: "move an under-store mount to another store", HasTarget: true, Directories: true,
		HasFinalStep: true},
	{Name: Consistency, Short: "compare the namespace and cached data with the under stores", Directories: true},
	{Name: Remove, Short: "remove a tree, also from its under store", HasFinalStep: true},
	{Name: SetAttributes, Short: "change the attributes of trees"},
	{Name: CreateSnapshot, Short: "create a dataset snapshot", Snapshot: true},
	{Name: ImportSnapshot, Short: "import a dataset snapshot from a repository", Snapshot: true},
	{Name: RemoveSnapshot, Short: "remove a dataset snapshot", Snapshot: true},
	{Name: PruneSnapshots, Short: "remove what no dataset snapshot uses from a repository", Snapshot: true},
	{Name: CleanUpSnapshot, Short: "remove what an unfinished dataset snapshot has written", Snapshot: true},
	{Name: Repair, Short: "re-replicate files that have lost replicas", System: true},
	{Name: Evacuate, Short: "copy unpersisted blocks off decommissioning workers", System: true},
	{Name: Enforce, Short: "enforce the policies", System: true},
}

// KindOf returns the kind with the given name, including system kinds. For an unknown name it
// returns InvalidArgument.
func KindOf(name string) (Kind, error) {
	var names []string
	for _, k := range Kinds {
		if k.Name == name {
			return k, nil
		}
		if !k.System {
			names = append(names, k.Name)
		}
	}

	return Kind{}, dfs.Errorf(dfs.InvalidArgument, "submit job", name, "there is no such kind of job: want one of %s",
		strings.Join(names, ", "))
}

// Limits of one job.
const (
	MaxPaths     = 1000
	MaxPathBytes = 256 << 10 // in total, because the paths are journaled with every update of the job
	maxReplicas  = 1000
)

// Check validates a job without consulting the namespace. It returns InvalidArgument, or an error
// from dfs.ParsePath.
func Check(spec *proto.JobSpec) error {
	k, err := KindOf(spec.GetKind())
	if err != nil {
		return err
	}

	op := "submit " + k.Name + " job"
	switch {
	case k.System:
		return dfs.Errorf(dfs.InvalidArgument, op, "",
			"only the cluster starts such jobs: set the files' minimum replication, or submit a %s job", Replicate)
	case len(spec.Paths) == 0:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "no path was given")
	case len(spec.Paths) > MaxPaths:
		return dfs.Errorf(dfs.InvalidArgument, op, "",
			"%d paths, the limit is %d: name their directory, or use a pattern", len(spec.Paths), MaxPaths)
	case bytesOf(spec.Paths) > MaxPathBytes:
		return dfs.Errorf(dfs.InvalidArgument, op, "",
			"its paths have %d bytes, the limit is %d: submit several jobs", bytesOf(spec.Paths), MaxPathBytes)
	case spec.Replicas < 0 || spec.Replicas > maxReplicas:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "%d replicas: want 0 to %d", spec.Replicas, maxReplicas)
	case spec.Priority < -MaxPriority || spec.Priority > MaxPriority:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "priority %d: want %d to %d",
			spec.Priority, -MaxPriority, MaxPriority)
	case k.HasTarget && len(spec.Paths) != 1:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "%d sources: want one, and one target", len(spec.Paths))
	case spec.Delete && k.Name != Copy:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "only a %s job can delete extra files from its target", Copy)
	case (spec.NoReplace || spec.WriteType != nil || spec.BlockSize != 0) && k.Name != Copy:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "only a %s job has options for the files that it writes", Copy)
	case spec.MaxRate < 0 || spec.MaxRequests < 0:
		return dfs.Errorf(dfs.InvalidArgument, op, "",
			"the limits of %d bytes and %d requests per second must not be negative", spec.MaxRate, spec.MaxRequests)
	case (spec.Repair || spec.Data) && k.Name != Consistency:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "only a %s job can compare data or repair differences",
			Consistency)
	case spec.Verify && !k.HasTarget:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "only copies and moves can be verified")
	case (spec.Migration != nil) != (k.Name == Migrate):
		return dfs.Errorf(dfs.InvalidArgument, op, "", "use 'forebay fs migrate' to submit a %s job", Migrate)
	case spec.DryRun && k.Name != Copy && k.Name != Move:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "only copies and moves have dry runs")
	case spec.MetadataOnly && k.Name != Load:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "only a %s job can be limited to metadata", Load)
	case spec.Inventory != "" && (!spec.MetadataOnly || len(spec.Paths) != 1):
		return dfs.Errorf(dfs.InvalidArgument, op, "", "--inventory needs --metadata-only and exactly one path")
	case (spec.Attributes != nil) != (k.Name == SetAttributes):
		return dfs.Errorf(dfs.InvalidArgument, op, "", "a %s job needs attributes, and no other job takes any",
			SetAttributes)
	case (spec.Snapshot != nil) != k.Snapshot:
		return dfs.Errorf(dfs.InvalidArgument, op, "",
			"snapshot jobs need a dataset snapshot, and no other job takes one")
	case (k.Name == Remove || k.Snapshot) && len(spec.Paths) != 1:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "%d paths: want one", len(spec.Paths))
	case !k.HasTarget && spec.Target != "":
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target, "this kind of job takes no target")
	}

	if err := checkSpecSize(spec); err != nil {
		return dfs.Wrap(err, op, "")
	}

	for _, text := range spec.Paths {
		if _, err := dfs.ParsePath(text); err != nil {
			return dfs.Wrap(err, op, text)
		}
	}

	if k.HasTarget {
		return checkTarget(op, spec)
	}
	return nil
}

// InSteps reports whether the leader does a job's work below root, in steps that the job's listing
// task requests. Such a root has no other tasks.
func InSteps(spec *proto.JobSpec, root *proto.JobRoot) bool {
	return spec.MetadataOnly || spec.Kind == SetAttributes || root.SyncOnly
}

func bytesOf(texts []string) (n int) {
	for _, text := range texts {
		n += len(text)
	}
	return n
}

// checkTarget rejects a source and a target that contain each other. The walk would never end,
// because it would find its own output. A dataset snapshot can be copied into its directory.
func checkTarget(op string, spec *proto.JobSpec) error {
	source, err := dfs.ParsePath(spec.Paths[0])
	if err != nil {
		return dfs.Wrap(err, op, spec.Paths[0])
	}

	target, err := dfs.ParsePath(spec.Target)
	if err != nil {
		return dfs.Wrap(err, op, spec.Target)
	}

	restores := spec.Kind == Copy && strings.Contains(string(source), "/.snapshot/")
	switch {
	case source.Contains(target):
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target,
			"the target is inside the source %s: choose one outside it", source)
	case target.Contains(source) && !restores:
		return ErrSourceInTarget(op, source, target)
	}
	return nil
}

// ErrSourceInTarget returns the error for a job whose target contains its source.
func ErrSourceInTarget(op string, source, target dfs.Path) error {
	return dfs.Errorf(dfs.InvalidArgument, op, string(target),
		"the source %s is inside the target: choose another target", source)
}

// finalStep returns the action that follows the last file, or JOB_WORK if there is none.
func finalStep(j *proto.Job) proto.JobAction {
	spec := j.Spec
	k, err := KindOf(spec.Kind)
	switch {
	case spec.Delete:
		return proto.JobAction_JOB_PRUNE // A dry run counts what it would delete.
	case spec.Kind == Load && !spec.MetadataOnly && j.Counts.Bytes > 0:
		return proto.JobAction_JOB_FINISH // What it fetched last may have evicted what it fetched first.
	case err == nil && k.HasFinalStep && !spec.DryRun:
		return proto.JobAction_JOB_FINISH
	}
	return proto.JobAction_JOB_WORK
}

// TargetOf returns the target path for p, which must be the job's source or below it. spec must
// have passed Check.
func TargetOf(spec *proto.JobSpec, p dfs.Path) dfs.Path {
	source, target := dfs.MustPath(spec.Paths[0]), dfs.MustPath(spec.Target)
	if rel := source.Relative(p); rel != "" {
		return target.Join(rel)
	}
	return target
}

// CapReplicas limits a requested number of replicas to a file's maximum, where 0 means no limit.
func CapReplicas(copies, limit int32) int32 {
	if limit > 0 {
		return min(copies, limit)
	}
	return copies
}
