package master

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// MountRoot mounts an under store at / if the cluster has no mounts. It waits up to mountRootWait
// for the first attempt, so that the first write to a new cluster finds the mount, and retries in
// the background until the epoch ends. It leaves a non-empty root alone, because the mount would
// hide its files.
func (l *leadership) mountRoot() {
	if len(l.m.machine.Mounts().All()) > 0 {
		return
	}
	op := &proto.MountUfs{Path: "/", Uri: l.m.cfg.RootURI, SyncInterval: int64(*l.m.cfg.RootSyncInterval)}
	attempted := l.m.h.NewEvent()
	l.task("mount-root", func() {
		defer attempted.Set()
		for l.ctx.Err() == nil && len(l.m.machine.Mounts().All()) == 0 {
			_, err := l.mount(l.ctx, l.own(), dfs.Root, op)
			if err == nil || dfs.IsKind(err, dfs.NotEmpty) {
				return
			}
			attempted.Set()
			l.m.log.Warn("cannot mount the root's under store; will retry", "uri", l.m.cfg.RootURI, "error", err)
			if l.m.h.Sleep(l.ctx, mountRootRetry) != nil {
				return
			}
		}
	})
	ctx, cancel := l.m.h.WithTimeout(l.ctx, mountRootWait)
	defer cancel()
	_ = attempted.Wait(ctx) // After a timeout the master serves without the mount.
}
