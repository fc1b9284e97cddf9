package load

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/target"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// FilesConfig configures RunFiles.
type FilesConfig struct {
	Host    host.Host
	Seed    uint64
	Targets []*target.Target
	Dir     string // an existing directory that all targets share
	Groups  int
	// Clients is the number of clients per group, at least one for each target. They are assigned
	// to the targets in turn.
	Clients   int
	Workloads []string // empty means all for which the targets have the operations
	Delete    string   // how the under store deletes; see history.Op.Delete
	// LenientIfMatch is set if the under store lets If-Match pass for an absent object.
	LenientIfMatch bool
	Record         Recorder
	Now            func() int64 // nanoseconds since the start of the run
	ThinkTime      time.Duration
	// Covered, if not nil, is closed once every workload has had maxFileActions actions, and its
	// essential actions have succeeded or it has had maxExtraActions more.
	Covered chan<- struct{}
}

// An action is what a client does next. It consists of one or two operations.
type action int

const (
	doRead action = iota
	doPut
	doCreate // an exclusive put
	doSwap   // a read, and then a compare-and-swap of what it returned
	doAppend
	doPublish    // a put of a file that only this client writes, and then its rename to a shared name
	doPublishNew // the same without replacing
	doRename     // from one shared name to another
	doRenameNew
	doRemove
	numActions
)

// workload is a mix of actions on a few shared names. Each tests one guarantee, so that a violation
// says which one is broken, and so that a store can be spared what it cannot do.
type workload struct {
	name    string
	purpose string // completes the sentence "The workload tests that"
	needs   action // without a target that can do this, the workload would test nothing
	names   int
	weights [numActions]int
}

var workloads = []workload{
	{"overwrite", "a read returns the last write", doPut, 1, [numActions]int{
		doRead: 5, doPut: 4, doPublish: 1,
	}},
	{"create", "exclusive creates (If-None-Match) are atomic", doCreate, 2, [numActions]int{
		doRead: 4, doCreate: 3, doPublishNew: 3, doRemove: 3,
	}},
	{"swap", "compare-and-swap (If-Match) is atomic", doSwap, 1, [numActions]int{
		doRead: 2, doSwap: 8, doCreate: 1, doPut: 1,
	}},
	{"append", "no append is lost", doAppend, 2, [numActions]int{
		doRead: 8, doAppend: 14, doCreate: 3, doPut: 1,
	}},
	{"rename", "renames move the last write", doRename, 3, [numActions]int{
		doRead: 7, doPut: 4, doRename: 3, doRenameNew: 3, doRemove: 1,
	}},
	{"mixed", "conditions also hold against removals and renames", doRemove, 2, [numActions]int{
		doRead: 8, doPut: 2, doCreate: 3, doSwap: 4, doAppend: 4, doPublish: 1, doPublishNew: 1, doRename: 1,
		doRenameNew: 1, doRemove: 2,
	}},
}

// essential returns the actions that must succeed for the checker to regard the workload as tested.
func (w workload) essential() []action {
	if w.needs == doRemove { // A removal tests nothing without a conditional write.
		return []action{doRead, doRemove, doCreate}
	}
	return []action{doRead, w.needs}
}

// includes reports whether a target takes part in an action of the workload.
func (w workload) includes(t *target.Target, a action) bool {
	_, swaps := t.Files.(target.Swapper)
	_, renames := t.Files.(target.Renamer)
	_, isBucket := t.Files.(*target.Bucket)

	switch {
	case a == doRead:
		return !t.WriteOnly
	case slices.Contains(t.ReadOnlyIn, w.name):
		return false
	case a == doSwap:
		return swaps && !t.WriteOnly
	case a == doAppend:
		// An append in place follows its file through a rename, which the model's does not.
		return isBucket || w.weights[doRename] == 0
	case a == doPublish, a == doPublishNew, a == doRename, a == doRenameNew:
		return renames
	}
	return true
}

// Workloads returns the names of the workloads of RunFiles.
func Workloads() (names []string) {
	for _, w := range workloads {
		names = append(names, w.name)
	}
	return names
}

// Purpose says what the named workload tests, as a statement that holds if it is linearizable.
func Purpose(name string) string {
	for _, w := range workloads {
		if w.name == name {
			return w.purpose
		}
	}
	return ""
}

// CheckWorkloads returns an error if a name is not that of a workload.
func CheckWorkloads(names []string) error {
	for _, name := range names {
		if !slices.Contains(Workloads(), name) {
			return fmt.Errorf("unknown workload %q: want any of %s", name, strings.Join(Workloads(), ","))
		}
	}
	return nil
}

const (
	// maxFileActions keeps subjects short, so that contents stay small and a violation is readable.
	maxFileActions = 80
	// maxExtraActions limits the wait for an action that has lost every race or met a fault.
	maxExtraActions = 4 * maxFileActions
	// maxFileUnknown is lower than maxUnknown, because a rename can consist of three steps.
	maxFileUnknown = 3
	// maxPace limits how much an outage slows the clients that it does not affect.
	maxPace = 200 * time.Millisecond
	// filesRetryDelay is the pause after an unknown outcome. It is long, because the other targets
	// keep working while one is down, and each such outcome brings their subject closer to its end.
	filesRetryDelay = 250 * time.Millisecond
	// maxErrorBytes limits Op.Error.
	maxErrorBytes = 400
)

// fileSubject is a set of files whose names begin with that of the subject. They have no directory
// of their own, because in a bucket that would vanish with its last file.
type fileSubject struct {
	name     string
	workload workload
	// writers holds the targets that write. It varies, so that each pair of targets also races
	// without a faster third one.
	writers []*target.Target
	actions int          // guarded by fileSubjects.mu
	unknown atomic.Int64 // mutations with an unknown outcome
}

// fileSubjects hands out the current subject of each group.
type fileSubjects struct {
	workloads []workload
	targets   []*target.Target
	covered   chan<- struct{} // see FilesConfig.Covered

	mu      sync.Mutex
	current []*fileSubject // by group
	started int
	unread  []*fileSubject // the subjects that readAgain has not taken yet
	// owed counts the actions that each workload lacks to be covered. It has no zeros.
	owed map[string]int
	// unproven holds the essential actions of each workload that have not succeeded yet.
	unproven map[string][]action
	rng      *rand.Rand
}

// next counts an action on the group's subject, which it replaces first if it is exhausted.
func (f *fileSubjects) next(group int) *fileSubject {
	f.mu.Lock()
	defer f.mu.Unlock()

	s := f.current[group]
	if s == nil || s.actions >= maxFileActions || s.unknown.Load() >= maxFileUnknown {
		s = &fileSubject{workload: f.workloads[f.started%len(f.workloads)]}
		f.started++
		s.name = fmt.Sprintf("%s%s-%d", history.FilesPrefix, s.workload.name, f.started)
		s.writers = f.chooseWriters(s.workload)
		f.current[group] = s
		f.unread = append(f.unread, s)
	}

	s.actions++
	f.count(s.workload.name)
	return s
}

// takeUnread removes a subject from f.unread and returns it, or returns nil if there is none.
func (f *fileSubjects) takeUnread() *fileSubject {
	f.mu.Lock()
	defer f.mu.Unlock()

	if len(f.unread) == 0 {
		return nil
	}
	s := f.unread[0]
	f.unread = f.unread[1:]
	return s
}

// count counts an action of a workload, and closes f.covered if no workload needs another.
func (f *fileSubjects) count(workload string) {
	if f.owed[workload] > 1 {
		f.owed[workload]--
		return
	}

	delete(f.owed, workload)
	if len(f.owed) == 0 && f.covered != nil {
		close(f.covered)
		f.covered = nil
	}
}

// noteSuccess records that an action has succeeded in a workload. After the last essential one, the
// workload no longer needs its extra actions.
func (f *fileSubjects) noteSuccess(workload string, a action) {
	f.mu.Lock()
	defer f.mu.Unlock()

	i := slices.Index(f.unproven[workload], a)
	if i < 0 {
		return
	}

	f.unproven[workload] = slices.Delete(f.unproven[workload], i, i+1)
	if owed := f.owed[workload]; owed > 0 && len(f.unproven[workload]) == 0 {
		f.owed[workload] = max(owed-maxExtraActions, 1)
	}
}

// chooseWriters returns a random subset of the targets that can write in a workload, with at least
// two members if there are so many.
func (f *fileSubjects) chooseWriters(w workload) []*target.Target {
	able := slices.DeleteFunc(slices.Clone(f.targets), func(t *target.Target) bool { return !w.includes(t, doPut) })
	f.rng.Shuffle(len(able), func(i, j int) { able[i], able[j] = able[j], able[i] })
	return able[:min(2+f.rng.IntN(len(able)), len(able))]
}

// RunFiles runs clients that read and write files until ctx is done. It then reads the files once
// more, and lets all operations finish, so that the caller can remove the directory.
func RunFiles(ctx context.Context, cfg FilesConfig) error {
	if err := CheckWorkloads(cfg.Workloads); err != nil {
		return err
	}

	subjects := &fileSubjects{
		targets: cfg.Targets, current: make([]*fileSubject, cfg.Groups),
		covered: cfg.Covered, owed: map[string]int{}, unproven: map[string][]action{},
		rng: rand.New(rand.NewPCG(cfg.Seed, math.MaxUint64)),
	}

	for _, w := range workloads {
		if cfg.LenientIfMatch && w.weights[doRemove] > 0 {
			// An append could bring back a removed file, with a content that the history lacks.
			w.weights[doAppend] = 0
		}

		named := slices.Contains(cfg.Workloads, w.name)
		possible := slices.ContainsFunc(cfg.Targets, func(t *target.Target) bool { return w.includes(t, w.needs) })
		switch {
		case named && !possible:
			return fmt.Errorf("no target has the operations of the workload %q", w.name)
		case named, possible && len(cfg.Workloads) == 0:
			subjects.workloads = append(subjects.workloads, w)
			subjects.owed[w.name] = maxFileActions + maxExtraActions
			subjects.unproven[w.name] = w.essential()
		}
	}

	if len(subjects.workloads) == 0 {
		return errors.New("no target writes in any workload")
	}

	pace := &pacer{last: make([]time.Duration, cfg.Groups*cfg.Clients)}
	all := host.NewGroup(cfg.Host, 0)
	for id := range cfg.Groups * cfg.Clients {
		c := &fileClient{
			cfg: &cfg, id: id, target: cfg.Targets[id%cfg.Clients%len(cfg.Targets)],
			rng: rand.New(rand.NewPCG(cfg.Seed, uint64(id))),
		}
		_ = all.Go(ctx, "client", func() error { // cannot fail without a concurrency limit
			for ctx.Err() == nil {
				began := cfg.Now()
				s := subjects.next(id / cfg.Clients)
				if a, ok := c.act(context.WithoutCancel(ctx), s); ok {
					subjects.noteSuccess(s.workload.name, a)
				}

				lead := pace.lead(id, time.Duration(cfg.Now()-began))
				_ = cfg.Host.Sleep(ctx, c.pause(lead)) // The loop checks ctx.
			}

			c.readAgain(context.WithoutCancel(ctx), subjects)
			return nil
		})
	}
	return all.Wait(context.WithoutCancel(ctx))
}

// pacer keeps the clients at similar rates. A direct writer can be a hundred times as fast as the
// others. It would then use up each subject alone, and win every race.
type pacer struct {
	mu   sync.Mutex
	last []time.Duration // the duration of each client's last action
}

// lead records that a client's action took d, and returns by how much that beats the median.
func (p *pacer) lead(client int, d time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.last[client] = d
	median := slices.Sorted(slices.Values(p.last))[len(p.last)/2]
	return max(min(median, maxPace)-d, 0)
}

// fileClient performs actions sequentially, through one target.
type fileClient struct {
	cfg    *FilesConfig
	id     int
	target *target.Target
	rng    *rand.Rand
	seq    int // combined with id to make the names of records unique

	lastResult string // of the last operation
}

// pause returns the delay before the next action, which is on average ThinkTime plus lead.
func (c *fileClient) pause(lead time.Duration) time.Duration {
	jitter := time.Duration(2 * c.rng.Float64() * float64(lead))
	if c.lastResult == history.Unknown {
		return filesRetryDelay
	}
	return c.cfg.ThinkTime + jitter
}

// choose returns a random action, or false if the client has no part in the subject.
func (c *fileClient) choose(s *fileSubject) (action, bool) {
	w := s.workload
	writes := slices.Contains(s.writers, c.target)

	var choices []action
	for a := range numActions {
		if w.includes(c.target, a) && (writes || a == doRead) {
			choices = append(choices, slices.Repeat([]action{a}, w.weights[a])...)
		}
	}

	if len(choices) == 0 {
		return 0, false
	}
	return choices[c.rng.IntN(len(choices))], true
}

// act performs one random action. It returns the action, and whether it succeeded.
func (c *fileClient) act(ctx context.Context, s *fileSubject) (action, bool) {
	a, ok := c.choose(s)
	if !ok {
		_ = c.cfg.Host.Sleep(ctx, retryDelay) // ctx never ends.
		return a, false
	}

	shared := c.rng.Perm(s.workload.names)
	name := sharedName(shared[0])
	switch a {
	case doRead:
		c.read(ctx, s, name)
	case doPut, doCreate:
		c.put(ctx, s, name, a == doCreate)
	case doSwap:
		c.swap(ctx, s, name)
	case doAppend:
		o := &history.Op{Kind: history.Append, Path: name, Value: c.newValue()}
		data := encodeRecord(o.Value, recordUnitBytes)
		c.do(ctx, s, o, func(ctx context.Context) error { return c.target.Append(ctx, c.at(s, name), data) })
	case doPublish, doPublishNew:
		own := fmt.Sprint("new", c.id)
		if c.put(ctx, s, own, false) {
			c.rename(ctx, s, own, name, a == doPublishNew)
		}
	case doRename, doRenameNew:
		c.rename(ctx, s, name, sharedName(shared[1]), a == doRenameNew)
	case doRemove:
		o := &history.Op{Kind: history.Remove, Path: name, Delete: c.cfg.Delete}
		if _, isBucket := c.target.Files.(*target.Bucket); isBucket {
			o.Delete = history.DeleteUnconditional
		}
		c.do(ctx, s, o, func(ctx context.Context) error { return c.target.Remove(ctx, c.at(s, name)) })
	}
	return a, c.lastResult == history.OK
}

// readAgain reads the shared files of past subjects, until none is left or the target does not
// answer. Only these reads show a write that reached the store long after its subject had ended.
func (c *fileClient) readAgain(ctx context.Context, subjects *fileSubjects) {
	if c.target.WriteOnly {
		return
	}

	for s := subjects.takeUnread(); s != nil; s = subjects.takeUnread() {
		for i := range s.workload.names {
			c.read(ctx, s, sharedName(i))
			if c.lastResult == history.Unknown {
				return
			}
		}
	}
}

func sharedName(index int) string { return string(rune('a' + index)) }

// read returns the file's content as it is recorded, and its version, if it succeeds.
func (c *fileClient) read(ctx context.Context, s *fileSubject, name string) (string, target.Version, bool) {
	var version target.Version
	o := &history.Op{Kind: history.ReadFile, Path: name}
	ok := c.do(ctx, s, o, func(ctx context.Context) error {
		data, v, err := c.target.Read(ctx, c.at(s, name))
		if err == nil {
			o.Found = describeContent(data)
			version = v
		}
		return err
	})
	return o.Found, version, ok
}

func (c *fileClient) put(ctx context.Context, s *fileSubject, name string, exclusive bool) bool {
	o := &history.Op{Kind: history.Put, Path: name, Value: c.newValue(), Only: onlyNewIf(exclusive)}
	data := encodeRecord(o.Value, c.size())
	return c.do(ctx, s, o, func(ctx context.Context) error { return c.target.Put(ctx, c.at(s, name), data, exclusive) })
}

func (c *fileClient) swap(ctx context.Context, s *fileSubject, name string) {
	found, version, ok := c.read(ctx, s, name)
	if !ok {
		return
	}

	o := &history.Op{Kind: history.Swap, Path: name, Value: c.newValue(), Expect: found}
	if c.cfg.LenientIfMatch {
		o.Only = history.OnlySameOrAbsent
	}

	data := encodeRecord(o.Value, c.size())
	c.do(ctx, s, o, func(ctx context.Context) error {
		err := c.target.Files.(target.Swapper).Swap(ctx, c.at(s, name), version, data)
		if dfs.IsKind(err, dfs.NotFound) {
			return dfs.Errorf(dfs.Stale, "swap", name, "%v", err)
		}
		return err
	})
}

func (c *fileClient) rename(ctx context.Context, s *fileSubject, from, to string, exclusive bool) {
	o := &history.Op{Kind: history.Rename, Path: from, To: to, Only: onlyNewIf(exclusive), Delete: c.cfg.Delete}
	c.do(ctx, s, o, func(ctx context.Context) error {
		return c.target.Files.(target.Renamer).Rename(ctx, c.at(s, from), c.at(s, to), exclusive)
	})
}

// do runs call with a deadline, records it as o, and reports whether it succeeded.
func (c *fileClient) do(ctx context.Context, s *fileSubject, o *history.Op, call func(context.Context) error) bool {
	ctx, cancel := c.cfg.Host.WithTimeout(ctx, defaultDeadline)
	defer cancel()

	o.Client = c.id
	o.Target = c.target.Name
	o.Subject = s.name
	o.Call = c.cfg.Now()
	err := call(ctx)
	o.Return = c.cfg.Now()

	o.Result = history.ResultOf(err)
	if o.Result == history.Unknown || dfs.IsKind(err, dfs.Stale) {
		message := strings.ReplaceAll(strings.TrimPrefix(err.Error(), ": "), c.at(s, ""), "")
		o.Error = fmt.Sprintf("%.*s", maxErrorBytes, message)
	}
	c.cfg.Record.Op(o)

	c.lastResult = o.Result
	if o.Result == history.Unknown && !o.IsRead() {
		s.unknown.Add(1)
	}
	return err == nil
}

// at returns the name by which the targets know a file of a subject.
func (c *fileClient) at(s *fileSubject, name string) string {
	return c.cfg.Dir + "/" + s.name + "-" + name
}

func (c *fileClient) newValue() string {
	c.seq++
	return fmt.Sprintf("%d.%d", c.id, c.seq)
}

// size returns the size of a file in bytes. Most files have the same size, so that a cache cannot
// tell them apart by it. A few span several pages, or several parts of an upload.
func (c *fileClient) size() int {
	switch n := c.rng.IntN(1000); {
	case n < 3:
		return 17 << 20
	case n < 20:
		return 1<<20 + recordUnitBytes
	case n < 300:
		return recordUnitBytes * (1 + c.rng.IntN(200))
	}
	return recordUnitBytes
}

func onlyNewIf(exclusive bool) string {
	if exclusive {
		return history.OnlyNew
	}
	return ""
}
