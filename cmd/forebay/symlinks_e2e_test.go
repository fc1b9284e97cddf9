//go:build e2e && linux

package main

import (
	"os/exec"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// TestMountStoreSymlinks creates links in a bucket with ordinary tools, and reads them on a machine
// that has another cache.
func TestMountStoreSymlinks(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "step9/model", "nine", "step10/model", "ten", "empty", "")
	writer := newMachine(t, ordinaryUser).with(b.variables()...)
	reader := newMachine(t, ordinaryUser).with(b.variables()...)

	// find takes the types from the listing.
	const describe = `find . -type l -printf '%p -> %l %s\n' | sort | sha256sum`
	want := writer.ok(`mkdir -p tree/sub; cd tree; echo data > sub/file; ln -s sub dir; ln -s sub/file file
		ln -s /no/where dangling; ln -s ' données 100%+?' sub/odd; ln -s "$(printf 'a\377b')" sub/bytes; ` + describe)

	writer.ok("mkdir mnt; forebay mount s3://data mnt --background")
	writer.ok("cp -a tree mnt/copied && mkdir mnt/x && tar -C tree -c . | tar -C mnt/x -x && mv mnt/x mnt/moved")
	writer.ok("ln -s step9 mnt/next && mv mnt/next mnt/latest && cat mnt/latest/model", "nine")
	writer.fails("ln -s $(printf %03000d 0) mnt/long", "File name too long")

	reader.ok("mkdir mnt; forebay mount s3://data mnt --background --sync 0s")
	reader.ok("readlink mnt/latest; cat mnt/latest/model", "step9\nnine")
	for _, dir := range []string{"copied", "moved"} {
		reader.ok("cd mnt/"+dir+"; "+describe+"; cat dir/file file", want+"data\ndata\n")
	}

	writer.ok("ln -sfn step10 mnt/latest && rm -r mnt/copied mnt/moved/dir")
	b.put("taken", "theirs")
	writer.fails("ln -s step9 mnt/taken", "File exists")
	b.has("taken", "theirs")

	// The writer has just listed the directory, and so does not look for the reader's new link.
	writer.ok("mkdir mnt/run; ls mnt/run")
	reader.ok("ln -s first mnt/run/best")
	writer.ok("ln -sfn second mnt/run/best; readlink mnt/run/best; rm -r mnt/run", "second")

	reader.ok("fusermount3 -u mnt; forebay mount s3://data mnt --background")
	reader.ok("cat mnt/latest/model; ls mnt/moved mnt/moved/sub | xargs; ls -F mnt | xargs", "ten",
		"mnt/moved: dangling file sub mnt/moved/sub: bytes file odd", "empty latest@ moved/ step10/ step9/ taken")

	for _, m := range []*machine{writer, reader} {
		m.ok("fusermount3 -u mnt")
		m.awaitNothingLeft()
	}
}

// TestVirtualEnvironmentInBucket runs a Python environment that another machine has created.
func TestVirtualEnvironmentInBucket(t *testing.T) {
	t.Parallel()
	const python = "/usr/bin/python3"
	if err := exec.Command(python, "-c", "import venv").Run(); err != nil {
		testenv.Missing(t, "it needs "+python)
	}

	b := newBucket(t)
	for _, command := range []string{python + " -m venv --without-pip mnt/venv", "test -L mnt/venv/bin/python"} {
		m := newMachine(t, ordinaryUser).with(b.variables()...)
		m.ok("mkdir mnt; forebay mount s3://data mnt --background && " + command)
		m.ok("mnt/venv/bin/python -c 'import sys; print(sys.prefix)'; fusermount3 -u mnt", "mnt/venv")
		m.awaitNothingLeft()
	}
}
