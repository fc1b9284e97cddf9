package ufstest

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// testChangeDuringRead checks that a reader never returns bytes of two versions, or a short object,
// if the object is replaced while it is read.
func testChangeDuringRead(t TB, f *fixture) {
	size := max(f.o.BigObjectBytes, 3<<20)
	old := bytes.Repeat([]byte{'o'}, int(size))
	Put(f.ctx, t, f.s, "o", old)
	r, err := ufs.Retry(host.NewReal(), f.s, ufs.RetryOptions{}).Open(f.ctx, "o", 0, size)
	f.ok("open", err)
	defer func() { _ = r.Close() }()

	_, err = io.ReadFull(r, make([]byte, 1000))
	f.ok("read", err)
	Put(f.ctx, t, f.s, "o", bytes.Repeat([]byte{'n'}, int(size)))

	rest, err := io.ReadAll(r)
	if !bytes.HasPrefix(old, rest) || (err == nil && int64(len(rest)) != size-1000) {
		t.Errorf("read %d bytes, of which %d are new: %v", len(rest), bytes.Count(rest, []byte{'n'}), err)
	} else if err != nil {
		f.want(dfs.Stale, "read", err)
	}
}

// testForeignKeys checks that each object that another program has written is either listed as a
// file or reported as unmappable, and that none is removed with its directory.
func testForeignKeys(t TB, f *fixture) {
	if f.o.PutKey == nil {
		f.notApplicable = "it needs to write keys that are not paths"
		return
	}

	files := []string{"a/below", "a-", "d/x"}
	odd := []string{"a", "d//e", "m/", strings.Repeat("n", 300), ufs.TempPrefix + "1"}
	for _, key := range slices.Concat(files, odd) {
		f.ok("put the key "+key, f.o.PutKey(f.ctx, f.s, key, "x"))
	}

	var listed, reported []string
	var walk func(dir string)
	walk = func(dir string) {
		for e, err := range f.s.List(f.ctx, dir, "") {
			f.ok("list", err)
			if path := ufs.Join(dir, e.Name); e.Unmappable != "" {
				reported = append(reported, path)
			} else if e.Dir {
				walk(path)
			} else {
				listed = append(listed, path)
			}
		}
	}

	walk("")
	slices.Sort(odd)
	slices.Sort(reported)
	if !slices.Equal(listed, files) || !slices.Equal(reported, odd) {
		t.Errorf("the files are %q, and the unmappable keys %q", listed, reported)
	}

	f.ok("remove", f.s.Remove(f.ctx, "d/x"))
	f.want(dfs.NotEmpty, "remove a directory that has an unmappable key", f.s.Remove(f.ctx, "d"))
	f.want(dfs.NotEmpty, "remove a directory whose marker has content", f.s.Remove(f.ctx, "m"))
}

// testLostReplies drops each reply of several operations in turn. Under ufs.Retry, an operation
// must take effect exactly once and report that. Only a large write may fail, and must then leave
// either nothing or the whole object.
func testLostReplies(t TB, f *fixture) {
	if f.o.LoseReply == nil {
		f.notApplicable = "it needs a proxy that drops replies"
		return
	}

	big := strings.Repeat("x", int(max(f.o.BigObjectBytes, 1<<20)))
	direct := *f
	write := func(path, content string) error {
		return f.write(path, ifAbsent, []byte(content), nil)
	}
	overwrite := func(path, content string) error {
		e, err := f.s.Stat(f.ctx, path)
		if err != nil {
			return err
		}
		return f.write(path, ifFingerprint(e), []byte(content), nil)
	}

	rename := func(from, to string) error { return f.s.Rename(f.ctx, from, to, ufs.RenameOptions{NoReplace: true}) }
	for i, test := range []struct {
		name string
		do   func(dir string) error
		want []string
	}{
		{"write", func(dir string) error { return write(dir+"/n", "new") }, []string{"d/", "d/f=1", "n=3", "o=2"}},
		{"large write", func(dir string) error { return write(dir+"/n", big) },
			[]string{"d/", "d/f=1", fmt.Sprint("n=", len(big)), "o=2"}},
		{"overwrite", func(dir string) error { return overwrite(dir+"/o", "new") }, []string{"d/", "d/f=1", "o=3"}},
		{"remove", func(dir string) error { return f.s.Remove(f.ctx, dir+"/o") }, []string{"d/", "d/f=1"}},
		{"rename", func(dir string) error { return rename(dir+"/o", dir+"/p") }, []string{"d/", "d/f=1", "p=2"}},
		{"rename a directory", func(dir string) error { return rename(dir+"/d", dir+"/e") },
			[]string{"e/", "e/f=1", "o=2"}},
	} {
		for n, lost := 1, true; lost; n++ {
			dir := fmt.Sprintf("%d-%d", i, n)
			direct.put(dir+"/d/f", "1")
			direct.put(dir+"/o", "22")
			f.s = ufs.Retry(host.NewReal(), direct.s, ufs.RetryOptions{Base: time.Millisecond})
			stop := f.o.LoseReply(n)
			err := test.do(dir)
			lost = stop()

			got := direct.sizes(dir, "")
			end := time.Now().Add(f.o.ListingLag)
			for err == nil && !slices.Equal(got, test.want) && time.Now().Before(end) {
				got = direct.sizes(dir, "")
			}

			if err != nil && test.name == "large write" && (len(got) == 3 || slices.Equal(got, test.want)) {
				f.want(dfs.UnderStore, fmt.Sprintf("%s without reply %d", test.name, n), err)
			} else if err != nil || !slices.Equal(got, test.want) {
				t.Errorf("%s without reply %d leaves %q, want %q: %v", test.name, n, got, test.want, err)
			}
		}
	}
}

// sizes describes the tree at root/dir as "directory/" and "file=size". dir is empty or ends with a
// slash.
func (f *fixture) sizes(root, dir string) (all []string) {
	for e, err := range f.s.List(f.ctx, strings.TrimSuffix(root+"/"+dir, "/"), "") {
		f.ok("list", err)
		if e.Dir {
			all = append(append(all, dir+e.Key()), f.sizes(root, dir+e.Key())...)
		} else {
			all = append(all, fmt.Sprintf("%s%s=%d", dir, e.Name, e.Size))
		}
	}
	return all
}
