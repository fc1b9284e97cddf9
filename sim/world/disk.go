package world

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/sim/memfs"
)

// DiskConfig describes a disk's performance. Zero values select the defaults, which resemble a data
// center NVMe disk.
type DiskConfig struct {
	Rate     float64       // bytes per second for reads and writes
	ReadRate float64       // bytes per second for reads, such as from the page cache; 0 means Rate
	Op       time.Duration // fixed time per read
	Sync     time.Duration // fixed time per sync
	CPU      DiskCPU
	// GroupCommit makes concurrent syncs share one wait of duration Sync, as in a journaling file
	// system. Their data is still written sequentially.
	GroupCommit bool
	// Spread is the standard deviation of the logarithm of sync times. It applies only with
	// GroupCommit.
	Spread float64
}

// withDefaults returns c with defaults for its zero fields.
func (c DiskConfig) withDefaults() DiskConfig {
	if c.Rate == 0 {
		c.Rate = 1.5e9
	}
	if c.Op == 0 {
		c.Op = 20 * time.Microsecond
	}
	if c.Sync == 0 {
		c.Sync = 200 * time.Microsecond
	}
	return c
}

// DiskCPU holds the CPU costs of file system operations.
type DiskCPU struct {
	Create time.Duration // per file created
	KiB    time.Duration // per KiB written
	Sync   time.Duration
}

// disk is a node's simulated file system. Its operations block only during a stall. Otherwise their
// time is charged with sched.Spend. Reads and writes share one queue, and there is no page cache.
// See crash.go for crashes and diskfault.go for faults.
type disk struct {
	vfs.FS
	w      *World
	mem    *memfs.FS
	rng    *rand.Rand
	cfg    DiskConfig
	n      *Node
	shared bool // other nodes use the same physical disk

	faults diskFaults
	// renames lists the last maxRenames unsynced renames and creations, in order. A crash treats an
	// older rename as an independent removal and creation.
	renames []renamed
}

// renamed records a rename, or the creation of a file if from is empty.
type renamed struct{ from, to string }

// maxRenames bounds memory when a directory is never synced.
const maxRenames = 1000

func newDisk(n *Node, cfg DiskConfig, shared bool) *disk {
	d := &disk{
		w: n.w, n: n, shared: shared, cfg: cfg.withDefaults(), rng: n.w.stream("disk of " + n.name), mem: memfs.New(),
	}
	d.FS = d.mem
	return d
}

// use charges the running goroutine for one operation, which starts when the disk is free.
func (d *disk) use(fixed time.Duration, bytes int, rate float64) {
	now := int64(d.w.Sched.Elapsed())
	free := &d.n.on.diskFree
	*free = max(*free, now) + d.faults.slowed(float64(fixed)+float64(bytes)/rate*1e9)
	d.w.Sched.Spend(time.Duration(*free - now))
}

// work charges the running goroutine for CPU time without blocking. It reserves a core from the
// time of the current event, even if the goroutine's local clock is ahead of that time. Reserving
// the core from the local time instead would leave the core unusable in between.
func (d *disk) work(cpu time.Duration) {
	if cpu > 0 {
		d.w.Sched.Spend(max(cpu, d.n.core(d.w.Sched.EventTime(), cpu)-d.ahead()))
	}
}

// ahead returns how far the running goroutine's local clock is ahead of the world's.
func (d *disk) ahead() time.Duration { return d.w.Sched.Elapsed() - d.w.Sched.EventTime() }

func (d *disk) written(n int) { d.work(d.cfg.CPU.KiB * time.Duration(n) / 1024) }

// sync charges the time to sync the writes made through f. If f is a directory, it also makes
// pending renames durable.
func (d *disk) sync(f *diskFile) {
	d.work(d.cfg.CPU.Sync)
	if d.cfg.GroupCommit {
		bytes := d.w.vary(time.Duration(d.faults.slowed(float64(f.unsynced)/d.cfg.Rate*1e9)), d.cfg.Spread)
		d.w.Sched.Spend(max(bytes, d.n.on.disk(d.w.Sched.EventTime(), bytes)-d.ahead()))
		d.w.Sched.Spend(d.n.on.sync(d.w.Sched.Elapsed(),
			time.Duration(d.faults.slowed(float64(LogNormal(d.rng, d.cfg.Sync, d.cfg.Spread))))))
	} else {
		d.use(d.cfg.Sync, f.unsynced, d.cfg.Rate)
	}

	f.unsynced = 0
	f.commitRenames()
}

// wrap adds costs and faults to an open file. Opening is free, because names are assumed to be
// cached.
func (d *disk) wrap(name string, f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &diskFile{File: f, d: d, name: name}, nil
}

// path normalizes a name to the form used in crash.go.
func (d *disk) path(name string) string { return strings.TrimPrefix(d.PathJoin("/", name), "/") }

// Rename implements vfs.FS. It is atomic, and becomes durable when either directory is synced.
func (d *disk) Rename(oldname, newname string) error {
	err := d.FS.Rename(oldname, newname)
	if err == nil {
		d.note(renamed{d.path(oldname), d.path(newname)})
	}
	return err
}

func (d *disk) note(r renamed) {
	d.renames = append(d.renames, r)
	d.renames = d.renames[max(0, len(d.renames)-maxRenames):]
}

// Create implements vfs.FS.
func (d *disk) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.Create(name, category)
	if err == nil {
		d.work(d.cfg.CPU.Create)
		d.note(renamed{to: d.path(name)})
	}
	return d.wrap(name, f, err)
}

// Open implements vfs.FS.
func (d *disk) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := d.FS.Open(name, opts...)
	return d.wrap(name, f, err)
}

// OpenReadWrite implements vfs.FS.
func (d *disk) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	if d.cfg.CPU.Create > 0 {
		if _, err := d.FS.Stat(name); err != nil {
			d.work(d.cfg.CPU.Create)
		}
	}
	f, err := d.FS.OpenReadWrite(name, category, opts...)
	return d.wrap(name, f, err)
}

// OpenDir implements vfs.FS.
func (d *disk) OpenDir(name string) (vfs.File, error) {
	f, err := d.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	path := d.path(name)
	return &diskFile{File: f, d: d, name: name, directory: &path}, nil
}

// ReuseForWrite implements vfs.FS.
func (d *disk) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.ReuseForWrite(oldname, newname, category)
	if err == nil {
		d.note(renamed{d.path(oldname), d.path(newname)})
	}
	return d.wrap(newname, f, err)
}

// Unwrap implements vfs.FS.
func (d *disk) Unwrap() vfs.FS { return d.FS }

// diskFile adds costs and faults to an open file. A handle that was opened before a crash no longer
// refers to the node's disk.
type diskFile struct {
	vfs.File
	d        *disk
	name     string
	unsynced int

	directory *string // the path of a directory; nil for a file
}

// Read implements vfs.File.
func (f *diskFile) Read(p []byte) (int, error) {
	f.d.n.AwaitDisk()
	if err := f.d.faults.reading(f.name); err != nil {
		return 0, err
	}
	n, err := f.File.Read(p)
	f.d.use(f.d.cfg.Op, n, cmp.Or(f.d.cfg.ReadRate, f.d.cfg.Rate))
	f.d.faults.read(p[:n], f.name, sequential)
	return n, err
}

// ReadAt implements vfs.File.
func (f *diskFile) ReadAt(p []byte, offset int64) (int, error) {
	f.d.n.AwaitDisk()
	if err := f.d.faults.reading(f.name); err != nil {
		return 0, err
	}
	n, err := f.File.ReadAt(p, offset)
	f.d.use(f.d.cfg.Op, n, cmp.Or(f.d.cfg.ReadRate, f.d.cfg.Rate))
	f.d.faults.read(p[:n], f.name, offset)
	return n, err
}

// Write implements vfs.File. Disk time is charged by the next sync.
func (f *diskFile) Write(p []byte) (int, error) {
	f.d.n.AwaitDisk()
	p, err := f.d.faults.writing(p, f.name, sequential)
	if err != nil {
		return 0, err
	}
	n, err := f.File.Write(p)
	f.unsynced += n
	f.d.written(n)
	return n, err
}

// WriteAt implements vfs.File.
func (f *diskFile) WriteAt(p []byte, offset int64) (int, error) {
	f.d.n.AwaitDisk()
	p, err := f.d.faults.writing(p, f.name, offset)
	if err != nil {
		return 0, err
	}
	n, err := f.File.WriteAt(p, offset)
	f.unsynced += n
	f.d.written(n)
	return n, err
}

// Truncate sets the file's length, like os.File.Truncate. No fault affects it.
func (f *diskFile) Truncate(length int64) error {
	return f.File.(interface{ Truncate(length int64) error }).Truncate(length)
}

// Sync implements vfs.File. It syncs the whole file, but charges time only for the writes made
// through this handle. The data becomes durable at the start of that time, so a crash in the middle
// of a sync never loses the data.
func (f *diskFile) Sync() error {
	f.d.n.AwaitDisk()
	if err := f.syncError(); err != nil {
		return err
	}
	f.d.sync(f)
	return f.File.Sync()
}

// commitRenames makes pending renames durable when f, a directory, is synced. If any pending rename
// involves that directory, it syncs the source and target directories of all pending renames, as
// one file system journal transaction would. Syncing only one side of a rename could lose the file
// in a crash.
func (f *diskFile) commitRenames() {
	d := f.d
	here := func(r renamed) bool {
		return d.parent(r.to) == *f.directory || (r.from != "" && d.parent(r.from) == *f.directory)
	}
	if f.directory == nil || !slices.ContainsFunc(d.renames, here) {
		return
	}

	if !slices.ContainsFunc(d.renames, func(r renamed) bool { return r.from != "" && here(r) }) {
		// The directory has pending creations but no pending renames.
		d.renames = slices.DeleteFunc(d.renames, here)
		return
	}

	for _, r := range d.renames {
		d.commit(d.parent(r.to))
		if r.from != "" {
			d.commit(d.parent(r.from))
		}
	}
	d.renames = nil
}

func (d *disk) parent(path string) string { return d.path(d.PathDir(path)) }

// commit syncs a directory and its ancestors at no cost.
func (d *disk) commit(dir string) {
	for {
		if f, err := d.FS.OpenDir(dir); err == nil { // it may have been removed
			_ = f.Sync() // cannot fail in memory
			_ = f.Close()
		}
		if dir == "" {
			return
		}
		dir = d.parent(dir)
	}
}

// SyncData implements vfs.File.
func (f *diskFile) SyncData() error {
	f.d.n.AwaitDisk()
	if err := f.syncError(); err != nil {
		return err
	}
	f.d.sync(f)
	return f.File.SyncData()
}

// syncError returns the error of a sync that a fault makes fail, and applies DiskFaults.SyncDrops.
func (f *diskFile) syncError() error {
	err := f.d.faults.syncing(f.name)
	if err != nil && f.d.faults.SyncDrops && f.directory == nil {
		memfs.DropUnsynced(f.File)
	}
	return err
}
