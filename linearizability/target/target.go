// Package target accesses the files of one directory through a cluster's Go client, an S3 endpoint
// or a local path, behind one interface. Package load calls it.
//
// A driver never retries a mutation by itself, because a repeated write could take effect twice. It
// returns the error kinds NotFound, AlreadyExists and Stale only if the operation had no effect.
package target

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
)

// Files is a directory. Names are relative to it. All methods are safe for concurrent use.
type Files interface {
	// Mkdir creates a directory, if the interface has directories.
	Mkdir(ctx context.Context, name string) error
	// RemoveAll removes a directory with everything in it, and succeeds if there is none.
	RemoveAll(ctx context.Context, name string) error
	// Read returns a file's content, and its version if the driver is a Swapper.
	Read(ctx context.Context, name string) ([]byte, Version, error)
	// Put creates a file atomically, or replaces it unless exclusive is set.
	Put(ctx context.Context, name string, data []byte, exclusive bool) error
	// Append adds data to an existing file.
	Append(ctx context.Context, name string, data []byte) error
	Remove(ctx context.Context, name string) error
	Close() error
}

// Version identifies a content of a file. Only the driver that returned it can interpret it.
type Version any

// Swapper is a Files with compare-and-swap.
type Swapper interface {
	// Swap replaces the given version of a file, and returns Stale if that is not the current one.
	Swap(ctx context.Context, name string, old Version, data []byte) error
}

// Renamer is a Files that can rename.
type Renamer interface {
	// Rename replaces a file at to, unless exclusive is set.
	Rename(ctx context.Context, from, to string, exclusive bool) error
}

// Target is an interface to the directory under test, with the part that it takes in a run.
type Target struct {
	Files
	Name string // identifies the target in histories and reports
	// WriteOnly keeps the target from reading, and so from compare-and-swap.
	WriteOnly bool
	// ReadOnlyIn lists the workloads in which the target only reads.
	ReadOnlyIn []string
}

// Open returns the target that spec describes, which has one of these forms:
//
//	forebay://HOST:PORT,.../DIRECTORY?write-type=TYPE&metadata-cache
//	s3://BUCKET/PREFIX?endpoint=URL&profile=NAME&multipart
//	PATH
//
// The options are optional. Each form also accepts name=NAME, write-only and
// read-only=WORKLOAD,.... The default name is the kind of target followed by number. The caller
// must close the target.
func Open(ctx context.Context, spec string, number int) (*Target, error) {
	t, err := open(ctx, spec, number)
	if err != nil {
		return nil, fmt.Errorf("target %q: %w", spec, err)
	}
	return t, nil
}

func open(ctx context.Context, spec string, number int) (*Target, error) {
	location, query, _ := strings.Cut(spec, "?")
	values, err := url.ParseQuery(query)
	if err != nil {
		return nil, err
	}

	scheme, rest, isURL := strings.Cut(location, "://")
	if !isURL {
		scheme = "path"
	}

	o := &options{values: values}
	t := &Target{Name: o.text("name"), WriteOnly: o.flag("write-only")}
	if t.Name == "" {
		t.Name = fmt.Sprintf("%s-%d", scheme, number)
	}
	if workloads := o.text("read-only"); workloads != "" {
		t.ReadOnlyIn = strings.Split(workloads, ",")
	}

	authority, dir, _ := strings.Cut(rest, "/")
	switch {
	case !isURL:
		t.Files, err = openPath(location)
	case scheme == "forebay" && authority != "":
		t.Files, err = openCluster(ctx, strings.Split(authority, ","), "/"+dir, o)
	case scheme == "s3" && authority != "":
		t.Files, err = openBucket(ctx, authority, dir, o)
	default:
		err = errSyntax
	}

	if err != nil {
		return nil, err
	}

	if err := o.check(); err != nil {
		_ = t.Close() // It has not been used.
		return nil, err
	}
	return t, nil
}

var errSyntax = errors.New("want forebay://MASTERS/DIRECTORY, s3://BUCKET/PREFIX or a local path")

// options holds the options of a target that have not been consumed yet.
type options struct {
	values url.Values
	err    error
}

// text consumes an option and returns its value, or "" if it is absent.
func (o *options) text(name string) string {
	if o.values.Has(name) && o.values.Get(name) == "" {
		o.err = fmt.Errorf("the option %q needs a value", name)
	}
	defer o.values.Del(name)
	return o.values.Get(name)
}

// flag consumes an option without a value, and reports whether it is present.
func (o *options) flag(name string) bool {
	if o.values.Get(name) != "" {
		o.err = fmt.Errorf("the option %q takes no value", name)
	}
	defer o.values.Del(name)
	return o.values.Has(name)
}

// check returns an error if an option was malformed or has not been consumed.
func (o *options) check() error {
	if len(o.values) > 0 {
		return fmt.Errorf("this kind of target has no option %q", slices.Sorted(maps.Keys(o.values))[0])
	}
	return o.err
}
