package content

import (
	"io"
	"math"
	"time"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
)

// With FUSE passthrough, the kernel reads a local backing file instead of sending READ requests.
// The backing file starts out as the cache file of a worker on this machine.
//
// Only the daemon writes to a backing file. Whenever the node's content changes, the daemon takes
// the file over from the worker and makes the same change there, so that readers see what they
// would see without passthrough. It never reads the file, which is not needed for any flush.
//
// The kernel requires all opens of a node to use its backing file, and would map that for a writer.
// So a writer gets another node. Both nodes then share one File.

// BackingFiles supplies backing files. It is safe for concurrent use.
type BackingFiles interface {
	// ReadOptions returns options for reading the version s, after which it may become eligible.
	ReadOptions(s *dfs.FileStatus) []client.ReadOption
	// Acquire returns a file with the bytes of the version s, or nil if there is none.
	Acquire(s *dfs.FileStatus) BackingFile
	// Reattach returns a file of the crashed daemon, or nil if that has released it.
	Reattach(id int32, holder string) BackingFile
	// ReleaseUnclaimed releases the crashed daemon's files that were not reattached.
	ReleaseUnclaimed()
}

// BackingFile is a file that is registered with the kernel. It is not safe for concurrent use.
type BackingFile interface {
	ID() int32      // the kernel's backing ID, which is positive
	Holder() string // describes the worker that caches the file, for Reattach
	// Adopt takes the file over from the worker. It must be called before the first change.
	Adopt()
	io.WriterAt
	Truncate(length int64) error
	// InUse reports whether a process has the file open or mapped.
	InUse() bool
	Release()
}

// idleReleaseDelay is the time between closing the last handle of a backing file and trying to
// release it. Until the release, the worker cannot evict the file.
const idleReleaseDelay = 10 * time.Second

// releaseBackoff spaces the attempts to release a backing file that is still mapped. The kernel
// does not report the end of a mapping.
var releaseBackoff = flow.Backoff{Base: time.Second, Max: time.Minute}

// upToDate is the value of backing.behind for a file that has the node's content.
const upToDate = math.MaxInt64

// backing is the use of a backing file.
type backing struct {
	file BackingFile
	node *inode.Node // the node whose opens use the file

	// Both of the File's mutexes guard these fields.
	behind int64 // the offset from which the file may differ from the node's content
	// The file may have length bytes. Those beyond its original length count as staging space.
	length, originalLength int64

	adopted bool // guarded by File.changing

	// File.mu guards these fields.
	writerWaits bool // the next lookup must return another node
	releaseAt   time.Time
	attempts    int
}

func (b *backing) markUsed(now time.Time) {
	b.releaseAt = now.Add(idleReleaseDelay)
	b.attempts = 0
}

// acquireBacking tries to get a backing file for version s, which h is opening. changing is held.
func (f *File) acquireBacking(h *Handle, s *dfs.FileStatus) {
	if f.env.BackingFiles == nil {
		return
	}

	file := f.env.BackingFiles.Acquire(s)
	if file == nil {
		return
	}

	f.mu.Lock()
	alone := len(f.handles) == 1 // The kernel cannot mix passthrough with other opens.
	if alone {
		f.backing = &backing{file: file, node: f.node, behind: upToDate, length: s.Length, originalLength: s.Length}
		h.backingID = file.ID()
	}
	f.mu.Unlock()

	if !alone {
		file.Release()
	}
}

// checkNode returns Stale unless h can be opened through r.Node. changing is held.
//
// A writer cannot use the node of a backing file, unless it has no way to another node and cannot
// map the file. It then bypasses the kernel's pages, as does each open of a node that has lost its
// backing file after a writer got another node.
func (f *File) checkNode(h *Handle, r OpenRequest) error {
	b := f.backing
	usesBacking := b != nil && b.node == r.Node && (!h.writable || !f.releaseBackingIfUnused())
	if usesBacking && h.writable && (h.readable || !r.NoLookup) {
		f.update(func() { b.writerWaits = true })
		return f.errNeedsOtherNode()
	}

	h.otherNode = (usesBacking && h.writable) || (!usesBacking && r.Node != f.kernelNode())
	if h.otherNode && h.readsAndWrites() { // Its mappings would write back pages that are never invalidated.
		return f.errNeedsOtherNode()
	}
	return nil
}

// errNeedsOtherNode returns the error that makes the kernel look a name up again.
func (f *File) errNeedsOtherNode() error {
	return dfs.Errorf(dfs.Stale, "open", f.name(), "its node has had a backing file: open it by its name")
}

// moveTo makes n, a new node that shares this File, the node that has the kernel's pages.
func (f *File) moveTo(n *inode.Node) {
	f.lock()
	defer f.unlock()
	f.mu.Lock()
	defer f.mu.Unlock()

	if n.ID > f.node.ID {
		f.node = n
	}
}

// reserveBacking reserves the staging space that the backing file needs to grow to length. changing
// is held.
func (f *File) reserveBacking(length int64) error {
	b := f.backing
	if b == nil || length <= b.length || f.IsStale() || f.releaseBackingIfUnused() {
		return nil
	}

	if err := f.env.Staging.Reserve(length - b.length); err != nil {
		return err
	}
	f.update(func() { b.length = length })
	return nil
}

// changeBacking repeats a local change, which begins at offset, on the backing file. If that fails,
// repairBacking tries again later. changing is held.
func (f *File) changeBacking(offset int64, change func(BackingFile) error) {
	b := f.backing
	if b == nil || f.IsStale() || f.releaseBackingIfUnused() {
		return
	}

	f.adoptBacking()
	if err := change(b.file); err != nil {
		f.env.Log.Error("cannot update a backing file; its readers see old data until a retry succeeds",
			"file", f.name(), "error", err)
		f.update(func() { b.behind = min(b.behind, offset) })
	}
	f.invalidateBackingAttributes()
}

// rewriteBacking gives the backing file the bytes of content from offset on, and the given length.
// changing is held.
func (f *File) rewriteBacking(content io.ReaderAt, offset, length int64) error {
	if f.backing == nil || f.releaseBackingIfUnused() {
		return nil
	}

	b := f.backing
	if err := f.env.Staging.Reserve(max(length-b.length, 0)); err != nil {
		return err
	}

	f.adoptBacking()
	f.update(func() { b.length, b.behind = max(b.length, length), min(b.behind, offset) })
	f.save() // After a crash, the next daemon must repair the file.

	if err := staging.CopyRange(b.file, b.behind, content, b.behind, length); err != nil {
		return err
	}
	if err := b.file.Truncate(length); err != nil {
		return err
	}

	f.update(func() { b.behind = upToDate })
	return nil
}

// repairBacking finishes an update of the backing file that has failed. The file is open, and
// changing is held.
func (f *File) repairBacking() error {
	if f.backing == nil || f.backing.behind == upToDate || f.IsStale() {
		return nil
	}

	f.mu.Lock()
	length := f.viewLocked().Length
	f.mu.Unlock()
	return f.rewriteBacking(f.open.content(), f.backing.behind, length)
}

// adoptBacking must be called before the backing file is changed. changing is held.
func (f *File) adoptBacking() {
	if b := f.backing; !b.adopted {
		b.file.Adopt()
		b.adopted = true
	}
}

// invalidateBackingAttributes makes the kernel refetch the length of the backing file's node, if
// the changes arrive through another one.
func (f *File) invalidateBackingAttributes() {
	f.mu.Lock()
	b, n := f.backing, f.node
	f.mu.Unlock()

	if b != nil && b.node != n {
		f.env.Kernel.InvalidateAttributes(b.node.ID)
	}
}

// ReleaseBackingIfDue releases the file's backing file if that is due at now, and the file is no
// longer used.
func (f *File) ReleaseBackingIfDue(now time.Time) {
	f.mu.Lock()
	b := f.backing
	due := b != nil && !now.Before(b.releaseAt)
	f.mu.Unlock()

	if !due || !f.changing.TryLock() {
		return
	}
	defer f.unlock()

	if f.backing == b && !f.releaseBackingIfUnused() {
		f.update(func() {
			b.attempts++
			b.releaseAt = now.Add(releaseBackoff.Delay(f.env.Host, b.attempts))
		})
	}
}

// releaseBackingIfUnused releases the backing file unless it is open or mapped, and reports whether
// it did. changing is held.
func (f *File) releaseBackingIfUnused() bool {
	if f.hasHandle(func(h *Handle) bool { return h.backingID != 0 }) || f.backing.file.InUse() {
		return false
	}
	f.releaseBacking()
	return true
}

// releaseBacking releases the backing file, if there is one. changing is held.
func (f *File) releaseBacking() {
	b := f.backing
	if b == nil {
		return
	}

	f.update(func() {
		f.backing = nil
		f.env.setActive(f, f.node.ID, f.open != nil)
	})
	b.file.Release()
	f.env.Staging.Adjust(b.originalLength - b.length)
}

// backingRecord describes a backing in a recovery record.
type backingRecord struct {
	id     int32
	holder string
	node   uint64

	behind, length, originalLength int64
}

func (b *backing) record() *backingRecord {
	return &backingRecord{b.file.ID(), b.file.Holder(), b.node.ID, b.behind, b.length, b.originalLength}
}

func (r *backingRecord) code(c *recovery.Codec) {
	recovery.Int(c, &r.id)
	c.Text(&r.holder)
	recovery.Int(c, &r.node)
	recovery.Int(c, &r.behind)
	recovery.Int(c, &r.length)
	recovery.Int(c, &r.originalLength)
}
