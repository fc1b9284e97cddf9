package snapshots

import (
	"context"
	"fmt"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/ufs"
)

// This file has the steps in which the guest creates snapshots. The guest may read dataDir, and
// write to guestDir.

const guestDir = "guest"

var probeCopyEdited = host.NewProbe("a live file is read after its copy in a snapshot was edited")

// newGuestFile returns the path and the content of a file that has never been read, in a new
// directory that all users may write to.
func (t *trial) newGuestFile(ctx context.Context) (dfs.Path, oracle.Content, error) {
	c := t.newContent()
	dir := fmt.Sprint(guestDir, c.Size)
	p := t.mount.Path.Join(dir).Join(fixedFile)
	if err := t.store.Put(ufs.Join(dir, fixedFile), c.ID(), c.Size); err != nil {
		return p, c, err
	}

	if _, err := t.Client.Stat(ctx, string(p), client.WithSyncInterval(0)); err != nil {
		return p, c, err
	}
	return p, c, t.Client.SetAttr(ctx, string(p.Parent()), client.Attributes{Mode: new(uint32(0o777))})
}

// createAsReader checks that a user who may only read the directory cannot add a snapshot to it.
func (t *trial) createAsReader(ctx context.Context) error {
	p, _, err := t.newGuestFile(ctx)
	if err != nil {
		return err
	}

	o := admin.SnapshotOptions{Repository: p.Parent()}
	if _, err := admin.For(t.guest).SubmitJob(ctx, o.Job(job.CreateSnapshot, t.dir, p.Parent().Name())); err == nil {
		t.Run.Violations.Report("isolation", "a user who may only read %s has started a snapshot of it", t.dir)
	} else if !dfs.IsKind(err, dfs.PermissionDenied) {
		return err
	}
	return nil
}

// editCopy has the guest create a snapshot with copies, change a copy in the store without changing
// its fingerprint, and read it. The live file must keep its content.
func (t *trial) editCopy(ctx context.Context) error {
	live, want, err := t.newGuestFile(ctx)
	if err != nil {
		return err
	}

	const name = "edited"
	spec := admin.SnapshotOptions{Copy: true}.Job(job.CreateSnapshot, live.Parent(), name)
	if _, err := admin.For(t.guest).RunJob(ctx, spec); err != nil {
		return err
	}

	copied := string(live.Parent().Join(snapshot.DirName).Join(name).Join(fixedFile))
	s, err := t.guest.Stat(ctx, copied)
	if err != nil {
		return err
	}

	t.store.Tamper(s.UfsPath, t.newContent().ID())
	if _, err := t.guest.ReadFile(ctx, copied); err != nil {
		return err
	}

	got, err := t.Client.ReadFile(ctx, string(live))
	if err == nil {
		oracle.Contents{Log: t.Run.Violations}.CheckRead(t.ID, live, want, got, 0, want.Size)
		probeCopyEdited.Reached(t.Node)
	}
	return err
}
