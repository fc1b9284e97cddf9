package scenario

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/wiring"
	"github.com/forebay/forebay/system/rpc"
)

// operation performs one step of a client's workload. It must work on files whose expected state is
// known: the read-only shared files, the user's own files, or files that all users modify and an
// oracle tracks.
type operation func(u *user, ctx context.Context) error

// operationTable lists the operations that Scenario.Mix may name. Random choices depend on this
// order, so reordering the table changes what every seed and every saved regression does.
var operationTable = []struct {
	name string
	run  operation
}{
	{"append", (*user).appendRecord},
	{"read-ranges", (*user).readRanges},
	{"chmod", (*user).chmod},
	{"external-create", (*user).externalCreate},
	{"dirtimes", (*user).directoryTimes},
	{"drain", (*user).drain},
	{"free", (*user).free},
	{"denied-access", (*user).deniedAccess},
	{"job", (*user).job},
	{"contended-rename", (*user).contendedRename},
	{"write-large", (*user).writeLarge},
	{"link", (*user).link},
	{"list", (*user).list},
	{"load-metadata", (*user).loadMetadata},
	{"locate", (*user).locate},
	{"lock", (*user).lock},
	{"register-read", (*user).readRegister},
	{"mirror", (*user).mirror},
	{"mkdir", (*user).mkdir},
	{"mount", (*user).mount},
	{"movedir", (*user).moveDir},
	{"overwrite", (*user).overwrite},
	{"persist-status", (*user).persistStatus},
	{"persist", (*user).persist},
	{"pin", (*user).pin},
	{"register-write", (*user).writeRegister},
	{"contended-create", (*user).contendedCreate},
	{"read", (*user).read},
	{"remove", (*user).remove},
	{"rename", (*user).rename},
	{"replace", (*user).replace},
	{"external-change", (*user).externalChange},
	{"rmtree", (*user).removeTree},
	{"scan", (*user).scan},
	{"stat", (*user).stat},
	{"external-symlink", (*user).externalSymlink},
	{"ttl", (*user).expire},
	{"walk", (*user).walk},
	{"write", (*user).write},
	{"xattr", (*user).xattr},
	{"import", (*user).importTree},
	{"quota", (*user).quota},
	{"compose", (*user).compose},
	{"record", (*user).record},
	{"read-in-order", (*user).readInOrder},
	{"flush", (*user).flush},
	{"token", (*user).useToken},
	{"route", (*user).readByRoute},
	{"cache-advice", (*user).cacheAdvice},
	{"activity", (*user).activity},
}

// operations indexes operationTable by name.
var operations = func() map[string]operation {
	byName := map[string]operation{}
	for _, op := range operationTable {
		byName[op.name] = op.run
	}
	return byName
}()

// operationNames returns the names of all operations, in the order of operationTable.
func operationNames() (names []string) {
	for _, op := range operationTable {
		names = append(names, op.name)
	}
	return names
}

// filesPerDirectory is the number of shared files in each directory.
const filesPerDirectory = 1000

// operationTimeout limits each operation. It exceeds the time to elect a leader and to declare a
// worker lost, so most faults make operations slow without failing them.
const operationTimeout = 60 * time.Second

// sharedPath returns the path of the i-th shared file. It must match the patterns in sharedDataset.
func sharedPath(i int) dfs.Path {
	return dfs.Path(fmt.Sprintf("/shared/%04d/file-%07d", i/filesPerDirectory, i))
}

// sharedDataset describes the read-only files that are in the under store before the run starts, so
// that the first access exercises metadata loading. They are generated on demand and use no memory.
func sharedDataset(files int, size int64) store.Dataset {
	return store.Dataset{Dir: "shared/%04d", File: "file-%07d", Files: files, PerDir: filesPerDirectory, Size: size}
}

// sharedContent returns the content of the i-th shared file.
func (r *run) sharedContent(i int) oracle.Content {
	return oracle.Content{Name: sharedPath(i), Write: 0, Size: int64(r.s.FileSize)}
}

// user is one client of the workload. It runs on its own node and draws all choices from that
// node's random source.
//
// It performs one operation at a time, and no other client modifies its files, so every response
// can be checked against tree.
type user struct {
	r    *run
	id   int
	node *world.Node

	group  *group
	number int // index within the group
	taken  int // taken counts the shared files picked so far. It is used only with orderEpochs.

	c    *client.Client
	rng  *rand.Rand
	tree oracle.Tree
	seq  int // counter for unique names and write numbers
	pins []pinnedFile
	ttls []expiringFile

	began   time.Duration // start of the current operation
	audited time.Duration // when auditReplicas last ran
}

// newUser returns a user with an empty group and no client. connect creates the client.
func newUser(r *run, id int, node *world.Node) *user {
	return &user{
		r: r, id: id, node: node, rng: node.Rand(), group: &group{}, tree: oracle.Tree{Log: r.violations, Client: id},
	}
}

// work runs operations until the scenario's duration has passed. Without a settle time, the run may
// end while an operation is still in progress.
//
// The first operation is delayed randomly, so that thousands of clients do not start at the same
// instant.
func (u *user) work() {
	ctx := context.Background()
	_ = u.node.Sleep(ctx,
		max(warmUp, u.group.From)+
			time.Duration(u.rng.Float64()*float64(max(u.group.Batch, 1))*float64(time.Second)/u.group.Rate))
	if !u.connect() {
		return
	}
	until := u.r.s.Duration
	if u.group.Until > 0 {
		until = min(until, u.group.Until)
	}
	for n := 1; u.r.w.Sched.Elapsed() < until; n++ {
		u.runOperation(ctx, u.group.mix[u.rng.IntN(len(u.group.mix))])
		if d := u.pause(n); d > 0 {
			_ = u.node.Sleep(ctx, d)
		}
	}
}

// connect creates the user's client. This sends no RPC, so a failure is a violation even under
// faults.
//
// Each user has its own client, with its own sessions and leader cache, like a separate process.
// With the metadata cache enabled, every third client shares another client's transport.
func (u *user) connect() bool {
	var err error
	u.c, err = u.r.cluster.ClientOn(u.node, func(cfg *hostclient.Config) {
		if cfg.MetadataCache = u.r.s.MetadataCache; cfg.MetadataCache { // configured like a FUSE mount
			cfg.Coalescer.Linger = rpc.DefaultLinger
		}
	})
	if err == nil && u.r.s.MetadataCache && u.id%3 == 2 {
		u.c, err = u.r.cluster.ClientOn(u.node, func(cfg *hostclient.Config) {
			cfg.MetadataCache, cfg.SharedTransport = true, u.c
		})
	}
	if err != nil {
		u.r.violations.Report("workload", "cannot create client %d: %v", u.id, err)
	} else if level, ok := wiring.Consistency(&u.r.settings.Client); ok {
		u.c = u.c.WithConsistency(level)
	} else if u.r.s.FollowerReads && u.id%2 == 1 {
		u.c = u.c.WithConsistency(client.Followers)
	}
	return err == nil
}

// runOperation performs and records one operation. An operation that has no file to work on
// succeeds immediately.
func (u *user) runOperation(ctx context.Context, name string) {
	bounded, cancel := u.node.WithTimeout(ctx, operationTimeout)
	defer cancel()
	before := u.r.w.Sched.Elapsed()
	u.began = before
	span := u.traceOperation(name)
	err := operations[name](u, bounded)
	span.End(u.r.w.Sched.Elapsed(), errorText(err))
	u.r.recordOperation(name, before, err)
	// Two errors are acceptable without faults. Each operation checks for itself whether NotFound
	// is legitimate, and a register's file is Incomplete while it is first being written.
	expected := err == nil || dfs.IsKind(err, dfs.NotFound) ||
		name == "register-read" && dfs.IsKind(err, dfs.Incomplete)
	if !expected && u.r.mustSucceed() {
		u.r.violations.Report("workload", "client %d: %s failed in a run without faults: %v", u.id, name, err)
	}
	if u.r.s.Settle > 0 && u.r.w.Sched.Elapsed()-u.audited >= auditInterval {
		u.auditReplicas()
	}
}

// mustSucceed reports whether no operation has a reason to fail: there were no faults, no buggify
// points are enabled, the caches cannot fill up, and the under store has no limits or errors.
func (r *run) mustSucceed() bool {
	return r.s.Settle > 0 && r.faultFree() && r.s.WorkerCache == 0 && r.s.Store == UnderStore{Model: r.s.Store.Model}
}

// pickOwn returns a random file of the user's.
func (u *user) pickOwn() (dfs.Path, bool) { return choose(u, u.tree.Files()) }

// choose returns a random element of all. The order of all must be deterministic.
func choose[T any](u *user, all []T) (one T, ok bool) {
	if len(all) == 0 {
		return one, false
	}
	return all[u.rng.IntN(len(all))], true
}

// home returns the directory that contains the user's files.
func (u *user) home() dfs.Path { return dfs.Path(fmt.Sprintf("/own/%d", u.id)) }

// newPath returns a path that was never used before, in the user's home or one of its
// subdirectories.
func (u *user) newPath(prefix string) dfs.Path {
	u.seq++
	dir := u.home()
	if below, ok := choose(u, u.tree.Dirs()); ok && u.rng.IntN(2) == 0 {
		dir = below
	}
	return dir.Join(fmt.Sprintf("%s%d", prefix, u.seq))
}

// stat gets the status of a shared file or one of the user's files. Shared files never change, so
// NotFound or a wrong length is a violation even under faults.
func (u *user) stat(ctx context.Context) error {
	if p, own := u.pickOwn(); own && u.rng.IntN(2) == 0 {
		return u.statOwn(ctx, p)
	}
	i, ok := u.pickShared()
	if !ok {
		return nil
	}
	s, err := u.c.Stat(ctx, string(sharedPath(i)))
	if dfs.IsKind(err, dfs.NotFound) || err == nil && s.Length != int64(u.r.s.FileSize) {
		u.r.violations.Report("acknowledged", "client %d: wrong status of the shared file %s: %+v, %v",
			u.id, sharedPath(i), s, err)
	}
	return err
}

// statOwn gets and checks the status of one of the user's files.
func (u *user) statOwn(ctx context.Context, p dfs.Path) error {
	s, err := u.c.Stat(ctx, string(p))
	switch {
	case dfs.IsKind(err, dfs.NotFound):
		u.tree.ReportLost(p, err)
	case err == nil:
		u.tree.CheckStatus(p, s)
	}
	return err
}

// read reads a shared file or one of the user's files, and verifies every byte.
func (u *user) read(ctx context.Context) error {
	p, own := u.pickOwn()
	if i, ok := u.pickShared(); ok && (!own || u.rng.IntN(2) == 0) {
		c := u.r.sharedContent(i)
		return u.readAndCheck(ctx, c.Name, &oracle.File{Content: c})
	}
	if !own {
		return nil
	}
	return u.readAndCheck(ctx, p, u.tree.File(p))
}

// readAndCheck reads a file and verifies the data. A third of the reads cover a random range,
// because whole-file reads would miss bugs in offset handling.
func (u *user) readAndCheck(ctx context.Context, p dfs.Path, want *oracle.File) error {
	offset, length := int64(0), want.Size
	if u.rng.IntN(3) == 0 && want.Size > 1 {
		offset = u.rng.Int64N(want.Size)
		length = min(1+u.rng.Int64N(2*dfs.PageSizeBytes), want.Size-offset)
	}
	got, err := u.fetch(ctx, p, offset, length)
	if err == nil {
		oracle.Contents{Log: u.r.violations}.CheckRead(u.id, p, want.Content, got, offset, length)
	}
	return u.checkReadError(ctx, p, want, err)
}

// checkReadError takes the result of reading a file that must exist, and reports a violation if err
// claims data loss that no fault explains. It also records the time of the read, and returns err.
func (u *user) checkReadError(ctx context.Context, p dfs.Path, f *oracle.File, err error) error {
	if u.r.s.Settle > 0 {
		u.r.lastRead[f.Layout.File.Inode] = u.r.w.Sched.Elapsed()
	}
	switch {
	case dfs.IsKind(err, dfs.NotFound):
		u.tree.ReportLost(p, err)
	case dfs.IsKind(err, dfs.Corrupted) && (f.WrittenThrough() || !u.r.durable.AnyHit(f.Layout.File)):
		u.r.violations.Report("contents",
			"client %d: %s is reported as corrupted, but no fault hit its only replicas: %v", u.id, p, err)
	case dfs.IsKind(err, dfs.DataLost) && !u.mayBeUnreachable(ctx, f):
		u.r.violations.Report("contents",
			"client %d: %s is reported as lost, but each block has an intact holder: %v", u.id, p, err)
	}
	return err
}

// fetch reads a range of a file, or the whole file if offset is 0. A short read is not an error;
// the oracle checks its length.
func (u *user) fetch(ctx context.Context, p dfs.Path, offset, length int64) ([]byte, error) {
	if offset == 0 {
		return u.c.ReadFile(ctx, string(p))
	}
	f, err := u.c.Open(ctx, string(p))
	if err != nil {
		return nil, err
	}
	u.r.recordHottest(f.Status())
	defer func() { _ = f.Close() }()
	return readAt(f, offset, length)
}

// readAt reads up to length bytes at offset. Reaching the end of the file is not an error.
func readAt(f io.ReaderAt, offset, length int64) ([]byte, error) {
	got := make([]byte, length)
	n, err := f.ReadAt(got, offset)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return got[:n], err
}

// list lists one of the user's directories and checks it against the model, or lists a shared
// directory if the user has no files. A listing that fails partway is not checked.
func (u *user) list(ctx context.Context) error {
	dir := u.home()
	if below, ok := choose(u, u.tree.Dirs()); ok && u.rng.IntN(2) == 0 {
		dir = below
	}
	if u.tree.Len() == 0 {
		i, ok := u.pickShared()
		if !ok {
			return nil
		}
		dir = sharedPath(i).Parent()
	}
	var opts []client.ListOption
	if u.rng.IntN(3) == 0 {
		// Force a metadata sync, to verify that it does not drop unpersisted files from the
		// listing.
		opts = append(opts, client.WithSyncInterval(0))
	}
	var names []string
	for s, err := range u.c.List(ctx, string(dir), opts...) {
		if err != nil {
			return err
		}
		names = append(names, s.Name)
	}
	if u.home().Contains(dir) {
		u.tree.CheckListing(dir, names)
	}
	return nil
}
