package ops

import (
	"bytes"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
)

const opReadProperties = "read the properties of"

// loadProperties implements proto.LoadProperties. Recording the properties is harmless to repeat,
// so it does not use the client's sequence number.
func loadProperties(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.LoadProperties,
) (*proto.Result, error) {
	if err := c.mayBlock(); err != nil {
		return nil, err
	}

	n, err := c.Evaluator.CheckRead(r, p, opReadProperties)
	if err != nil {
		return nil, err
	}

	if op.EncryptionOnly {
		mount, rel := c.State.Mounts().Resolve(p)
		return storedEncryption(ctx, c, mount, rel, "")
	}
	if uint64(n.ID) != op.Inode || n.Version != op.Version {
		return nil, dfs.Errorf(dfs.Stale, opReadProperties, string(p), "the file was replaced: look it up again")
	}

	known, inObjectStore := knownProperties(c, p, n)
	wantsCurrent := op.Current && inObjectStore && n.Persist == dfs.Persisted
	if !known.InStore && !wantsCurrent {
		return propertiesResult(known), nil
	}

	var stored dfs.Properties
	mount, _ := c.State.Mounts().Resolve(p)
	if mount == nil {
		return nil, dfs.Errorf(dfs.Stale, opReadProperties, string(p), "its under store was unmounted")
	}

	err = c.Stores.TryIn(ctx, mount, p.Parent(), func(ctx context.Context) (err error) {
		stored, err = storedProperties(ctx, c, p, n, known)
		return err
	})
	switch stale := dfs.IsKind(err, dfs.Stale); {
	case err == nil:
	case op.Current || ctx.Err() != nil || (stale && !dfs.NeverSyncs(mount.SyncInterval)):
		return nil, err
	default: // Cached data is served during an outage, and after a change that no sync will notice.
		return propertiesResult(known), nil
	}

	old := n.Xattr[dfs.PropertiesXattr]
	wanted := n.Persist == dfs.Persisted && (old != nil || !op.Current)
	if wanted && !bytes.Equal(old, stored.Encode()) {
		// If this fails, the next reader asks the store again.
		if out, err := c.Evaluator.SetProperties(ctx, c.SystemRequest(), p, n, stored); err == nil {
			_ = out.Proposal.Wait(ctx)
		}
	}
	return propertiesResult(stored), nil
}

// snapshotEncryption implements LoadProperties.snapshot_file for the file f at p.
func snapshotEncryption(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, f *proto.FileRef,
) (*proto.Result, error) {
	s := c.State.DatasetSnapshots().Containing(p)
	if s == nil || f.Snapshot == nil || f.Snapshot.Id != s.Source.Id || !r.Signer().ProvesFile(f) {
		return nil, dfs.Errorf(dfs.Conflict, opReadProperties, string(p),
			"its dataset snapshot or its token is no longer valid: look it up again")
	}
	if err := namespace.CheckSnapshotReader(&r, s); err != nil {
		return nil, err
	}
	return storedEncryption(ctx, c, c.State.Mounts().ByID(dfs.MountID(f.MountId)), f.UfsPath, f.Snapshot.ObjectVersion)
}

// storedEncryption returns the encryption of an object, or of the given version of it. It returns
// NotFound if that does not exist. mount may be nil.
func storedEncryption(
	ctx context.Context, c *call, mount *mounttable.Mount, rel, version string,
) (*proto.Result, error) {
	errUnmounted := dfs.Errorf(dfs.NotFound, opReadProperties, rel, "its under store was unmounted")
	if mount == nil {
		return nil, errUnmounted
	}

	var storage dfs.Storage
	err := c.Stores.TryIn(ctx, mount, mount.Path, func(ctx context.Context) error {
		at, err := c.Stores.Locate(ctx, mount.Path)
		if err != nil {
			return err
		}
		if at.Store == nil {
			return errUnmounted
		}
		if version != "" {
			storage, err = ufs.VersionStorage(ctx, at.Store, rel, version)
			return err
		}

		e, err := ufs.StatAs(ctx, at.Store, rel, false)
		if e.Properties != nil {
			storage = e.Properties.Storage
		}
		return err
	})
	if understore.IsAbsent(err) {
		return nil, dfs.Errorf(dfs.NotFound, opReadProperties, rel, "no mounted under store has the object")
	}
	if err != nil {
		return nil, dfs.Wrap(err, opReadProperties, rel)
	}

	storage.Class = ""
	return propertiesResult(dfs.Properties{Storage: storage}), nil
}

func propertiesResult(p dfs.Properties) *proto.Result {
	p.InStore = false
	return &proto.Result{Properties: p.Encode()}
}

// knownProperties returns dfs.FileStatus.KnownProperties for the inode n at p, and whether n is a
// regular file in an object store.
func knownProperties(c *call, p dfs.Path, n *inodestore.Inode) (_ dfs.Properties, inObjectStore bool) {
	s := rpc.StatusFromProto(namespace.ToProto(n, p, c.State.Mounts()))
	return s.KnownProperties(), s.ObjectStore != "" && s.Type == dfs.TypeFile
}

// storedProperties reads the properties of the file n at p from its under store. For a persisted
// file, it returns Stale if the store no longer has that version. An unpersisted one gets those
// that it will keep from the object that it is to replace.
func storedProperties(
	ctx context.Context, c *call, p dfs.Path, n *inodestore.Inode, known dfs.Properties,
) (dfs.Properties, error) {
	known.InStore = false
	at, err := c.Stores.Locate(ctx, p)
	if err != nil || at.Store == nil {
		return known, err
	}

	e, err := ufs.ReadProperties(ctx, at.Store, at.Rel, known)
	switch {
	case err != nil && !dfs.IsKind(err, dfs.NotFound):
		return known, dfs.Wrap(err, opReadProperties, string(p))
	case n.Persist == dfs.Persisted && e.Fingerprint != n.Fingerprint:
		return known, dfs.Errorf(dfs.Stale, opReadProperties, string(p), "the object has changed in the under store")
	case e.Properties == nil:
		return known, nil
	case n.Persist != dfs.Persisted:
		return e.Properties.Edited(), nil
	}
	return *e.Properties, nil
}

// setTags implements proto.SetTags.
func setTags(ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.SetTags) (*proto.Result, error) {
	if err := c.mayBlock(); err != nil {
		return nil, err
	}

	return c.withLock(ctx, r, func(r namespace.Request) (*proto.Result, error) {
		n, err := c.Evaluator.CheckSetAttribute(r, p, &proto.SetAttribute{})
		if err != nil {
			return nil, err
		}

		if m, _ := c.State.Mounts().Resolve(p); m != nil && m.Frozen.Job != 0 {
			return nil, m.ErrReadOnly("set tags", p)
		}

		properties, inObjectStore := knownProperties(c, p, n)
		if inObjectStore && n.Persist == dfs.Persisted {
			err = setTagsInStore(ctx, c, p, op.Tags)
		} else if properties.InStore { // The upload would take the tags of the old object.
			properties, err = storedProperties(ctx, c, p, n, properties)
		}
		if err != nil {
			return nil, err
		}

		properties.Tags = op.Tags
		return c.reply(ctx, string(p))(c.Evaluator.SetProperties(ctx, r, p, n, properties))
	}, p)
}

// setTagsInStore sets the tags of the object at p, if its store has tags.
func setTagsInStore(ctx context.Context, c *call, p dfs.Path, tags map[string]string) error {
	at, err := c.Stores.Locate(ctx, p)
	if err != nil || at.Store == nil {
		return err
	}

	err = ufs.SetTags(ctx, at.Store, at.Rel, tags)
	if dfs.IsKind(err, dfs.UnsupportedFeature) {
		return nil
	}
	return dfs.Wrap(err, "set tags in the under store", string(p))
}

// editHeader returns namespace.EditHeader for a file whose edit r has begun. n is nil if the reply
// is for a retry.
func editHeader(c *call, r namespace.Request, n *inodestore.Inode, s *proto.FileStatus) []byte {
	if n == nil {
		_, n, _ = c.State.PathOf(dfs.InodeID(s.Id))
	}
	if n == nil { // The file is gone, so the write will fail.
		return nil
	}
	return namespace.EditHeader(&r, n, s.ObjectStore)
}
