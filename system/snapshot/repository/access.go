package repository

import (
	"bytes"
	"context"
	"io"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

const othersWrite = 0o022

// checkPrivate returns Conflict if another user of a file system can change the repository, as
// one who has planted it can. own is a file that the caller has just written with privateMode.
func (r *Repository) checkPrivate(ctx context.Context, own ufs.Entry) error {
	if !ufs.IsPOSIX(r.Store) {
		return nil
	}

	dir, err := r.Store.Stat(ctx, r.Dir)
	if err != nil {
		return err
	}

	// Some shares show one fixed mode for everything.
	if dir.Owner != own.Owner || dir.Mode&^own.Mode&othersWrite != 0 {
		return dfs.Errorf(dfs.Conflict, "use repository", r.Dir,
			"it has owner %q and mode %04o, but only %q may be able to change it: "+
				"remove it in the under store, or name another place with --manifest-to or --copy-to",
			dir.Owner, dir.Mode, own.Owner)
	}
	return nil
}

// WrittenBySuperuser reports whether no other user of a file system than root and superuser can
// have written stored, which Descriptor has returned.
func (r *Repository) WrittenBySuperuser(
	ctx context.Context, stored *proto.DatasetSnapshot, superuser string,
) (bool, error) {
	name := r.path(descriptorPath(stored.Name))
	e, err := r.Store.Stat(ctx, name)
	if err != nil {
		return false, err
	}

	body, err := r.Store.Open(ctx, name, 0, maxDescriptorBytes)
	if err != nil {
		return false, err
	}
	defer func() { _ = body.Close() }()

	// The owner of the directory above can exchange repositories between any two requests.
	data, err := io.ReadAll(body)
	same := ufs.FingerprintOf(body) == e.Fingerprint && bytes.Equal(data, encodeDescriptor(stored))
	trusted := e.Owner == "" || (dfs.Identity{User: e.Owner}).Superuser(superuser)
	return err == nil && same && trusted && e.Mode&othersWrite == 0, err
}
