package mountcheck

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/forebay/forebay/linearizability/target"
	"github.com/forebay/forebay/system/dfs"
)

// Bucket is the Mount of a program that uses a bucket directly, and caches nothing. It gets an
// object at Open, and puts it at Close. Exclusive creates and appends are conditional writes, and a
// rename is a copy and a delete.
type Bucket struct{ Objects *target.Bucket }

// asSystemError translates the kinds of errors that the tests distinguish.
func asSystemError(err error) error {
	switch {
	case dfs.IsKind(err, dfs.NotFound):
		return fs.ErrNotExist
	case dfs.IsKind(err, dfs.AlreadyExists):
		return fs.ErrExist
	case dfs.IsKind(err, dfs.Stale):
		return errors.New("the condition of a write did not hold")
	}
	return err
}

func notInBucket(operation string) error {
	return fmt.Errorf("%s in a bucket: %w", operation, errors.ErrUnsupported)
}

func (b Bucket) get(name string) ([]byte, error) {
	data, _, err := b.Objects.Read(context.Background(), name)
	return data, asSystemError(err)
}

// Open implements Mount.
func (b Bucket) Open(name string, flag int) (File, error) {
	o := &object{bucket: b.Objects, name: name, flag: flag}
	switch flag {
	case flagsCreate, flagsExclusive, flagsAppend:
		return o, nil
	case os.O_RDONLY:
		var err error
		o.data, err = b.get(name)
		return o, err
	}
	return nil, notInBucket("open for update")
}

// Size implements Mount.
func (b Bucket) Size(name string) (int64, error) {
	data, err := b.get(name)
	return int64(len(data)), err
}

// List implements Mount. It returns only files.
func (b Bucket) List(dir string) ([]string, error) { return b.Objects.List(context.Background(), dir) }

// Mkdir implements Mount. A bucket needs no directories.
func (b Bucket) Mkdir(string) error { return nil }

// Rename implements Mount.
func (b Bucket) Rename(from, to string) error {
	data, err := b.get(from)
	if err != nil {
		return err
	}
	if err := b.Objects.Put(context.Background(), to, data, false); err != nil {
		return err
	}
	return b.Remove(from)
}

// Remove implements Mount.
func (b Bucket) Remove(name string) error { return b.Objects.Remove(context.Background(), name) }

// RemoveAll implements Mount.
func (b Bucket) RemoveAll(dir string) error { return b.Objects.RemoveAll(context.Background(), dir) }

// object is an open file of a Bucket.
type object struct {
	bucket *target.Bucket
	name   string
	flag   int
	data   []byte
}

func (o *object) Read(offset int64, limit int) ([]byte, error) {
	rest := o.data[min(int(offset), len(o.data)):]
	return rest[:min(limit, len(rest))], nil
}

func (o *object) Write(data []byte) error {
	o.data = append(o.data, data...)
	return nil
}

func (o *object) Sync() error  { return notInBucket("fsync") }
func (o *object) Flock() error { return notInBucket("flock") }
func (o *object) Fcntl() error { return notInBucket("fcntl") }

func (o *object) Close() error {
	switch o.flag {
	case os.O_RDONLY:
		return nil
	case flagsAppend:
		return asSystemError(o.bucket.Append(context.Background(), o.name, o.data))
	}
	return asSystemError(o.bucket.Put(context.Background(), o.name, o.data, o.flag == flagsExclusive))
}
