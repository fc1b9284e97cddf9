package flush

import (
	"context"
	"io"

	"github.com/forebay/forebay/fuse/internal/sparse"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/fuse/internal/version"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// MinUnchangedBytes is the length from which a flush has the under store copy an unchanged range of
// the base, although the staging copy has it too.
var MinUnchangedBytes = host.NewLimit("flush.MinUnchangedBytes", 8<<20, 4<<10)

// upload is an open write of a file's next version.
type upload struct {
	*client.Writer
	path dfs.Path
	// transferAll makes all data pass through the mount, for an under store that has failed to copy
	// some by itself.
	transferAll bool
	keepsCopy   bool    // no worker may take the staging file
	copied      bool    // the under store was asked to copy data
	rewritten   bool    // some bytes were sent again
	patched     []int64 // see stream.patched
}

// layout says where the bytes of a file's next version come from.
type layout struct {
	copy      *staging.Copy
	base      *version.Reader
	gaps      sparse.Gaps // the ranges that are not read from the copy
	unchanged sparse.Gaps // the ranges in which the base has the right bytes, even if the copy has them too
}

func layoutOf(h host.Host, p Pending) layout {
	_, gaps := p.Copy.Layout()
	unchanged := p.Changes.Unchanged(int64(MinUnchangedBytes.On(h)))
	return layout{copy: p.Copy, base: p.Base, gaps: gaps, unchanged: unchanged}
}

// minStagedBytes is the length from which a worker reads an upload from the staging file.
const minStagedBytes = 8 << 20

// send continues the upload up to the offset end.
func (u *upload) send(ctx context.Context, l layout, end int64) (err error) {
	gaps, unchanged := l.gaps.Within(u.Length(), end), l.unchanged.Within(u.Length(), end)

	large := max(end, l.copy.Length()) >= minStagedBytes && !u.keepsCopy && l.copy.IsOnDisk()
	if u.Length() == 0 && end > 0 && large && len(gaps) == 0 && !l.gaps.HasRemote() && len(l.unchanged) == 0 {
		u.UseStagingFile(l.copy.Path())
	}

	var base *dfs.FileStatus
	if !u.transferAll && (gaps.HasRemote() || len(unchanged) > 0) {
		base, err = l.base.Current(ctx)
		if err != nil {
			return err
		}

		for i := 0; i < len(unchanged) && base.Persist == dfs.Persisted; i++ {
			gaps = gaps.With(unchanged[i])
		}
	}

	for _, g := range gaps {
		if err := u.sendCopy(l.copy, g.Start); err != nil {
			return err
		}

		switch {
		case !g.Remote:
			err = u.WriteZeros(g.Length())
		case u.transferAll:
			err = u.transfer(l.base, g.End)
		default:
			u.copied = true
			err = u.WriteSource(client.Source{File: base, Offset: g.Start, Length: g.Length()})
		}

		if err != nil {
			return err
		}
	}
	return u.sendCopy(l.copy, end)
}

// rewrite sends the units of rewriteBytes at the given offsets again.
func (u *upload) rewrite(l layout, units []int64) error {
	content := staging.Content{Copy: l.copy, Base: l.base}
	for _, start := range units {
		if err := u.leaveIncompleteFile(l.copy); err != nil {
			return err
		}

		u.rewritten = true
		if err := u.Rewrite(content, start, min(start+rewriteBytes, u.Length())); err != nil {
			return err
		}
	}
	return nil
}

// sendCopy continues the upload up to the offset end, with the bytes that c stores.
func (u *upload) sendCopy(c *staging.Copy, end int64) error {
	if err := u.leaveIncompleteFile(c); err != nil {
		return err
	}
	if u.ReadsStagingFile() {
		return u.WriteStaged(end - u.Length())
	}
	return u.transfer(c, end)
}

// leaveIncompleteFile stops the worker from reading the staging file once that lacks bytes of c.
func (u *upload) leaveIncompleteFile(c *staging.Copy) error {
	if c.IsOnDisk() {
		return nil
	}
	return u.CloseStagingFile()
}

// transfer continues the upload up to the offset end, with the bytes that r has at those offsets.
func (u *upload) transfer(r io.ReaderAt, end int64) error {
	if _, err := u.ReadFrom(io.NewSectionReader(r, u.Length(), end-u.Length())); err != nil {
		return err
	}
	if u.Length() != end {
		return dfs.Errorf(dfs.NoSpace, "write", string(u.path), "the staging copy is shorter than the file")
	}
	return nil
}
