package dataserver

import (
	"context"
	"io"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// composable returns the first sources of a write that its under store can copy by itself.
func composable(store ufs.Store, header *proto.WriteHeader) (sources []ufs.Source) {
	composer, ok := ufs.As[ufs.Composer](store)
	if !ok {
		return nil
	}
	for _, s := range header.Sources {
		if s.MountId != header.File.MountId {
			break
		}
		sources = append(sources,
			ufs.Source{Path: s.UfsPath, Fingerprint: s.Fingerprint, Offset: s.Offset, Length: s.Length})
	}
	return sources[:composer.Composable(sources)]
}

// copySources writes the header's sources to the under store. The argument composed is the number
// of leading sources that the store has already copied, which are only counted.
func (u *upload) copySources(ctx context.Context, composed int) error {
	for i, source := range u.header.Sources {
		if i >= composed {
			if err := u.copySource(ctx, source); err != nil {
				return dfs.Wrap(err, "copy from", source.UfsPath)
			}
		}
		u.next += source.Length
		u.received += source.Length
	}
	return nil
}

// copySource streams one range from its under store. It returns Stale if the object has changed.
func (u *upload) copySource(ctx context.Context, source *proto.SourceRange) error {
	store, err := u.s.c.Mount(ctx, dfs.MountID(source.MountId))
	if err != nil {
		return err
	}
	r, err := store.Open(ctx, source.UfsPath, source.Offset, source.Length)
	if err != nil {
		return err
	}
	defer func() { _ = r.Close() }()
	stale := dfs.Errorf(dfs.Stale, "copy from", source.UfsPath, "the object has changed in the under store")
	if got := ufs.FingerprintOf(r); got != "" && got != source.Fingerprint {
		return stale
	}
	n, err := io.CopyBuffer(u.ufs, r, make([]byte, min(max(source.Length, 1), dfs.PageSizeBytes)))
	if err == nil && n != source.Length {
		return stale
	}
	return err
}
