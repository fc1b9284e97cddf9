package job

import (
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// Kind is one kind of job. Names are persistent.
type Kind struct {
	Name  string
	Short string // what it does, for people
	// Moves tells that it takes one source and a target.
	Moves bool
	// Directories tells that it looks at them, too, besides files.
	Directories bool
	// Last tells that there is something to do once all files are done.
	Last bool
	// Own tells that the cluster does it by itself: nobody can submit it.
	Own bool
}

// The kinds' names.
const (
	Load        = "load"
	Free        = "free"
	Persist     = "persist"
	Replicate   = "replicate"
	Balance     = "balance"
	Copy        = "copy"
	Move        = "move"
	Consistency = "check"
	Repair      = "repair"
	Evacuate    = "evacuate"
	Hold        = "policy"
)

// Kinds lists what jobs there are.
var Kinds = []Kind{
	{Name: Load, Short: "have workers cache files, or only learn what the under store has"},
	{Name: Free, Short: "drop cached copies of what the under store has"},
	{Name: Persist, Short: "write what only workers have to the under store, and wait until it is there"},
	{Name: Replicate, Short: "bring files to their least number of cached copies"},
	{Name: Balance, Short: "move cached copies to the workers that readers ask for them now, and drop the others"},
	{Name: Copy, Short: "copy a tree, also to another mount; files there that differ are replaced, the others left alone", Moves: true, Directories: true},
	{Name: Move, Short: "move a tree, also to another mount; each source file goes once its copy is whole", Moves: true, Directories: true, Last: true},
	{Name: Consistency, Short: "compare the namespace with the under stores, and cached bytes with theirs", Directories: true},
	{Name: Repair, Short: "bring files that have lost copies back to their least number", Own: true},
	{Name: Evacuate, Short: "copy what only workers have from those that are to be stopped to others", Own: true},
	{Name: Hold, Short: "hold files to the policies", Own: true},
}

// KindOf finds a kind by its name. InvalidArgument lists what there is.
// It finds the cluster's own kinds too: their jobs are worked on like others, and Check is what keeps users from
// submitting them.
func KindOf(name string) (Kind, error) {
	var names []string
	for _, k := range Kinds {
		if k.Name == name {
			return k, nil
		}
		if !k.Own {
			names = append(names, k.Name)
		}
	}
	return Kind{}, dfs.Errorf(dfs.InvalidArgument, "submit job", name, "there is no such kind of job: want one of %s", strings.Join(names, ", "))
}

// Bounds of one job.
const (
	MaxPaths     = 1000
	MaxPathBytes = 256 << 10 // of all paths: they are logged with each step of the job
	maxReplicas  = 1000
)

// Check refuses what can never succeed, without a look at the namespace.
// It is the leading master's first look at a submission. Whether paths exist, and whom they belong to, is seen after it.
// All errors are InvalidArgument, or what dfs.ParsePath says of a path.
func Check(spec *proto.JobSpec) error {
	k, err := KindOf(spec.GetKind())
	if err != nil {
		return err
	}
	op := "submit " + k.Name + " job"
	switch {
	case k.Own:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "the cluster does it by itself: set the files' least number of copies, or submit a %s job", Replicate)
	case len(spec.Paths) == 0:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "it names no path")
	case len(spec.Paths) > MaxPaths:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "%d paths, the limit is %d: name their directory, or use a pattern", len(spec.Paths), MaxPaths)
	case bytesOf(spec.Paths) > MaxPathBytes:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "its paths have %d bytes, the limit is %d: submit several jobs", bytesOf(spec.Paths), MaxPathBytes)
	case spec.Replicas < 0 || spec.Replicas > maxReplicas:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "%d replicas: want 0 to %d", spec.Replicas, maxReplicas)
	case spec.Priority < -MaxPriority || spec.Priority > MaxPriority:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "priority %d: want %d to %d", spec.Priority, -MaxPriority, MaxPriority)
	case k.Moves && len(spec.Paths) != 1:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "%d sources: want one, and one target", len(spec.Paths))
	case spec.Delete && k.Name != Copy:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "only a %s job can remove what its source has not", Copy)
	case spec.MaxRate < 0 || spec.MaxRequests < 0:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "a limit of %d bytes and %d requests a second: want 0, for none, or more", spec.MaxRate, spec.MaxRequests)
	case (spec.Repair || spec.Data) && k.Name != Consistency:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "only a %s job compares, and mends what differs", Consistency)
	case spec.Verify && !k.Moves:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "it has nothing to verify: only copies are compared with their sources")
	case spec.DryRun && !k.Moves:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "only copies and moves have dry runs")
	case spec.MetadataOnly && k.Name != Load:
		return dfs.Errorf(dfs.InvalidArgument, op, "", "only a %s job can be about metadata alone", Load)
	case !k.Moves && spec.Target != "":
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target, "this kind has no target")
	}
	for _, text := range spec.Paths {
		if _, err := dfs.ParsePath(text); err != nil {
			return dfs.Wrap(err, op, text)
		}
	}
	if k.Moves {
		return checkTarget(op, spec)
	}
	return nil
}

func bytesOf(texts []string) (n int) {
	for _, text := range texts {
		n += len(text)
	}
	return n
}

// checkTarget refuses a tree that would go into itself: the walk would meet what it has just written, without end.
func checkTarget(op string, spec *proto.JobSpec) error {
	source, err := dfs.ParsePath(spec.Paths[0])
	if err != nil {
		return dfs.Wrap(err, op, spec.Paths[0])
	}
	target, err := dfs.ParsePath(spec.Target)
	if err != nil {
		return dfs.Wrap(err, op, spec.Target)
	}
	switch {
	case source.Contains(target):
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target, "the target lies in the source %s: choose one outside", source)
	case target.Contains(source):
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target, "the source %s lies in the target: choose another target", source)
	}
	return nil
}

// lastStep is what there is to do once all files are done; JOB_WORK: nothing.
func lastStep(spec *proto.JobSpec) proto.JobAction {
	k, err := KindOf(spec.Kind)
	switch {
	case spec.Delete:
		return proto.JobAction_JOB_PRUNE // a dry run counts what would go
	case err == nil && k.Last && !spec.DryRun:
		return proto.JobAction_JOB_FINISH
	}
	return proto.JobAction_JOB_WORK
}

// TargetOf is where what lies at p goes, in a job with a target.
// p is the source itself or lies below it. The paths were checked when the job was submitted, so that reading them again
// cannot fail.
func TargetOf(spec *proto.JobSpec, p dfs.Path) dfs.Path {
	source, target := dfs.MustPath(spec.Paths[0]), dfs.MustPath(spec.Target)
	if rel := source.Relative(p); rel != "" {
		return target + "/" + dfs.Path(rel) // neither is the root (checkTarget)
	}
	return target
}

// AtMost is how many copies a file gets of those that a job or a policy asks for: its own most number goes first, unless that is 0. More
// would be dropped as soon as they were made.
func AtMost(copies, most int32) int32 {
	if most > 0 {
		return min(copies, most)
	}
	return copies
}
