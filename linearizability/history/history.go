// Package history is what clients and faults did to a cluster, as a file that people and programs read: one JSON object a
// line. It owns the format, its writing and its strict reading. It judges nothing: package model says what may follow from what,
// package verdict decides.
//
// # The file
//
// The first line is a Header, the last an End with the number of lines between, so that a file which lost its tail is refused.
// Each line between is an Op or a Fault, told apart by "do" and "fault":
//
//	{"version":1,"seed":7,"masters":3,"clients":12}
//	{"do":"mkdir","client":2,"subject":"tree-4","path":"a/b","call":1200345,"return":1900100,"answer":"ok"}
//	{"do":"stat","client":3,"subject":"tree-4","path":"a","call":1300000,"return":1400000,"answer":"ok","found":"a:d755"}
//	{"fault":"pause","node":"m2","begin":1250000,"end":2250000}
//	{"end":3}
//
// Times are nanoseconds of one monotonic clock since the run began. Lines come in the order in which things ended.
package history

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
)

// Version is that of the format. A file of another one is refused.
const Version = 1

// Header says how the history was made.
type Header struct {
	Version int    `json:"version"`
	Seed    uint64 `json:"seed"`
	Masters int    `json:"masters"`
	Clients int    `json:"clients"`
	// Simulated: the cluster was the simulator's, and times are virtual.
	Simulated bool `json:"simulated,omitempty"`
}

// The answers that are no refusals. A refusal is a dfs.Kind by its name, such as "not found".
const (
	OK = "ok"
	// Unknown: there was no answer. A mutation may have happened, may happen at any later time, or never; a read told nothing.
	Unknown = "unknown"
)

// What an operation does. Paths are relative to the subject's directory; "" is that directory.
const (
	// Of a tree, which is a directory of its own.
	Create   = "create"   // a file without content at path, which is being written until it is completed
	Complete = "complete" // the file of the Create with the same token, wherever it is now
	Abandon  = "abandon"  // drops the file of the Create with the same token, if it is still being written
	Mkdir    = "mkdir"
	Rename   = "rename" // path to to, replacing as rename(2) does; with "only":"new" it does not replace
	Remove   = "remove" // with "only":"empty" no directory that has entries
	Chmod    = "chmod"  // set-attribute: the mode
	Stat     = "stat"   // found is the entry
	List     = "list"   // found is all entries, by name, with blanks between

	// Of a key, which is a directory whose extended attributes are the data.
	Set   = "set"   // attribute path to value; with "only":"new" or "old" it must be absent or present
	Unset = "unset" // removes attribute path
	Get   = "get"   // found is all attributes as name=value, by name, with blanks between
)

// The conditions of Op.Only.
const (
	OnlyNew   = "new"
	OnlyOld   = "old"
	OnlyEmpty = "empty"
)

var (
	treeOps = []string{Create, Complete, Abandon, Mkdir, Rename, Remove, Chmod, Stat, List}
	keyOps  = []string{Set, Unset, Get}
)

// Prefixes of subjects.
const (
	TreePrefix = "tree-"
	KeyPrefix  = "key-"
)

// Op is one operation of one client. Operations of different subjects have nothing in common, so that each subject is judged by
// itself.
type Op struct {
	Do      string `json:"do"`
	Client  int    `json:"client"`
	CLI     bool   `json:"cli,omitempty"` // a process of the command line did it
	Subject string `json:"subject"`
	Path    string `json:"path,omitempty"`
	To      string `json:"to,omitempty"`
	Only    string `json:"only,omitempty"`
	Value   string `json:"value,omitempty"`
	Mode    uint32 `json:"mode,omitempty"`
	Token   int    `json:"token,omitempty"` // names a Create to the Complete and Abandon that follow
	Call    int64  `json:"call"`
	Return  int64  `json:"return"` // when the client had its answer, or gave up
	Answer  string `json:"answer"`
	Found   string `json:"found,omitempty"`
	// Position is where the master says that the journal has a change; 0: not told. No verdict rests on it.
	Position uint64 `json:"position,omitempty"`
}

// Reads tells whether the operation changes nothing.
func (o *Op) Reads() bool { return o.Do == Stat || o.Do == List || o.Do == Get }

// String is the operation with its answer, as reports show it.
func (o *Op) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s /%s", o.Do, o.Path)
	for _, part := range []struct {
		name, value string
	}{{" to /", o.To}, {" = ", o.Value}, {" only ", o.Only}} {
		if part.value != "" {
			b.WriteString(part.name + part.value)
		}
	}
	if o.Do == Chmod {
		fmt.Fprintf(&b, " %o", o.Mode)
	}
	if o.Token != 0 {
		fmt.Fprintf(&b, " #%d", o.Token)
	}
	b.WriteString(": " + o.Answer)
	if o.Reads() && o.Answer == OK {
		fmt.Fprintf(&b, " [%s]", o.Found)
	}
	return b.String()
}

// Fault is one thing that was done to the cluster. End is when it was healed, equal to Begin for what has no duration.
type Fault struct {
	Fault string `json:"fault"`
	Node  string `json:"node"`
	Begin int64  `json:"begin"`
	End   int64  `json:"end"`
	Met   int64  `json:"met,omitempty"`   // the calls of a disk or a clock that it changed, or the chunks that it lost
	Error string `json:"error,omitempty"` // why it failed, as a transfer may without a leader
}

// String is the fault on one line.
func (f *Fault) String() string {
	s := f.Fault + " " + f.Node
	if f.Error != "" {
		s += " failed: " + f.Error
	}
	return s
}

// History is a whole run, in memory.
type History struct {
	Header
	Ops    []*Op
	Faults []*Fault
}

// check refuses what no client does. Models rely on it.
func (o *Op) check() error {
	switch {
	case strings.HasPrefix(o.Subject, TreePrefix) && slices.Contains(treeOps, o.Do):
	case strings.HasPrefix(o.Subject, KeyPrefix) && slices.Contains(keyOps, o.Do):
	default:
		return fmt.Errorf("subject %q has no operation %q", o.Subject, o.Do)
	}
	switch {
	case o.Client < 0:
		return fmt.Errorf("client %d is negative", o.Client)
	case o.Token < 1 && slices.Contains([]string{Create, Complete, Abandon}, o.Do):
		return fmt.Errorf("%s has token %d, want one from 1 on", o.Do, o.Token)
	case o.Call < 0 || o.Return < o.Call:
		return fmt.Errorf("it returned at %d and was called at %d", o.Return, o.Call)
	case o.Answer != OK && o.Answer != Unknown && !kinds[o.Answer]:
		return fmt.Errorf("answer %q is neither ok, nor unknown, nor a kind of error", o.Answer)
	}
	return nil
}

// kinds are the refusals: an error of these kinds says that nothing happened, and why.
var kinds = func() map[string]bool {
	all := map[string]bool{}
	for _, k := range []dfs.Kind{dfs.NotFound, dfs.AlreadyExists, dfs.NotDirectory, dfs.IsDirectory, dfs.NotEmpty, dfs.InvalidArgument, dfs.Stale} {
		all[k.String()] = true
	}
	return all
}()

// AnswerOf is how an error is written down: as the refusal that it is, or as no answer at all.
func AnswerOf(err error) string {
	if err == nil {
		return OK
	}
	if k := dfs.KindOf(err).String(); kinds[k] {
		return k
	}
	return Unknown
}
