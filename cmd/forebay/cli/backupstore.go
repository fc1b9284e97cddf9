package cli

import (
	"context"
	"io"
	"strings"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// Backups in under stores. The command reaches the store itself, and not through a mount: at a restore there is no cluster.

// inStore tells a URI from the name of a local file.
func inStore(place string) bool { return strings.Contains(place, "://") }

// withObject calls use with the store that a URI leads to, and the object's name in it.
// The store is opened at the folder of the object, with the retries that masters and workers have, and is closed when use returns.
func (a *app) withObject(ctx context.Context, op, uri string, options []string, use func(s ufs.Store, name string) error) error {
	shown, at := config.MaskURI(uri), strings.LastIndex(uri, "/")
	if shown != uri { // they would be taken for a part of the name, and be shown with it
		return dfs.Errorf(dfs.InvalidArgument, op, shown, "give credentials with -O, and not in the URI")
	}
	if at < strings.Index(uri, "://")+len("://") || at == len(uri)-1 {
		return dfs.Errorf(dfs.InvalidArgument, op, shown, "name the object, as in s3://bucket/forebay.backup")
	}
	parsed, err := storeOptions(dfs.Path(shown), options)
	if err != nil {
		return err
	}
	s, err := node.OpenStore(ctx, a.h, uri[:at+1], parsed)
	if err != nil {
		return err
	}
	defer s.Close()
	return use(s, uri[at+1:])
}

// backupToStore streams a backup into an object, which is there only when it is whole. Stores cannot create on condition: of two backups that
// run at the same time under one name, the later stays.
func (a *app) backupToStore(ctx context.Context, uri string, options []string, anyMaster bool) (last *pb.BackupChunk, err error) {
	err = a.withObject(ctx, "back up", uri, options, func(s ufs.Store, name string) error {
		if _, err := s.Stat(ctx, name); err == nil {
			return errBackupExists(uri)
		} else if !dfs.IsKind(err, dfs.NotFound) {
			return err
		}
		w, err := s.Create(ctx, name, ufs.CreateOptions{Mode: 0o600}) // it has the mounts' credentials
		if err != nil {
			return err
		}
		defer w.Abort()
		if last, err = a.receiveBackup(ctx, w, anyMaster); err == nil {
			_, err = w.Commit(ctx)
		}
		return err
	})
	return last, err
}

// readFromStore calls use with a backup's bytes and their number.
func (a *app) readFromStore(ctx context.Context, uri string, options []string, use func(io.Reader, int64) error) error {
	return a.withObject(ctx, "restore", uri, options, func(s ufs.Store, name string) error {
		entry, err := s.Stat(ctx, name)
		if err != nil {
			return dfs.Wrap(err, "restore", uri)
		}
		r, err := s.Open(ctx, name, 0, entry.Size)
		if err != nil {
			return err
		}
		defer r.Close()
		return use(r, entry.Size)
	})
}
