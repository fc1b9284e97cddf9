package dataserver

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// writeSource appends a range of another object, or zeros, to the write's object. It returns Stale
// if the source has changed.
func (u *upload) writeSource(ctx context.Context, m *proto.WriteRequest) error {
	source := m.Source
	if u.ufs == nil || len(m.Data) > 0 || m.Offset != u.next || source.Offset < 0 || source.Length < 0 ||
		source.Length > maxObjectBytes-u.next {
		return dfs.Errorf(dfs.InvalidArgument, "write", u.name,
			"the source at %d must be a valid range that continues a write to the under store, without data", m.Offset)
	}

	if u.cache != nil {
		u.cache.Abort()
		u.cache = nil
	}

	mount := u.header.File.MountId
	e := ufs.Extent{Offset: source.Offset, Length: source.Length}
	if f := source.File; f != nil {
		mount = f.MountId
		e.Path = f.UfsPath
		e.Fingerprint = f.Fingerprint
	}

	store, err := u.s.c.Mount(ctx, dfs.MountID(mount))
	if err != nil {
		return dfs.Wrap(err, "copy from", e.Path)
	}

	if mount == u.header.File.MountId {
		err = ufs.Append(ctx, u.ufs, store, e)
	} else {
		err = ufs.Transfer(ctx, u.ufs, store, e)
	}

	u.next, u.received = u.next+e.Length, u.received+e.Length
	return dfs.Wrap(err, "write", u.name)
}

// maxObjectBytes keeps the offsets of a write from overflowing.
const maxObjectBytes = 1 << 60
