// Package history defines the record of a test run, which consists of the clients' operations and
// the injected faults, and reads and writes it as JSON lines. Package model defines which results
// are correct, and package checker checks them.
//
// # File format
//
// The first line is a Header. The last line holds the number of lines in between, so that a
// truncated file is rejected. Every other line is an Op, which has a "kind" key, or a Fault, which
// has a "fault" key:
//
//	{"version":1,"seed":7,"masters":3,"clients":12}
//	{"kind":"mkdir","client":2,"subject":"tree-4","path":"a","call":12,"return":19,"result":"ok"}
//	{"fault":"pause","node":"m2","begin":13,"end":22}
//	{"end":2}
//
// Times are nanoseconds since the start of the run, from one monotonic clock. Lines are in
// completion order.
package history

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
)

// Version is the file format version. Read rejects other versions.
const Version = 1

// Header describes the run that produced a history.
type Header struct {
	Version int    `json:"version"`
	Seed    uint64 `json:"seed"`
	Masters int    `json:"masters"`
	Clients int    `json:"clients"`
	// Simulated is set if the run used the simulator, in which case times are virtual.
	Simulated bool `json:"simulated,omitempty"`
}

// Values of Op.Result. Any other value is a definite error, written as the name of its dfs.Kind,
// such as "not found".
const (
	OK = "ok"
	// Unknown means that there was no response. A mutation may have taken effect, may take effect
	// at any later time, or may never take effect. A read provides no information.
	Unknown = "unknown"
)

// Values of Op.Kind. Paths are relative to the subject's directory, and "" is the directory itself.
const (
	// Operations on a tree, which is a directory and everything below it.
	Create = "create" // Create creates an empty file, which stays open for writing until Complete.
	// Complete closes the file that was created with the same Op.Token, even if it was renamed.
	Complete = "complete"
	// Abandon removes the file that was created with the same Op.Token, if it is still open.
	Abandon = "abandon"
	Mkdir   = "mkdir"
	Rename  = "rename" // like rename(2); with OnlyNew it does not replace the target
	Remove  = "remove" // Remove is recursive, unless Op.Only is OnlyEmpty.
	Chmod   = "chmod"  // sets the mode
	Stat    = "stat"   // Stat returns one entry, which is recorded in Op.Found.
	List    = "list"   // List returns all entries, which are recorded in Op.Found, sorted and separated by spaces.

	// Operations on a key, which is a directory whose extended attributes hold the data.
	// Set sets the attribute named Op.Path to Op.Value. With OnlyNew the attribute must be absent,
	// and with OnlyOld it must be present.
	Set   = "set"
	Unset = "unset" // Unset removes the attribute named Op.Path.
	// Get returns all attributes, which are recorded in Op.Found as name=value pairs, sorted and
	// separated by spaces.
	Get = "get"

	// Operations on files, which are a few regular files with contents. Rename and Remove apply to
	// them too. A content is a sequence of records, and is written as their names joined by "+".
	Put      = "put"    // Put replaces the content with the record Op.Value. With OnlyNew the file must be absent.
	Append   = "append" // Append adds the record Op.Value to an existing file.
	Swap     = "swap"   // Swap is a Put on the condition that the content is still Op.Expect.
	ReadFile = "read"   // ReadFile returns the content, which is recorded in Op.Found.
)

// Values of Op.Delete, which says how a Rename or Remove of files deletes its path. Unless it is
// atomic, a Rename is a copy followed by a delete, and a Remove can succeed for an absent file.
const (
	DeleteAtomic        = ""
	DeleteConditional   = "conditional"   // a Rename deletes only the content that it has copied
	DeleteUnconditional = "unconditional" // a Rename can also delete a content that was written since
)

// Values of Op.Only.
const (
	OnlyNew   = "new"
	OnlyOld   = "old"
	OnlyEmpty = "empty"
	// OnlySameOrAbsent marks a Swap that may also succeed if the file is absent, as on MinIO.
	OnlySameOrAbsent = "same-or-absent"
)

var (
	treeOps = []string{Create, Complete, Abandon, Mkdir, Rename, Remove, Chmod, Stat, List}
	keyOps  = []string{Set, Unset, Get}
	fileOps = []string{Put, Append, Swap, ReadFile, Rename, Remove}
)

// Op.Subject starts with one of these prefixes, which selects the model that checks the operation.
const (
	TreePrefix = "tree-"
	KeyPrefix  = "key-"
	// FilesPrefix is followed by the name of a workload, a hyphen and a number.
	FilesPrefix = "files-"
)

// Workload returns "tree", "key", or the name of the workload of a subject that consists of files.
func Workload(subject string) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(subject, FilesPrefix), "-")
	return name
}

// Op is one operation by one client. Its subject is the tree, key or files that it acts on.
// Subjects are independent of each other, so each is checked separately.
type Op struct {
	Kind    string `json:"kind"`
	Client  int    `json:"client"`
	CLI     bool   `json:"cli,omitempty"`    // issued by a CLI process
	Target  string `json:"target,omitempty"` // the name of the interface through which files were accessed
	Subject string `json:"subject"`
	Path    string `json:"path,omitempty"`
	To      string `json:"to,omitempty"`
	Only    string `json:"only,omitempty"`
	Value   string `json:"value,omitempty"`
	Expect  string `json:"expect,omitempty"`
	Delete  string `json:"delete,omitempty"`
	Mode    uint32 `json:"mode,omitempty"`
	Token   int    `json:"token,omitempty"` // links a Create to its Complete or Abandon
	Call    int64  `json:"call"`
	Return  int64  `json:"return"` // when the client got a response or timed out
	Result  string `json:"result"`
	Found   string `json:"found,omitempty"`
	Error   string `json:"error,omitempty"` // why an operation on files was refused or is Unknown
	// Position is a mutation's journal position as reported by the master, or 0 if unknown. It only
	// speeds up the check and cannot affect the verdict.
	Position uint64 `json:"position,omitempty"`
}

// IsRead reports whether the operation is read-only.
func (o *Op) IsRead() bool {
	return o.Kind == Stat || o.Kind == List || o.Kind == Get || o.Kind == ReadFile
}

// String formats the operation and its result for reports.
func (o *Op) String() string {
	var b strings.Builder
	if o.Target != "" {
		b.WriteString(o.Target + " ")
	}
	fmt.Fprintf(&b, "%s /%s", o.Kind, o.Path)

	for _, part := range []struct {
		name, value string
	}{{" to /", o.To}, {" = ", o.Value}, {" if ", o.Expect}, {" only ", o.Only}} {
		if part.value != "" {
			b.WriteString(part.name + part.value)
		}
	}

	if o.Kind == Chmod {
		fmt.Fprintf(&b, " %o", o.Mode)
	}
	if o.Token != 0 {
		fmt.Fprintf(&b, " #%d", o.Token)
	}

	b.WriteString(": " + o.Result)
	if o.IsRead() && o.Result == OK {
		fmt.Fprintf(&b, " [%s]", o.Found)
	}
	return b.String()
}

// Fault is one injected fault. End is when it was healed, and equals Begin for an instantaneous
// fault.
type Fault struct {
	Fault    string `json:"fault"`
	Node     string `json:"node"`
	Begin    int64  `json:"begin"`
	End      int64  `json:"end"`
	Affected int64  `json:"affected,omitempty"` // disk or clock calls affected, or network chunks held or lost
	Error    string `json:"error,omitempty"`    // why injection failed, such as a transfer without a leader
	// Targets names the targets that lead through the faulty cluster. It is empty if all may do so.
	Targets []string `json:"targets,omitempty"`
}

// String formats the fault on one line.
func (f *Fault) String() string {
	s := f.Fault + " " + f.Node
	if f.Error != "" {
		s += " failed: " + f.Error
	}
	return s
}

// History is a complete run, held in memory.
type History struct {
	Header
	Ops    []*Op
	Faults []*Fault
}

// check validates an operation. Package model assumes that all operations are valid.
func (o *Op) check() error {
	switch {
	case strings.HasPrefix(o.Subject, TreePrefix) && slices.Contains(treeOps, o.Kind):
	case strings.HasPrefix(o.Subject, KeyPrefix) && slices.Contains(keyOps, o.Kind):
	case strings.HasPrefix(o.Subject, FilesPrefix) && slices.Contains(fileOps, o.Kind):
	default:
		return fmt.Errorf("subject %q has no operation %q", o.Subject, o.Kind)
	}

	switch {
	case strings.ContainsAny(o.Subject, `/\`): // Reports are named after subjects.
		return fmt.Errorf("subject %q contains a slash", o.Subject)
	case o.Delete != DeleteAtomic && o.Delete != DeleteConditional && o.Delete != DeleteUnconditional:
		return fmt.Errorf("delete is %q, want conditional, unconditional or nothing", o.Delete)
	case o.Client < 0:
		return fmt.Errorf("client %d is negative", o.Client)
	case o.Token < 1 && slices.Contains([]string{Create, Complete, Abandon}, o.Kind):
		return fmt.Errorf("%s has token %d, want at least 1", o.Kind, o.Token)
	case o.Call < 0 || o.Return < o.Call:
		return fmt.Errorf("the operation returned at %d, but was called at %d", o.Return, o.Call)
	case o.Result != OK && o.Result != Unknown && !definiteErrors[o.Result]:
		return fmt.Errorf("result %q is not ok, unknown or a known error kind", o.Result)
	}
	return nil
}

// definiteErrors holds the error kinds which guarantee that the operation had no effect.
var definiteErrors = func() map[string]bool {
	all := map[string]bool{}
	for _, k := range []dfs.Kind{
		dfs.NotFound, dfs.AlreadyExists, dfs.NotDirectory, dfs.IsDirectory, dfs.NotEmpty,
		dfs.InvalidArgument, dfs.Stale,
	} {
		all[k.String()] = true
	}
	return all
}()

// ResultOf returns the Op.Result for err: OK, the name of a definite error, or Unknown.
func ResultOf(err error) string {
	if err == nil {
		return OK
	}
	if k := dfs.KindOf(err).String(); definiteErrors[k] {
		return k
	}
	return Unknown
}
