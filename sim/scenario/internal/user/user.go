// Package user is one simulated client, with the model of its files and the checked reads and
// writes from which operations are built.
package user

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/random"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/trace"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/wiring"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/workloads"
)

// OperationTimeout limits each operation. It exceeds the time to elect a leader and to declare a
// worker lost, so most faults make operations slow without failing them.
const OperationTimeout = 60 * time.Second

// User is one client of the workload. It runs on its own node, and has its own random streams,
// which production code does not use.
//
// It performs one operation at a time, and no other client modifies its files, so every response
// can be checked against tree.
type User struct {
	Run  *state.State
	ID   int
	Node *world.Node

	Group  *spec.ClientGroup
	Number int // index within the group
	taken  int // taken counts the shared files picked so far. It is used only with spec.OrderEpochs.

	Client  *client.Client
	Rand    *rand.Rand // the stream of the current kind of operation
	Tree    oracle.Tree
	Seq     int // counter for unique names and write numbers
	Pins    []PinnedFile
	DataSet *DataSet // nil until the first epoch
	// ForeignStores holds the stores that the user has mounted to watch them, by parent directory.
	ForeignStores map[dfs.Path]*ForeignStore

	streams random.Streams
	turns   []turn // nil until the first call of NextOperation

	Snapshots   Script // nil until the first operation on dataset snapshots
	FinalChecks []FinalCheck

	Began   time.Duration // start of the current operation
	Audited time.Duration // when AuditReplicas last ran
}

// Script is work that spans many operations.
type Script interface {
	// Step performs one operation.
	Step(ctx context.Context) error
	// Finish is a part of the final check, whose client is c.
	Finish(ctx context.Context, c *client.Client) error
}

// FinalCheck is a part of the final check, whose client is c.
type FinalCheck func(ctx context.Context, c *client.Client) error

// CheckAtEnd adds a part to the final check. It drops the oldest one if there are many.
func (u *User) CheckAtEnd(check FinalCheck) {
	const maxChecks = 20
	u.FinalChecks = append(u.FinalChecks[max(len(u.FinalChecks)-maxChecks, 0):], check)
}

// Population holds the users that run the workload.
type Population struct{ All []*User }

// BytesRead returns the bytes that all users have read, and the part that workers had cached.
func (p *Population) BytesRead() (all, cached int64) {
	for _, u := range p.All {
		if u.Client != nil {
			stats := u.Client.Stats()
			all += stats.BytesRead
			cached += stats.BytesFromCache
		}
	}
	return all, cached
}

// New returns a user with an empty group and no client. connect creates the client.
func New(r *state.State, id int, node *world.Node) *User {
	rng := r.World.Stream("user on " + node.Name())
	return &User{
		Run: r, ID: id, Node: node, Rand: rng, Group: &spec.ClientGroup{},
		Tree: oracle.Tree{Log: r.Violations, Client: id}, streams: random.Streams{Seed: rng.Uint64()},
		ForeignStores: map[dfs.Path]*ForeignStore{},
	}
}

// Connect creates the user's client. This sends no RPC, so a failure is a violation even under
// faults.
//
// Each user has its own client, with its own sessions and leader cache, like a separate process.
// With the metadata cache enabled, every third client shares another client's transport.
func (u *User) Connect() bool {
	var err error
	u.Client, err = u.Run.Cluster.ClientOn(u.Node, func(cfg *hostclient.Config) {
		cfg.MetadataCache = u.Run.Spec.MetadataCache
		if cfg.MetadataCache { // configured like a FUSE mount
			cfg.Coalescer.Linger = rpc.DefaultLinger
		}
		if u.ID%3 == 1 && len(u.Run.Spec.Limits) > 0 {
			cfg.MetadataCacheBytes = 4 << 10
		}
	})
	if err == nil && u.Run.Spec.MetadataCache && u.ID%3 == 2 {
		u.Client, err = u.Run.Cluster.ClientOn(u.Node, func(cfg *hostclient.Config) {
			cfg.MetadataCache, cfg.SharedTransport = true, u.Client
		})
	}

	if err != nil {
		u.Run.Violations.Report("workload", "cannot create client %d: %v", u.ID, err)
	} else if level, ok := wiring.Consistency(&u.Run.Settings.Client); ok {
		u.Client = u.Client.WithConsistency(level)
	} else if u.Run.Spec.FollowerReads && u.ID%2 == 1 {
		u.Client = u.Client.WithConsistency(client.Followers)
	}
	return err == nil
}

// PickOwn returns a random file of the user's.
func (u *User) PickOwn() (dfs.Path, bool) { return Choose(u, u.Tree.Files()) }

// Choose returns a random element of all. The order of all must be deterministic.
func Choose[T any](u *User, all []T) (one T, ok bool) {
	if len(all) == 0 {
		return one, false
	}
	return all[u.Rand.IntN(len(all))], true
}

// Home returns the directory that contains the user's files.
func (u *User) Home() dfs.Path { return dfs.Path(fmt.Sprintf("/own/%d", u.ID)) }

// NewPath returns a path that was never used before, in the user's home or one of its
// subdirectories.
func (u *User) NewPath(prefix string) dfs.Path {
	u.Seq++
	dir := u.Home()
	if below, ok := Choose(u, u.Tree.Dirs()); ok && u.Rand.IntN(2) == 0 {
		dir = below
	}
	return dir.Join(fmt.Sprintf("%s%d", prefix, u.Seq))
}

// LookUp gets the status of p. If no cache may answer, it checks that the response relied on a
// leadership check that began after the call. An earlier check cannot rule out a newer leader, but
// a stale read would result only in the rare case that one was elected meanwhile.
func (u *User) LookUp(ctx context.Context, p dfs.Path) (*dfs.FileStatus, error) {
	r := u.Run
	began := r.World.Sched.Elapsed()
	s, err := u.Client.Stat(ctx, string(p))

	level, _ := wiring.Consistency(&r.Settings.Client)
	answered := err == nil || dfs.IsKind(err, dfs.NotFound)
	if answered && !r.Spec.MetadataCache && level != client.Stale && !r.Cluster.LeadershipCheckedSince(began) {
		r.Violations.Report("linearizability",
			"client %d: %s was looked up without a leadership check that began after the request", u.ID, p)
	}
	return s, err
}

// StatOwn gets and checks the status of one of the user's files.
func (u *User) StatOwn(ctx context.Context, p dfs.Path) error {
	s, err := u.LookUp(ctx, p)
	switch {
	case dfs.IsKind(err, dfs.NotFound):
		u.Tree.ReportLost(p, err)
	case err == nil:
		u.Tree.CheckStatus(p, s)
	}
	return err
}

// ReadAndCheck reads a file and verifies the data. A third of the reads cover a random range,
// because whole-file reads would miss bugs in offset handling.
func (u *User) ReadAndCheck(ctx context.Context, p dfs.Path, want *oracle.File) error {
	offset, length := int64(0), want.Size
	if u.Rand.IntN(3) == 0 && want.Size > 1 {
		offset = u.Rand.Int64N(want.Size)
		length = min(1+u.Rand.Int64N(2*dfs.PageSizeBytes), want.Size-offset)
	}
	if offset == 0 { // fetch then reads the whole file.
		length = want.Size
	}

	u.Run.Disks.Aim(want.Content, u.Rand)
	got, err := u.fetch(ctx, p, offset, length)
	if err == nil {
		oracle.Contents{Log: u.Run.Violations}.CheckRead(u.ID, p, want.Content, got, offset, length)
	}
	return u.CheckReadError(ctx, p, want, err)
}

// CheckReadError takes the result of reading a file that must exist, and reports a violation if err
// claims data loss that no fault explains. It also records the time of the read, and returns err.
func (u *User) CheckReadError(ctx context.Context, p dfs.Path, f *oracle.File, err error) error {
	if u.Run.Spec.Settle > 0 {
		u.Run.LastRead[f.Layout.File.Inode] = u.Run.World.Sched.Elapsed()
	}

	switch {
	case dfs.IsKind(err, dfs.NotFound):
		u.Tree.ReportLost(p, err)
	case dfs.IsKind(err, dfs.Corrupted) && (f.WrittenThrough() || !u.Run.Durable.AnyHit(f.Layout.File)):
		u.Run.Violations.Report("contents",
			"client %d: %s is reported as corrupted, but no fault hit its only replicas: %v", u.ID, p, err)
	case dfs.IsKind(err, dfs.DataLost) && !u.mayBeUnreachable(ctx, f):
		u.Run.Violations.Report("contents",
			"client %d: %s is reported as lost, but each block has an intact holder: %v", u.ID, p, err)
	}
	return err
}

// fetch reads a range of a file, or the whole file if offset is 0. A short read is not an error;
// the oracle checks its length.
func (u *User) fetch(ctx context.Context, p dfs.Path, offset, length int64) ([]byte, error) {
	if offset == 0 {
		return u.Client.ReadFile(ctx, string(p))
	}
	f, err := u.Client.Open(ctx, string(p))
	if err != nil {
		return nil, err
	}
	u.Run.RecordHottest(f.Status())
	defer func() { _ = f.Close() }()
	return ReadAt(f, offset, length)
}

// ReadAt reads up to length bytes at offset. Reaching the end of the file is not an error.
func ReadAt(f io.ReaderAt, offset, length int64) ([]byte, error) {
	got := make([]byte, length)
	n, err := f.ReadAt(got, offset)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return got[:n], err
}

// RunSteps runs steps until one fails. An error such as NotFound or AlreadyExists is reported as a
// violation, because it means that an earlier step was lost or a step was applied twice.
func (u *User) RunSteps(what string, p dfs.Path, steps ...func() error) error {
	for i, step := range steps {
		if err := step(); err != nil {
			u.CheckExactlyOnce(fmt.Sprintf("step %d of %s", i+1, what), p, err)
			return err
		}
	}
	return nil
}

// Scratch returns a new directory path for one script.
func (u *User) Scratch() dfs.Path {
	u.Seq++
	return dfs.Path(fmt.Sprintf("/scratch/%d-%d", u.ID, u.Seq))
}

// DataSet is a directory that another program keeps in the under store, and that one user reads.
type DataSet struct {
	Dir     dfs.Path
	Created time.Duration
	// Replaced has, for each file, the times at which it was replaced. Its length in bytes is the
	// number of those times.
	Replaced        [][]time.Duration
	Epochs, Changes int
	Requests        *uint64 // to the store, for paths in Dir
}

// Path returns the path of file i.
func (d *DataSet) Path(i int) dfs.Path { return d.Dir.Join(fmt.Sprintf("f%02d", i)) }

// ForeignStore is an under store that only another program changes, and that one user reads.
type ForeignStore struct {
	Store        *store.Store
	Path         dfs.Path // where it is mounted
	History      oracle.Freshness
	ShardFiles   int     // the files in each directory of its data set
	DataRequests *uint64 // to the store, for paths in the data set
}

// PinnedFile is a file that was pinned before any of it was cached, and then read.
type PinnedFile struct {
	Path   dfs.Path
	Status *dfs.FileStatus
}

// TraceOperation starts a trace span for an operation.
func (u *User) TraceOperation(name string) *trace.Span {
	return u.Run.Trace.Begin(trace.Event{
		At: u.Run.World.Sched.Elapsed(), Kind: trace.Operation, Node: u.Node.Name(), What: name,
	})
}

// Pause returns the think time after the n-th operation. It is exponentially distributed, so that
// clients do not synchronize.
func (u *User) Pause(n int) time.Duration {
	batch := max(u.Group.Batch, 1)
	if n%batch != 0 {
		return 0
	}
	return workloads.Interarrival(u.streams.Of("pauses"), batch, u.Group.Rate)
}

// PickShared returns the index of the next shared file to access. With spec.OrderEpochs, the n
// clients of a group share one shuffled list of the files, and client i takes every n-th file,
// starting at the i-th.
func (u *User) PickShared() (i int, ok bool) {
	files := u.Run.Spec.Files
	switch {
	case files == 0:
		return 0, false
	case u.Group.Zipf > 0:
		return workloads.Zipf(u.Rand, u.Group.Zipf, files, 0), true
	case u.Group.Order == spec.OrderEpochs:
		at := u.Number + u.taken*u.Group.Clients
		u.taken++
		return workloads.InEpochs(at, files, 0), true
	}
	return u.Group.Hot.Pick(u.Rand, files), true
}
