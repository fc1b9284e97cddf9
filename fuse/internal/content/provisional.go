package content

import (
	"bytes"
	"context"
	"maps"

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
	lost    bool           // another client has removed, moved or written the file
}

// noteSession returns the mount's session, and records it for the next mount.
func (e *Env) noteSession() dfs.SessionID {
	c := fuseclient.For(e.Client)
	id := c.Session()
	e.Staging.NoteSession(c.ClusterPin().Cluster().ID, id)
	return id
}

// inOutage reports whether a request would wait for the masters, and a file's writers with it.
func (e *Env) inOutage() bool {
	_, err := fuseclient.For(e.Client).Outage()
	return err != nil
}

// isProvisional reports whether this mount has created the open file, and has not flushed it.
// changing is held.
func (f *File) isProvisional() bool {
	s := f.BaseStatus()
	return f.open != nil && f.open.created == s.File() && isUnwritten(s)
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

		ctx := context.Background()
		place, _ := f.open.locator.Place()
		w, err := f.env.Client.Create(ctx, string(place.Path),
			client.WithIfVersion(f.open.created), client.WithoutTakeover(), fuseclient.Provisional())
		switch {
		case err == nil:
			f.cancelUpload()
			f.holdName(w)
		case dfs.IsKind(err, dfs.Stale):
			f.open.name.lost = !f.createAgain(ctx)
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

// cancelUpload ends the file's write, if it has one. changing is held.
func (f *File) cancelUpload() {
	if d := f.open.draft; d != nil {
		d.flusher.Cancel()
	}
}

// createAgain creates a provisional file that the expiry of the session has removed, and reports
// whether it did. The node gets the new inode. It gives up a file that has had a chown, or got
// extended attributes. changing is held.
func (f *File) createAgain(ctx context.Context) bool {
	o := f.open
	if !f.isProvisional() || !f.hasLostSession() || o.name.creator == nil || f.locks.used.Load() {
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
