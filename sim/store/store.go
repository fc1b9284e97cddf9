// Package store is the under store of a simulated cluster. All nodes share one set of files, each
// through its own handle, which implements ufs.Store with modeled latency, limits and faults.
// Handles never retry; the production wrappers do.
//
// # Contents
//
// Files added with Declare use no memory: their names, sizes and bytes are computed on demand. Put
// creates or replaces a single generated file, bypassing Forebay. Data written by clients is
// stored, unless package content generated it, in which case only its ID is.
//
// # Requests
//
// A request may be rejected because of an outage, a limit or a random error; it then fails with
// dfs.Unavailable after its latency. A read takes effect at the end of its latency and a mutation
// halfway through, so a caller that times out cannot know whether the mutation was applied. Streams
// transfer data in chunks, limited by the per-stream rate, the store's total rate and the node's
// NIC.
//
// The store has its own random source, and needs no lock because the simulator runs one goroutine
// at a time.
//
// # Choosing a model
//
// The zero Model is instantaneous, which suits correctness testing but not performance comparisons.
// ObjectStore is an unmeasured estimate, and results that depend on it should say so.
package store

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/sched"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/workloads/content"
)

// Store is a simulated under store. Its embedded ufs.Store gives direct access: calls take no time,
// are not counted, never hit a fault, and may be made outside a simulated goroutine.
type Store struct {
	ufs.Store
	w      *world.World
	name   string // node name, for network partitions
	files  tree
	model  Model
	faults Faults
	broken map[string]dfs.Kind // see Break
	rng    *rand.Rand
	counts Counts
	below  map[string]*uint64 // see CountBelow
	sent   map[string]*int64  // see CountReadBytes

	onChange func(by *world.Node) // see OnChange; may be nil

	noSymlinks   bool // see OmitSymlinks
	renewsCopies bool // see RenewCopies

	faultsChanged *sched.Event // set and replaced by SetFaults

	free int64 // when all queued transfers will have finished
	// ends holds the end times of active requests. It is used only if Model.Requests sets a limit.
	ends   []int64
	tokens float64 // token bucket for Model.RequestRate
	filled int64   // when tokens was last refilled
}

// Counts holds the store's cumulative counters.
type Counts struct {
	Requests, Throttled, Errors uint64 // Errors counts injected errors
	ReadBytes, WrittenBytes     uint64
}

// New creates an empty store on a new node called name. Partitioning another node from that node
// makes the store unreachable from it. New fails if the model is invalid.
func New(w *world.World, name string, m Model) (*Store, error) {
	if err := m.Check(); err != nil {
		return nil, fmt.Errorf("under store %s: %w", name, err)
	}
	w.NewNode(name, world.NodeConfig{})
	s := &Store{
		w: w, name: name, files: newTree(), model: m, rng: w.Stream("under store " + name), tokens: m.RequestRate,
	}
	s.Store = &handle{s: s}
	return s, nil
}

// Declare adds a dataset, whose files are generated on demand and use no memory. The dataset's
// directory must be empty or nonexistent. Declare takes no virtual time.
func (s *Store) Declare(d Dataset) error {
	set, err := d.check()
	if err != nil {
		return err
	}

	if n := s.files.get(set.parent); n != nil && !s.files.isEmpty(n, set.parent) {
		return fmt.Errorf("dataset at %q: %q is not empty; declare into a directory of its own", d.Dir, set.parent)
	}
	if err := s.files.mkdir("declare", set.parent, 0o755, initialTime); err != nil {
		return err
	}

	n := *s.files.get(set.parent)
	n.declared = set.top()
	s.files.dropTombstones(set.parent)
	s.files.set(set.parent, &n)
	return nil
}

// Put creates or replaces a file with generated content, bypassing Forebay. It takes no virtual
// time.
func (s *Store) Put(path string, id content.ID, size int64) error {
	if err := s.files.canCreate(path); err != nil {
		return err
	}
	return s.files.put("put", path, &node{id: id, size: size, mode: 0o644, modTime: s.clock()})
}

// RemoveAll removes the tree at path, bypassing Forebay. It takes no virtual time.
func (s *Store) RemoveAll(path string) {
	paths := []string{path}
	s.Walk(path, func(path string, _ ufs.Entry, _ []byte) { paths = append(paths, path) })
	for _, path := range slices.Backward(paths) {
		_ = s.files.remove(path) // In a bucket, a directory may have vanished with its last entry.
	}
}

// Walk calls visit for all entries below dir, parents first, with the contents of files. It omits
// temporary objects, and takes no virtual time.
func (s *Store) Walk(dir string, visit func(path string, e ufs.Entry, data []byte)) {
	entries, _ := s.files.page(dir, "", math.MaxInt) // Only an existing directory has entries.
	for _, e := range entries {
		path := ufs.Join(dir, e.Name)
		data := make([]byte, e.Size)
		s.files.get(path).fill(data, 0)
		visit(path, e, data)
		if e.Dir {
			s.Walk(path, visit)
		}
	}
}

// Tamper gives a file other content without changing its length or fingerprint, as an edit of a
// gateway's backing file does. It ignores a missing file.
func (s *Store) Tamper(path string, id content.ID) {
	if n := s.files.get(path); n != nil {
		edited := *n
		edited.id = id
		edited.data = nil
		s.files.set(path, &edited)
	}
}

// Peek returns the entry at path, without latency or faults.
func (s *Store) Peek(path string) (ufs.Entry, error) {
	n, err := s.files.lookup("look at", path)
	if err != nil {
		return ufs.Entry{}, err
	}
	_, name := ufs.Split(path)
	return n.entry(name), nil
}

// SetFaults replaces the injected faults. Open streams are affected from their next chunk on.
func (s *Store) SetFaults(t Faults) error {
	if err := t.Check(); err != nil {
		return fmt.Errorf("under-store faults: %w", err)
	}

	s.faults = t
	if s.faultsChanged != nil {
		s.faultsChanged.Set()
	}
	s.faultsChanged = s.w.Sched.NewEvent()
	return nil
}

// Break makes every request that names path fail with an error of the given kind, which must not
// be dfs.Unknown, until repair is called. Listings of the parent are not affected.
func (s *Store) Break(path string, kind dfs.Kind) (repair func()) {
	if s.broken == nil {
		s.broken = map[string]dfs.Kind{}
	}
	s.broken[path] = kind
	return func() { delete(s.broken, path) }
}

// HasContent reports whether path is a file with exactly the given content.
func (s *Store) HasContent(path string, id content.ID, size int64) bool {
	n := s.files.get(path)
	if n == nil || n.dir || n.size != size {
		return false
	}
	if n.data != nil {
		return id.FirstMismatch(n.data, 0) < 0
	}
	return n.id == id
}

// Holds is like HasContent for any bytes.
func (s *Store) Holds(path string, data []byte) bool {
	n := s.files.get(path)
	if n == nil || n.dir || n.size != int64(len(data)) {
		return false
	}
	if n.data != nil {
		return bytes.Equal(n.data, data)
	}
	return n.id.FirstMismatch(data, 0) < 0
}

// OnAppear makes the store call f with the path of each file that it has just written, and with the
// target of each rename. It replaces any earlier function. f must not block.
func (s *Store) OnAppear(f func(path string)) { s.files.onAppear = f }

// OnChange makes the store call f whenever it has applied a node's mutation, before the node gets
// the response. It replaces any earlier function. f may be nil, and must not block.
func (s *Store) OnChange(f func(by *world.Node)) { s.onChange = f }

// Counts returns the store's counters.
func (s *Store) Counts() Counts { return s.counts }

// CountBelow returns a counter of the later requests for dir and its children.
func (s *Store) CountBelow(dir string) *uint64 {
	if s.below == nil {
		s.below = map[string]*uint64{}
	}
	s.below[dir] = new(uint64)
	return s.below[dir]
}

// CountReadBytes returns a counter of the bytes that are later read from the file at path.
func (s *Store) CountReadBytes(path string) *int64 {
	if s.sent == nil {
		s.sent = map[string]*int64{}
	}
	s.sent[path] = new(int64)
	return s.sent[path]
}

// On returns a handle through which n accesses the store. Handles are stateless and need not be
// closed.
func (s *Store) On(n *world.Node) ufs.Store {
	h := &handle{s: s, n: n}
	if s.noSymlinks {
		return struct{ ufs.Store }{h}
	}
	if s.files.bucket {
		return bucketHandle{Store: h, h: h}
	}
	return h
}

// clock returns the store's time, which clock faults do not affect.
func (s *Store) clock() time.Time { return time.Unix(sched.Epoch, 0).Add(s.w.Sched.Elapsed()) }

// admit decides the outcome of a request. The results there and back are the delays before and
// after the request takes effect. The result lost reports whether the response is lost, and err is
// set if the request is rejected. admit draws the same number of random values on every call, so
// that enabling a fault does not change later latencies.
func (s *Store) admit(kind Request, path string) (there, back time.Duration, lost bool, err error) {
	s.counts.Requests++
	parent, _ := ufs.Split(path)
	if n := cmp.Or(s.below[path], s.below[parent]); n != nil {
		*n++
	}

	z := s.rng.NormFloat64()
	chance := s.rng.Float64()
	reply := s.rng.Float64()
	now := int64(s.w.Sched.Elapsed())
	switch {
	case s.faults.Down:
		s.counts.Errors++
		err = dfs.Errorf(dfs.Unavailable, kind.String(), path, "the store is down: retry later")
	case s.broken[path] != dfs.Unknown:
		s.counts.Errors++
		err = dfs.Errorf(s.broken[path], kind.String(), path, "the store refuses requests for this path")
	case !s.withinLimits(now):
		s.counts.Throttled++
		err = dfs.Errorf(dfs.Unavailable, kind.String(), path, "throttled: reduce the request rate")
		kind = Stat // A throttled request fails quickly, so give it the latency of a Stat.
	case chance < s.model.ErrorRate+s.faults.Errors:
		s.counts.Errors++
		err = dfs.Errorf(dfs.Unavailable, kind.String(), path, "the store had an internal error: try again")
	}

	d := time.Duration(float64(s.model.Latency[kind].at(z)) * s.faults.slow())
	if err == nil {
		s.busy(now + int64(d))
	}
	if !kind.mutates() {
		return d, 0, false, err
	}
	return d / 2, d - d/2, reply < s.model.LostReplies+s.faults.LostReplies, err
}

// withinLimits reports whether the concurrency and rate limits allow another request, and takes a
// token if so. Rejected requests consume nothing.
func (s *Store) withinLimits(now int64) bool {
	left := s.faults.capacity()
	if limit := int(float64(s.model.Requests) * left); s.model.Requests > 0 && len(s.ends) >= limit {
		s.prune(now)
		if len(s.ends) >= limit {
			return false
		}
	}

	if rate := s.model.RequestRate * left; rate > 0 {
		s.tokens = min(s.tokens+rate*float64(max(now-s.filled, 0))/1e9, rate)
		s.filled = max(s.filled, now)
		if s.tokens < 1 {
			return false
		}
		s.tokens--
	}
	return true
}

// busy counts a request or a stream chunk against the concurrency limit until the time end. It
// records the end time instead of relying on a later release call, because the caller may crash
// first.
func (s *Store) busy(end int64) {
	if s.model.Requests <= 0 {
		return
	}
	if len(s.ends) >= 2*s.model.Requests {
		s.prune(int64(s.w.Sched.Elapsed()))
	}
	s.ends = append(s.ends, end)
}

// prune removes finished requests from ends. It is called only when the list is full, to amortize
// the scan.
func (s *Store) prune(now int64) {
	kept := s.ends[:0]
	for _, end := range s.ends {
		if end > now {
			kept = append(kept, end)
		}
	}
	s.ends = kept
}

// transfer returns the time to transfer a chunk to or from a node. Chunks share TotalBytes in FIFO
// order.
func (s *Store) transfer(n *world.Node, size int, to bool) time.Duration {
	now := int64(s.w.Sched.Elapsed())
	bytes := float64(size) * s.faults.slow()
	end := now
	if s.model.StreamBytes > 0 {
		end += int64(bytes / s.model.StreamBytes * 1e9)
	}
	if s.model.TotalBytes > 0 {
		s.free = max(s.free, now) + int64(bytes/s.model.TotalBytes*1e9)
		end = max(end, s.free)
	}
	if s.model.StreamBytes > 0 || s.model.TotalBytes > 0 {
		end = max(end, now+int64(n.ReserveNIC(size, to)))
		s.busy(end)
	}
	return time.Duration(end - now)
}

// breaks reports whether a stream fails within its next size bytes. Model.Breaks is scaled by size,
// so that a stream's overall failure rate barely depends on how it is divided into chunks.
func (s *Store) breaks(size int) bool {
	return s.rng.Float64() < s.model.Breaks*float64(size)/(1<<20)+s.faults.Breaks
}
