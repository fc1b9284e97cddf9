// Package snapshots implements the operation "snapshot". Each user mounts a store of its own, and
// creates, uses and removes dataset snapshots of a directory that it and another program change.
//
// An operation takes one step. Jobs run across steps, so they overlap with changes and with each
// other. The final check reads all remaining snapshots, and then removes them.
package snapshots

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/ufs"
)

// The directories of a store, and a file that keeps each of them in a bucket.
const dataDir, otherDir, fixedFile = "data", "other", "fixed"

var (
	clientFiles  = []string{"a", "d/b", "e/c"}
	foreignFiles = []string{"x", "d/y", "f/z"}
)

type phase int

const (
	unused phase = iota
	creating
	ready
	removing
	removed // the client may still have a grant
)

// slot is a name that successive snapshots have.
type slot struct {
	*oracle.DatasetSnapshot
	name       string
	phase      phase
	job        uint64
	protection string
	private    bool
	elsewhere  bool // its repository is not in dataDir
}

// trial is the user.Script of one user.
type trial struct {
	*user.User
	api   *admin.Client
	guest *client.Client // another user

	mount              admin.Mount
	dir                dfs.Path
	store              *store.Store
	mounted, versioned bool

	model  *oracle.DatasetSnapshots
	stored map[string]int64 // the lengths of the objects in dataDir, where they are certain
	slots  [3]slot
}

// Run takes the user's next step.
func Run(ctx context.Context, u *user.User) error {
	if u.Snapshots == nil {
		t, err := newTrial(u)
		if err != nil {
			return err
		}
		u.Snapshots = t
	}
	return u.Snapshots.Step(ctx)
}

func newTrial(u *user.User) (_ *trial, err error) {
	name := fmt.Sprint("snapshots-", u.ID)
	t := &trial{
		User: u, api: admin.For(u.Client), guest: u.Client.As(dfs.Identity{User: "bob", Groups: []string{"bob"}}),
		dir: dfs.Root.Join(name).Join(dataDir), stored: map[string]int64{},
	}
	t.mount = admin.Mount{Path: t.dir.Parent(), SyncInterval: pick(t, 0, dfs.SyncAuto, dfs.SyncNever)}
	t.store, t.mount.URI, err = u.Run.AddStore(name)
	if err != nil {
		return nil, err
	}

	t.versioned = pick(t, true, false)
	if t.versioned || pick(t, true, false) {
		t.store.MakeBucket()
	}
	if t.versioned {
		t.store.KeepVersions()
	}

	for i := range t.slots {
		t.renew(&t.slots[i])
	}

	existing := append([]string{fixedFile}, foreignFiles...)
	t.model = oracle.NewDatasetSnapshots(u.Run.Violations, t.dir, slices.Concat(existing, clientFiles))
	for _, file := range existing {
		err = cmp.Or(err, t.putForeign(file))
	}
	return t, cmp.Or(err, t.store.Put(ufs.Join(otherDir, fixedFile), t.model.Content(1).ID(), 1))
}

func pick[T any](t *trial, choices ...T) T { return choices[t.Rand.IntN(len(choices))] }

// renew gives s a new name. The old one is no longer checked, because a job's outcome is unknown.
func (t *trial) renew(s *slot) {
	t.Seq++
	*s = slot{name: fmt.Sprint("v", t.Seq)}
}

func (t *trial) root(s *slot) string { return string(t.dir.Join(snapshot.DirName).Join(s.name)) }

// Step implements user.Script.
func (t *trial) Step(ctx context.Context) error {
	if !t.mounted {
		err := t.api.Mount(ctx, t.mount)
		t.mounted = err == nil || dfs.IsKind(err, dfs.AlreadyExists)
		return err
	}

	if t.Rand.IntN(4) == 0 {
		return t.change(ctx)
	}
	if t.Rand.IntN(25) == 0 {
		return pick(t, t.createAsReader, t.editCopy)(ctx)
	}

	switch s := &t.slots[t.Rand.IntN(len(t.slots))]; {
	case s.phase == unused:
		return t.create(ctx, s)
	case s.phase == creating || s.phase == removing:
		return t.poll(ctx, s)
	case s.phase == removed:
		return t.checkRemoved(ctx, s)
	case s.Files == nil:
		return t.list(ctx, s)
	case t.Rand.IntN(20) == 0:
		s.phase = removing
		return t.submit(ctx, s, admin.SnapshotOptions{}.Job(job.RemoveSnapshot, t.dir, s.name))
	case t.Rand.IntN(8) == 0:
		return pick(t, t.createAsForeigner, t.createAsForeigner, t.removeAsForeigner)(ctx, s)
	default:
		return pick(t, t.read, t.read, t.list, t.diff, t.verify, t.free, t.pin, t.readAsGuest)(ctx, s)
	}
}

// change writes or removes a file, or expires the store's old versions.
func (t *trial) change(ctx context.Context) error {
	switch n := t.Rand.IntN(20); {
	case n == 0:
		t.model.RecordExpiry()
		t.store.ExpireVersions("")
		return nil
	case n < 3:
		name := pick(t, foreignFiles...)
		t.model.RecordChange(name, oracle.Absent, nil)
		t.stored[name] = oracle.Absent
		return unlessNotFound(t.store.Remove(context.Background(), ufs.Join(dataDir, name)))
	case n < 5:
		name := pick(t, clientFiles...)
		err := unlessNotFound(t.Client.Remove(ctx, string(t.dir)+"/"+name, client.RemoveOptions{}))
		t.model.RecordChange(name, oracle.Absent, err)
		return err
	case n < 12:
		return t.putForeign(pick(t, foreignFiles...))
	}

	name := pick(t, clientFiles...)
	c := t.newContent()
	err := t.Client.WriteFile(ctx, string(t.dir)+"/"+name, c.Bytes(),
		client.WithParents(), client.WithWriteType(t.WriteType()))
	t.model.RecordChange(name, c.Size, err)
	return err
}

func unlessNotFound(err error) error {
	if dfs.IsKind(err, dfs.NotFound) {
		return nil
	}
	return err
}

func (t *trial) newContent() oracle.Content {
	t.Seq++
	return t.model.Content(int64(t.Seq))
}

// putForeign writes a file as another program.
func (t *trial) putForeign(name string) error {
	c := t.newContent()
	t.model.RecordChange(name, c.Size, nil)
	t.stored[name] = c.Size
	return t.store.Put(ufs.Join(dataDir, name), c.ID(), c.Size)
}

// create starts a creation, and changes files while that runs.
func (t *trial) create(ctx context.Context, s *slot) error {
	o := admin.SnapshotOptions{
		Copy: pick(t, true, false, false), Repository: pick(t, "", "", "", t.mount.Path.Join(otherDir)),
		Mode: new(pick[uint32](t, 0o400, 0o444)), MaxRequests: pick[int32](t, 0, 5),
	}

	*s = slot{
		DatasetSnapshot: t.model.BeginCreation(s.name), name: s.name, phase: creating, protection: "none",
		private: *o.Mode == 0o400, elsewhere: o.Repository != "",
	}
	if o.Copy {
		s.protection = "copies"
	} else if t.versioned {
		s.protection = "versions"
	}

	err := t.submit(ctx, s, o.Job(job.CreateSnapshot, t.dir, s.name))
	for n := t.Rand.IntN(4); n > 0 && err == nil; n-- {
		err = cmp.Or(t.Node.Sleep(ctx, time.Millisecond<<t.Rand.IntN(8)), t.change(ctx))
	}
	return err
}

func (t *trial) submit(ctx context.Context, s *slot, spec *proto.JobSpec) error {
	j, err := t.api.SubmitJob(ctx, spec)
	s.job = j.GetId()
	if err != nil {
		s.EndCreation(s.protection)
		t.renew(s)
	}
	return err
}

// poll moves s to its next phase if its job has ended.
func (t *trial) poll(ctx context.Context, s *slot) error {
	j, err := t.api.Job(ctx, s.job)
	if err != nil || j.Finished == 0 {
		return err
	}

	s.EndCreation(s.protection)
	t.checkObjects()
	if err := admin.JobError(j); err != nil {
		if t.Run.MustSucceed() {
			s.Report("its job failed in a run without faults: %v", err)
		}
		t.renew(s)
		return err
	}

	s.phase++
	return nil
}

// checkObjects checks that the other program's objects are intact.
func (t *trial) checkObjects() {
	for _, name := range slices.Sorted(maps.Keys(t.stored)) {
		c := t.model.Content(t.stored[name])
		if c.Size != oracle.Absent && !t.store.HasContent(ufs.Join(dataDir, name), c.ID(), c.Size) {
			t.Run.Violations.Report("snapshots", "another program's object %s in %s is damaged", name, t.dir)
		}
	}
}

// checkRemoved frees the name of s once both users miss it. While no master answers them, they may
// go on using their grants.
func (t *trial) checkRemoved(ctx context.Context, s *slot) error {
	for _, c := range []*client.Client{t.Client, t.guest} {
		_, err := c.Stat(ctx, t.root(s))
		if err == nil && t.Run.FaultFree() {
			s.Report("it exists after its removal")
		}
		if !dfs.IsKind(err, dfs.NotFound) {
			return err
		}
	}

	s.phase = unused
	return nil
}

// Finish implements user.Script. It leaves no snapshot, so the later checks find any pin that has
// outlived one.
func (t *trial) Finish(ctx context.Context, c *client.Client) error {
	if !t.mounted {
		return nil
	}

	judge := *t.User
	judge.Client = c
	t.User = &judge
	t.api = admin.For(c)
	for i := range t.slots {
		if err := t.finishSlot(ctx, &t.slots[i]); err != nil {
			return err
		}
	}

	for record, err := range t.api.Snapshots(ctx, t.dir, false) {
		if err == nil {
			_, err = t.api.RemoveSnapshot(ctx, t.dir, record.Name)
		}
		if unlessNotFound(err) != nil {
			return err
		}
	}

	t.checkObjects()
	return t.checkRepositories(ctx)
}

func (t *trial) finishSlot(ctx context.Context, s *slot) error {
	if s.phase == creating || s.phase == removing {
		_ = t.poll(ctx, s) // A fault may have failed the job.
	}
	if (s.phase == creating || s.phase == removing) && t.Run.MustSucceed() {
		s.Report("its job has not ended")
	}
	if s.phase != ready {
		return nil
	}

	if err := t.list(ctx, s); err != nil {
		return err
	}
	return cmp.Or(t.verify(ctx, s), t.read(ctx, s))
}

// checkRepositories checks that a run without faults leaves nothing that cannot be pruned.
func (t *trial) checkRepositories(ctx context.Context) error {
	if !t.Run.MustSucceed() {
		return nil
	}

	for _, dir := range []string{dataDir, otherDir} {
		if _, err := t.api.PruneSnapshots(ctx, t.mount.Path.Join(dir)); err != nil {
			return err
		}
		if _, err := t.store.Peek(ufs.Join(dir, ufs.SnapshotRepository)); err == nil {
			t.Run.Violations.Report("snapshots", "the repository in %s remains", t.mount.Path.Join(dir))
		}
	}
	return nil
}
