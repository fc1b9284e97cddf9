package namespace

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// kernel runs system calls as other users in a local directory, on a dedicated thread. It is the
// reference for permission checks.
type kernel struct {
	t    *testing.T
	root string
	acts chan func()
}

// The numeric IDs of the test's users and groups. ann and bob are both in staff.
var (
	uids = map[string]int{"root": 0, "ann": 3001, "bob": 3002, "eve": 3003}
	gids = map[string]int{"root": 0, "ann": 3001, "bob": 3002, "eve": 3003, "staff": 4000}
)

func (k *kernel) members(user string) []string {
	if user == "ann" || user == "bob" {
		return []string{user, "staff"}
	}
	return []string{user}
}

func newKernel(t *testing.T) *kernel {
	t.Helper()
	testenv.NeedRoot(t)
	k := &kernel{t: t, root: t.TempDir(), acts: make(chan func())}
	if err := errors.Join(os.Chmod(filepath.Dir(k.root), 0o755), os.Chmod(k.root, 0o777)); err != nil {
		t.Fatal(err)
	}

	ready := make(chan error, 1)
	go func() {
		// The thread is never unlocked, so that no other goroutine inherits its credentials.
		runtime.LockOSThread()
		ready <- unix.Unshare(unix.CLONE_FS)
		syscall.Umask(0) // for this thread only
		for act := range k.acts {
			act()
		}
	}()
	t.Cleanup(func() { close(k.acts) })

	if err := <-ready; err != nil {
		testenv.Missing(t, "cannot give a thread its own umask: %v", err)
	}
	return k
}

// as runs act with the credentials of user.
func (k *kernel) as(user string, act func() error) (err error) {
	done := make(chan struct{})
	k.acts <- func() {
		defer close(done)
		groups := make([]uint32, 0, 2)
		for _, g := range k.members(user) {
			groups = append(groups, uint32(gids[g]))
		}

		// Use a raw system call, because syscall.Setgroups changes all threads.
		_, _, errno := syscall.RawSyscall(syscall.SYS_SETGROUPS, uintptr(len(groups)),
			uintptr(unsafe.Pointer(&groups[0])), 0)
		if errno != 0 {
			err = fmt.Errorf("set groups: %w", errno)
			return
		}

		_ = unix.Setfsgid(gids[user])
		_ = unix.Setfsuid(uids[user])
		err = act()
		_ = unix.Setfsuid(0)
		_ = unix.Setfsgid(0)
	}

	<-done
	return err
}

func (k *kernel) at(p dfs.Path) string { return filepath.Join(k.root, string(p)) }

// permissionComparison runs the same operations on a namespace and on the kernel.
type permissionComparison struct {
	k   *kernel
	l   *leader
	rng *rand.Rand
}

func (c *permissionComparison) request(user string) Request {
	return Request{Identity: dfs.Identity{User: user, Groups: c.k.members(user)}, Superuser: "root"}
}

// path returns a random path other than the root, which has special rules.
func (c *permissionComparison) path() dfs.Path {
	for {
		if p := randomPath(c.rng); !p.IsRoot() {
			return p
		}
	}
}

var modes = []uint32{
	0o777, 0o755, 0o750, 0o700, 0o070, 0o007, 0o711, 0o733, 0o555, 0o1777, 0o1770, 0o1733, 0o644, 0o000, 0o4755,
	0o2755, 0o6777, 0o6766, 0o2640,
}

// operation runs one random operation on both Forebay and the local file system, and returns its
// description and both errors.
func (c *permissionComparison) operation(user string) (what string, forebayErr, kernelErr error) {
	p, to := c.path(), c.path()
	mode := modes[c.rng.IntN(len(modes))]
	r := c.request(user)
	var out Outcome
	switch c.rng.IntN(10) {
	case 0, 1:
		what = "mkdir"
		out, forebayErr = c.l.e.MakeDirectory(background, r, p, &proto.MakeDirectory{Mode: mode}, false)
		kernelErr = c.k.as(user, func() error { return syscall.Mkdir(c.k.at(p), mode) })
	case 2:
		what = "create"
		out, forebayErr = c.l.e.Create(background, r, p,
			&proto.CreateFile{Mode: mode, WriteType: proto.WriteType(dfs.WriteMustCache)})
		kernelErr = c.k.as(user, func() error {
			fd, err := syscall.Open(c.k.at(p), syscall.O_CREAT|syscall.O_EXCL|syscall.O_WRONLY, mode)
			if err == nil {
				err = syscall.Close(fd)
			}
			return err
		})
	case 3, 4:
		what = "rename"
		if p == to { // The kernel allows this no-op for any user.
			return "", nil, nil
		}
		out, forebayErr = c.l.e.Rename(background, r, p, to, &proto.Rename{}, nil)
		kernelErr = c.k.as(user, func() error { return syscall.Rename(c.k.at(p), c.k.at(to)) })
	case 5:
		what = "remove"
		out, forebayErr = c.l.e.Remove(background, r, p, &proto.Remove{}, nil)
		kernelErr = c.k.as(user, func() error {
			err := syscall.Unlink(c.k.at(p))
			if errors.Is(err, syscall.EISDIR) {
				err = syscall.Rmdir(c.k.at(p))
			}
			return err
		})
	case 6:
		what = "chown"
		out, forebayErr, kernelErr = c.chown(user, p)
	case 7:
		what = "write"
		if n, _, _, _ := c.l.tee.Peek(p); n == nil || n.IsDir() {
			// These cases fail for reasons other than permissions.
			return "", nil, nil
		}

		out, forebayErr = c.l.e.Create(background, r, p,
			&proto.CreateFile{WriteType: proto.WriteType(dfs.WriteMustCache), Overwrite: true})

		kernelErr = c.k.as(user, func() error {
			fd, err := syscall.Open(c.k.at(p), syscall.O_WRONLY, 0)
			if err != nil {
				return err
			}
			_, err = syscall.Write(fd, []byte("x"))
			return errors.Join(err, syscall.Close(fd))
		})
	case 8:
		return "read " + string(p), c.read(r, p), c.k.as(user, func() error {
			fd, err := syscall.Open(c.k.at(p), syscall.O_RDONLY, 0)
			if err == nil {
				err = syscall.Close(fd)
			}
			return err
		})
	default:
		what = "chmod"
		out, forebayErr = c.l.e.SetAttribute(background, r, p, &proto.SetAttribute{Mode: &mode}, nil)
		kernelErr = c.k.as(user, func() error { return syscall.Chmod(c.k.at(p), mode) })
	}

	if forebayErr == nil {
		forebayErr = out.Proposal.Wait(background)
	}
	if forebayErr == nil && kernelErr == nil {
		c.compare(what, p, out.Inode)
	}
	return fmt.Sprintf("%s %s (to %s, mode %04o)", what, p, to, mode), forebayErr, kernelErr
}

// read makes the metadata calls with which a client opens a file or lists a directory.
func (c *permissionComparison) read(r Request, p dfs.Path) error {
	return c.l.tee.View(func(s inodestore.Reader) error {
		n, err := c.l.tee.Status(s, &r, p)
		switch {
		case err != nil:
			return err
		case n.IsDir():
			_, _, err = c.l.tee.List(s, &r, p, "", 0)
		case !MayRead(&r, n):
			err = syscall.EACCES
		}
		return err
	})
}

// compare checks that Forebay and the local file system have the same mode after a change, which
// may clear set-ID bits. For a new inode it instead copies Forebay's owner and mode to the local
// file, because Forebay's inheritance rules differ.
func (c *permissionComparison) compare(what string, p dfs.Path, n *inodestore.Inode) {
	at := c.k.at(p)
	switch what {
	case "mkdir", "create":
		if err := errors.Join(os.Lchown(at, uids[n.Owner], gids[n.Group]), syscall.Chmod(at, n.Mode)); err != nil {
			c.k.t.Fatal(err)
		}
	case "chmod", "chown", "write":
		var s syscall.Stat_t
		if err := syscall.Lstat(at, &s); err != nil {
			c.k.t.Fatal(err)
		}
		if got := s.Mode & 0o7777; got != n.Mode {
			c.k.t.Errorf("after %s, %s has mode %04o, but %04o in the kernel", what, p, n.Mode, got)
		}
	}
}

// chown sets the owner of p, its group or both to random values.
func (c *permissionComparison) chown(user string, p dfs.Path) (out Outcome, forebayErr, kernelErr error) {
	owner := []string{"root", "ann", "bob", "eve"}[c.rng.IntN(4)]
	group := []string{"root", "ann", "bob", "eve", "staff"}[c.rng.IntN(5)]
	op := &proto.SetAttribute{}
	uid := -1
	gid := -1
	which := c.rng.IntN(3)
	if which != 0 {
		op.Owner, uid = &owner, uids[owner]
	}
	if which != 1 {
		op.Group, gid = &group, gids[group]
	}

	out, forebayErr = c.l.e.SetAttribute(background, c.request(user), p, op, nil)
	return out, forebayErr, c.k.as(user, func() error { return syscall.Chown(c.k.at(p), uid, gid) })
}

// TestPermissionsMatchKernel checks that Forebay and the local file system allow the same
// operations, including in sticky and unsearchable directories. Error codes are not compared,
// because an operation can fail for several reasons.
func TestPermissionsMatchKernel(t *testing.T) { testenv.Virtual(t, testPermissionsMatchKernel) }

func testPermissionsMatchKernel(t *testing.T) {
	k := newKernel(t)
	users := []string{"root", "ann", "ann", "bob", "bob", "eve"}
	base, allowed := k.root, 0
	for seed := range uint64(10) {
		c := &permissionComparison{k: k, l: newLeader(t), rng: rand.New(rand.NewPCG(seed, 5))}
		k.root = filepath.Join(base, fmt.Sprint(seed))
		if err := errors.Join(os.Mkdir(k.root, 0o777), os.Chmod(k.root, 0o777)); err != nil {
			t.Fatal(err)
		}

		open := uint32(0o777)
		out, err := c.l.e.SetAttribute(background, asRoot, "/", &proto.SetAttribute{Mode: &open}, nil)
		done(t, out, err)

		for step := range 700 {
			user := users[c.rng.IntN(len(users))]
			what, forebayErr, kernelErr := c.operation(user)
			if (forebayErr == nil) != (kernelErr == nil) {
				t.Fatalf("seed %d, step %d: %s by %s\nForebay:    %v\nthe kernel: %v",
					seed, step, what, user, forebayErr, kernelErr)
			}
			if forebayErr == nil {
				allowed++
			}
		}
	}

	if allowed < 500 {
		t.Errorf("%d operations were allowed, too few to compare", allowed)
	}
}
