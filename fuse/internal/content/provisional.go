package content

import (
	"bytes"
	"context"
	"maps"

	"github.com/forebay/forebay/fuse/internal/flush"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// A new file is provisional until its first flush. If the mount dies, the cluster removes the file
// together with the session that has its write open, because an empty file looks like a result. So
// the mount always keeps such a write open. If its session has only expired, as in a partition, it
// creates the file again.

// heldName says how a provisional file is kept. A restarted daemon does not know.
type heldName struct {
	creator *client.Client // acts as the user who has created the file
	session dfs.SessionID  // in which its write was last opened
	lost    bool           // no other write can be opened, as after another client has removed the file

	forgetClaim func() // see noteClaim; may be nil
}

// noteSession returns the mount's session, and records it for the next mount.
func (e *Env) noteSession() dfs.SessionID {
	c := fuseclient.For(e.Client)
	id := c.Session()
	e.Staging.NoteSession(c.ClusterPin().Cluster().ID, id)
	return id
}

// noteClaim is called at the first change of a file. If an exclusive create has put the file's empty
// object into the under store, the next mount is to remove that after a crash. changing is held.
func (f *File) noteClaim() {
	o, s := f.open, f.BaseStatus()
	if o.exclusive != s.File() || s.Persist != dfs.Persisted || o.name.forgetClaim != nil {
		return
	}

	f.env.noteSession() // A write that is still open would keep the object from being removed.
	place, _ := o.locator.Place()
	cluster := fuseclient.For(f.env.Client).ClusterPin().Cluster().ID
	o.name.forgetClaim = f.env.Staging.NoteClaim(staging.Claim{Cluster: cluster, Path: place.Path, Version: s.File()})
}

// endClaim undoes noteClaim.
func (n *heldName) endClaim() {
	if n.forgetClaim != nil {
		n.forgetClaim()
		n.forgetClaim = nil
	}
}

// inOutage reports whether a request would wait for the masters, and a file's writers with it.
func (e *Env) inOutage() bool {
	_, err := fuseclient.For(e.Client).Outage()
	return err != nil
}

// isProvisional reports whether this mount has created the open file, and has neither flushed nor
// locked it. changing is held.
func (f *File) isProvisional() bool {
	s := f.BaseStatus()
	return f.open != nil && f.open.created == s.File() && isUnwritten(s) && !f.locks.used.Load()
}

// keepName ends the provisional write of a file that is being locked. The lock can outlast the
// session, and other clients may be waiting for it, so the file must stay.
func (f *File) keepName() {
	f.lock()
	defer f.unlock()

	o := f.open
	if o != nil && o.created == f.BaseStatus().File() && o.draft != nil && o.draft.copy.Dropped() == 0 {
		o.draft.flusher.Cancel()
	}
}

// hasLostSession reports whether the write of a provisional file has ended with its session.
// changing is held.
func (f *File) hasLostSession() bool {
	held := f.open.name.session
	return held != 0 && held != fuseclient.For(f.env.Client).Session()
}

// renewName opens another write of a provisional file if it has none: after a failed upload, a
// restart of the daemon, or the expiry of the session.
func (f *File) renewName() {
	if !f.changing.TryLock() {
		return
	}
	if !f.isProvisional() || !f.lacksWrite() || f.env.inOutage() {
		f.changing.Unlock()
		return
	}

	f.env.Host.Go("fuse renew", func() {
		defer f.unlock()

		if _, err := f.stageIfRoom(0); err != nil { // Only a draft can hold the write.
			return
		}

		ctx := context.Background()
		place, _ := f.open.locator.Place()
		w, err := f.env.Client.Create(ctx, string(place.Path),
			client.WithIfVersion(f.open.created), client.WithoutTakeover(), fuseclient.Provisional())
		switch {
		case err == nil:
			f.open.draft.flusher.Cancel()
			f.holdName(w)
		case dfs.IsKind(err, dfs.Stale):
			f.open.name.lost = !f.createAgain(ctx)
		case !dfs.IsKind(err, dfs.Incomplete) && !flush.MaySucceedLater(err):
			f.open.name.lost = true
		}
	})
}

// lacksWrite reports whether a provisional file should get another write. It must not while the
// outcome of an upload is unknown, which the next flush has to find out. changing is held.
func (f *File) lacksWrite() bool {
	d := f.open.draft
	if place, _ := f.open.locator.Place(); place.Path == "" || f.open.writeFailed || f.open.name.lost {
		return false
	}
	return d == nil || (d.uploading == 0 && (!d.flusher.HasWrite() || f.hasLostSession()))
}

// createAgain creates a provisional file that the expiry of the session has removed, and reports
// whether it did. The node gets the new inode. It gives up a file that has had a chown, or got
// extended attributes. changing is held.
func (f *File) createAgain(ctx context.Context) bool {
	o := f.open
	if !f.isProvisional() || !f.hasLostSession() || o.name.creator == nil {
		return false
	}

	d := o.draft
	place, _ := o.locator.Place()
	if d == nil || d.uploading != 0 || d.copy.Dropped() > 0 || place.Path == "" {
		return false
	}
	if _, err := o.locator.Stat(ctx); !dfs.IsKind(err, dfs.Stale) { // Another client has moved or written it.
		return false
	}

	last := f.LastStatus()
	s, w, err := fuseclient.For(o.name.creator).Create(ctx, place.Path, last.PlainMode())
	if err != nil {
		return false
	}
	if s.Owner != last.Owner || s.Group != last.Group || !maps.EqualFunc(s.Xattr, last.Xattr, bytes.Equal) {
		w.Abort()
		_ = f.env.Client.Remove(ctx, string(s.Path), client.RemoveOptions{CacheOnly: true, Force: true, Only: s.File()})
		return false
	}

	for _, v := range []*dfs.FileVersion{&o.emptied, &o.exclusive, &o.created} {
		if *v == o.created {
			*v = s.File()
		}
	}

	f.env.Inodes.SetInode(f.kernelNode(), s.ID)
	f.rebase(s)
	f.holdName(w)
	return true
}
