package fuse

import (
	"context"
	"io"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// This file is about files that are written while the kernel reads them by itself (passthrough.go).
//
// Programs of this mount see what others of it write. So the first writer has the mount take the
// file over: the worker forgets it, and it becomes the content's copy, which is written in place.
// Writes come to this process as ever; what is written through maps does not, and is found by the
// file's time when the copy is to be sent (noteMapped). The copy has no name any more: what the
// cluster does not have of it when this process and its keeper have died is gone.

// takeOver makes what is lent the content's copy, of its first keep bytes. mu is held.
func (c *content) takeOver(ctx context.Context, f *fileSystem, keep int64) error {
	if err := f.staging.resize(0, keep); err != nil {
		return err
	}
	fuseclient.For(f.c).AdoptBackingFile(ctx, c.status, c.loan.checks)
	if keep < c.status.Length {
		if err := c.loan.file.Truncate(keep); err != nil {
			_ = f.staging.resize(keep, 0)
			return noSpace(err)
		}
	}
	s := *c.status
	s.Length = keep
	c.local, c.status, c.loan.taken = c.loan.file, &s, true
	return nil
}

// replace writes the version that s tells of over the one that is lent, so that all who have the
// file open read it. mu is held.
//
// It is fetched first, and has its room before anything is written over: what fails until then
// leaves all as it was. Who reads meanwhile may see some of both versions. Those who must not have
// locked the file, and are told to read only when this is done; all others opened the file beside
// somebody who writes to it, for which no local file system promises more either.
func (c *content) replace(ctx context.Context, f *fileSystem, s *dfs.FileStatus) error {
	if err := c.stage(ctx, f, c.status.Length); err != nil {
		return err
	}
	if err := f.staging.resize(0, s.Length); err != nil { // for the time that there are two
		return err
	}
	defer func() { _ = f.staging.resize(s.Length, 0) }()
	if err := f.staging.resize(c.status.Length, s.Length); err != nil {
		return err
	}
	now := *s
	before := c.status
	c.status = &now
	fetched, err := f.staging.create()
	if err == nil {
		defer f.staging.discard(fetched)
		err = fetch(ctx, f.c, s, fetched, s.Length)
	}
	if err == nil && s.Length > 0 {
		err = noSpace(unix.Fallocate(int(c.local.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, s.Length))
	}
	if err != nil {
		_ = f.staging.resize(s.Length, before.Length)
		c.status = before
		return err
	}
	c.loan.torn = true
	c.mu.note()
	c.loan.torn = false
	_, err = io.Copy(io.NewOffsetWriter(c.local, 0), io.NewSectionReader(fetched, 0, s.Length))
	if err == nil {
		err = c.local.Truncate(s.Length)
	}
	if err == nil {
		c.loan.sent, err = c.changed()
	}
	if err != nil { // a disk that fails: the copy is neither version
		_ = f.staging.resize(s.Length, 0)
		c.local, c.loan.taken, c.loan.spoiled = nil, false, true
	}
	return err
}

// catchUp has what is lent become the version that s tells of, if that is newer and all that was
// written here is sent. It tells whether it did. mu is held.
func (c *content) catchUp(f *fileSystem, s *dfs.FileStatus) (bool, error) {
	if c.loan == nil || c.loan.spoiled {
		return false, nil
	}
	if err := c.noteMapped(f); err != nil || !c.newer(s) {
		return false, err
	}
	return true, c.replace(context.Background(), f, s)
}

// noteMapped makes the copy dirty if somebody has written to it through a map since it was sent. mu
// is held.
//
// The mark is taken before the copy is sent. So whatever is written later, or too late for who
// sends the copy now, is found the next time.
func (c *content) noteMapped(f *fileSystem) error {
	if c.loan == nil || !c.loan.taken || !c.loan.mapped {
		return nil
	}
	now, err := c.changed()
	if err == nil {
		err = noSpace(c.local.Sync())
	}
	if err != nil {
		return err
	}
	if now != c.loan.sent {
		if c.track(); !c.dirty {
			c.resized(f, c.status.Length)
		}
		c.changes.untracked = true
	}
	c.loan.sent = now
	return nil
}

// mark is what tells a copy from what it was before somebody wrote to it.
//
// On disks that is its time: each page that is written back has the next write to it change that.
// File systems in memory write nothing back, and date a page once however often it is written to.
// There it is a sum of all bytes.
type mark struct {
	at  int64 // nanoseconds since 1970
	sum uint64
}

// changed is the copy's mark. What changes it from now on gives another one, also where the file
// system counts its time in ticks.
func (c *content) changed() (mark, error) {
	if c.loan.timeless {
		sum := xxhash.New()
		_, err := io.Copy(sum, io.NewSectionReader(c.local, 0, c.status.Length))
		return mark{sum: sum.Sum64()}, err
	}
	info, err := c.local.Stat()
	if err != nil {
		return mark{}, err
	}
	time.Sleep(min(time.Until(info.ModTime().Add(kernelTick)), kernelTick))
	return mark{at: info.ModTime().UnixNano()}, nil
}

// kernelTick is the longest time between two ticks of the clock that files are dated by.
const kernelTick = 10 * time.Millisecond
