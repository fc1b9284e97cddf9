package ops

import (
	"cmp"
	"context"
	"errors"
	"path"
	"syscall"
	"time"

	"github.com/forebay/forebay/sim/kernel"
	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/dfs"
)

// This file has the operation fuse-conflict. It follows the table "Several writers of one file" in
// docs/reference/fuse.md.

// unflushedFor is how long a FUSE mount with enough staging space leaves changes unflushed.
const unflushedFor = 20 * time.Second

// conflict is a file that one process writes while a rival on another FUSE mount changes it.
type conflict struct {
	*process
	rival *process
	name  string
	data  []byte // what the process writes
	began time.Duration
	// existed means that writeAround has opened a file that was there, and not created one.
	existed bool
}

func (p *process) conflict(ctx context.Context) error {
	dir := p.uniqueName("conflict")
	if err := p.Mkdir(dir, 0o755); err != nil {
		return err
	}

	c := &conflict{process: p, rival: new(*p), name: dir + "/f", began: p.now()}
	c.rival.moveTo(p.otherMount())
	c.data = p.randomBytes(4*patchBytes + p.Rand.IntN(2*int(p.Run.Spec.FileSize)))

	do, _ := user.Choose(p.User, []func(context.Context) error{
		c.renamed, c.renamed, c.removed, c.replaced, c.rewritten, c.createdOutside, c.patched, c.createdTwice,
	})
	return do(ctx)
}

// allow records what a file may hold in the end.
func (c *conflict) allow(name string, contents ...[]byte) {
	c.fuse.Outcomes = append(c.fuse.Outcomes, &state.Outcome{Name: name, Allowed: contents})
}

// mayHaveFlushed reports whether the FUSE mount may have flushed a part of the file on its own.
func (c *conflict) mayHaveFlushed() bool {
	return c.Run.Spec.FUSE.StagingSize > 0 || c.now()-c.began >= unflushedFor
}

// writeAround writes the file with O_TRUNC, and calls meanwhile between two writes. own is the
// result of the second write and the close. err is that of the steps before.
func (c *conflict) writeAround(mayExist bool, meanwhile func() error) (own, err error) {
	c.existed = mayExist && c.Rand.IntN(2) == 0
	if c.existed {
		if err := c.writeFile(c.name, c.randomBytes(patchBytes)); err != nil {
			return nil, err
		}
	}

	f, err := c.Open(c.name, syscall.O_WRONLY|syscall.O_CREAT|syscall.O_TRUNC)
	if err != nil {
		return nil, err
	}

	half := len(c.data) / 2
	err = c.writeAll(f, c.data[:half])
	if err == nil {
		err = meanwhile()
	}
	if err == nil {
		c.think()
		_, own = f.Write(int64(half), c.data[half:])
	}
	return cmp.Or(own, f.Close()), err
}

// renamed has the rival rename the file or its directory. The writes must follow.
func (c *conflict) renamed(context.Context) error {
	from := c.name
	to, _ := user.Choose(c.User, []string{c.name + "-renamed", c.uniqueName("moved")})
	final := to
	if c.Rand.IntN(3) == 0 {
		from = path.Dir(c.name)
		to = c.uniqueName("moved")
		final = path.Join(to, path.Base(c.name))
	}

	own, err := c.writeAround(true, func() error { return c.rival.Rename(from, to) })
	if err != nil {
		return err
	}

	if own == nil {
		c.allow(c.name, nil)
		c.allow(final, c.data)
	} else if c.Run.Spec.FUSE.StagingSize > 0 { // An upload of dropped bytes cannot start again.
		return nil
	}
	return own
}

// removed has the rival remove the file, which must not come back.
func (c *conflict) removed(context.Context) error {
	own, err := c.writeAround(true, func() error { return c.rival.Unlink(c.name) })
	if err == nil {
		c.mustFail(own, "removed")
		c.allow(c.name, nil)
	}
	return err
}

// replaced has the rival rename another file over this one, which must then stay as it is.
func (c *conflict) replaced(context.Context) error {
	theirs := c.randomBytes(patchBytes)
	own, err := c.writeAround(true, func() error { return c.rival.renameOver(c.name, theirs) })
	if err == nil {
		c.mustFail(own, "replaced")
		c.allow(c.name, theirs)
	}
	return err
}

// rewritten has the rival rewrite the file with O_TRUNC. The two contents must not mix. A new
// file replaces the rival's, and the rewrite of an old one fails.
func (c *conflict) rewritten(context.Context) error {
	theirs := c.randomBytes(patchBytes + c.Rand.IntN(2*len(c.data)))
	own, err := c.writeAround(true, func() error { return c.rival.writeFile(c.name, theirs) })
	if err != nil || c.mayHaveFlushed() {
		return ignoreReplaced(err)
	}

	if !c.existed {
		return c.mustReplace(own, theirs)
	}

	c.mustFail(own, "rewritten")
	c.allow(c.name, theirs)
	return nil
}

// createdOutside has another program store an object where the new file belongs. The file was
// created without O_EXCL, so it replaces that object.
func (c *conflict) createdOutside(context.Context) error {
	if c.fuse.WriteType != dfs.WriteCacheThrough {
		return nil
	}

	theirs := c.newContent()
	own, err := c.writeAround(false, func() error { return c.putOutside(c.name, theirs) })
	if err != nil || c.mayHaveFlushed() {
		return err
	}
	return c.mustReplace(own, theirs.Bytes())
}

// mustReplace expects the process's content in place of theirs, unless own is an error, which it
// returns.
func (c *conflict) mustReplace(own error, theirs []byte) error {
	if own == nil {
		c.allow(c.name, c.data)
	} else {
		c.allow(c.name, c.data, theirs)
	}
	return own
}

func (c *conflict) mustFail(own error, how string) {
	if own == nil {
		c.Run.Violations.Report("conflict", "%s closed %s without an error, although it was %s", c.process, c.name, how)
	}
}

// patched has both write many small ranges of a file, and the rival also change its mode. All of
// that must be merged.
func (c *conflict) patched(ctx context.Context) error {
	base := oracle.Content{Name: dfs.Path(c.name), Size: int64(len(c.data))}
	if err := c.writeFile(c.name, base.Bytes()); err != nil {
		return err
	}

	want := base.Bytes()
	patch := func(f *kernel.File, parity int) (err error) {
		for left := 1 + c.Rand.IntN(50); left > 0 && err == nil; left-- {
			offset := (2*c.Rand.IntN(len(c.data)/patchBytes/2) + parity) * patchBytes
			data := c.data[offset:][:patchBytes]
			copy(want[offset:], data)
			_, err = f.Write(int64(offset), data)
		}
		return err
	}

	const mode = 0o600
	err := c.withFile(c.name, syscall.O_WRONLY, func(f *kernel.File) error {
		if err := patch(f, 0); err != nil {
			return err
		}

		err := c.rival.withFile(c.name, syscall.O_WRONLY, func(f *kernel.File) error { return patch(f, 1) })
		return cmp.Or(err, c.rival.Chmod(c.name, mode))
	})
	if err != nil {
		return err
	}

	s, err := c.Client.Stat(ctx, string(state.FUSEPath(c.name)))
	if err == nil && s.Mode&0o777 != mode {
		c.Run.Violations.Report("conflict", "a flush by %s has undone a chmod of %s", c.process, c.name)
	}
	c.allow(c.name, want)
	return err
}

// createdTwice has both create the file at the same time, and write different parts of it.
func (c *conflict) createdTwice(context.Context) error {
	half := len(c.data) / 2
	write := func(p *process, start, end int) error {
		return p.withFile(c.name, syscall.O_WRONLY|syscall.O_CREAT, func(f *kernel.File) error {
			_, err := f.Write(int64(start), c.data[start:end])
			return err
		})
	}

	var theirs error
	ended := c.Node.NewEvent()
	c.Node.Go("rival", func() {
		defer ended.Set()
		theirs = write(c.rival, half, len(c.data))
	})

	own := write(c.process, 0, half)
	_ = ended.Wait(context.Background()) // That context never ends.
	if own == nil && theirs == nil {
		c.allow(c.name, c.data)
	}
	if c.Run.Spec.FUSE.StagingSize > 0 { // An upload of dropped bytes cannot start again.
		return nil
	}
	return errors.Join(own, theirs)
}
