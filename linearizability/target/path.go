package target

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
)

// Path is a directory of a mounted file system, such as a FUSE mount or a directory store. It is
// used as a careful program would: a file is written under another name and then renamed.
//
// A system call cannot be canceled. If the context ends first, the method returns and leaves the
// call running.
type Path struct{ Dir string }

func openPath(dir string) (Files, error) {
	info, err := os.Stat(dir)
	if err != nil {
		return nil, err
	}
	if !info.IsDir() {
		return nil, fmt.Errorf("%s is not a directory", dir)
	}
	return &Path{Dir: dir}, nil
}

func (p *Path) at(name string) string { return filepath.Join(p.Dir, name) }

// Mkdir implements Files.
func (p *Path) Mkdir(ctx context.Context, name string) error {
	return await(ctx, func() error { return os.Mkdir(p.at(name), 0o777) })
}

// RemoveAll implements Files.
func (p *Path) RemoveAll(ctx context.Context, name string) error {
	return await(ctx, func() error { return os.RemoveAll(p.at(name)) })
}

// Read implements Files.
func (p *Path) Read(ctx context.Context, name string) ([]byte, Version, error) {
	var data []byte
	err := await(ctx, func() (err error) {
		data, err = os.ReadFile(p.at(name))
		return definite(err)
	})
	if err != nil {
		return nil, nil, err
	}
	return data, nil, nil
}

// Put implements Files.
func (p *Path) Put(ctx context.Context, name string, data []byte, exclusive bool) error {
	return await(ctx, func() error {
		temporary := p.at(name + "." + rand.Text())
		err := os.WriteFile(temporary, data, 0o666)
		if err != nil {
			err = dfs.Errorf(dfs.Stale, "put", name, "%v", err) // The file itself is untouched.
		} else {
			err = rename(temporary, p.at(name), exclusive)
		}

		if err != nil {
			_ = os.Remove(temporary) // If it remains, it is removed with the scratch directory.
		}
		return err
	})
}

// Rewrite replaces the content of a file in place, with O_TRUNC.
func (p *Path) Rewrite(ctx context.Context, name string, data []byte) error {
	return await(ctx, func() error { return os.WriteFile(p.at(name), data, 0o666) })
}

// Append implements Files. Once the file is open, any error leaves the outcome unknown, because
// another process's close can flush the data.
func (p *Path) Append(ctx context.Context, name string, data []byte) error {
	return await(ctx, func() error {
		f, err := os.OpenFile(p.at(name), os.O_WRONLY|os.O_APPEND, 0)
		if err != nil {
			return definite(err)
		}

		_, err = f.Write(data)
		if err := errors.Join(err, f.Close()); err != nil {
			return dfs.Errorf(dfs.Unknown, "append", name, "%v", err)
		}
		return nil
	})
}

// Rename implements Renamer.
func (p *Path) Rename(ctx context.Context, from, to string, exclusive bool) error {
	return await(ctx, func() error { return rename(p.at(from), p.at(to), exclusive) })
}

func rename(from, to string, exclusive bool) error {
	flags := uint(0)
	if exclusive {
		flags = unix.RENAME_NOREPLACE
	}
	return definite(os.NewSyscallError("rename", unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, flags)))
}

// Remove implements Files.
func (p *Path) Remove(ctx context.Context, name string) error {
	return await(ctx, func() error { return definite(os.NewSyscallError("unlink", unix.Unlink(p.at(name)))) })
}

// Close implements Files.
func (p *Path) Close() error { return nil }

// definite gives an error its kind, if it shows that a system call had no effect.
func definite(err error) error {
	kind := dfs.Unknown
	switch {
	case err == nil:
		return nil
	case errors.Is(err, fs.ErrNotExist):
		kind = dfs.NotFound
	case errors.Is(err, fs.ErrExist):
		kind = dfs.AlreadyExists
	case errors.Is(err, unix.ESTALE), errors.Is(err, unix.EBUSY), errors.Is(err, unix.EINVAL):
		kind = dfs.Stale // NFS answers RENAME_NOREPLACE with EINVAL.
	}
	return dfs.Errorf(kind, "", "", "%v", err)
}

// await returns the result of call, or the error of ctx if that ends first.
func await(ctx context.Context, call func() error) error {
	done := make(chan error, 1)
	go func() { done <- call() }()

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
