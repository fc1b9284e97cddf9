//go:build e2e && linux

package main

import (
	"net/http"
	"testing"

	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// twoMounts returns a machine on which a and b are standalone mounts of one bucket.
func twoMounts(t *testing.T, objects ...string) (*machine, *bucket) {
	b := newBucket(t, objects...)
	m := newMachine(t, ordinaryUser).with(b.variables()...)
	m.ok("mkdir a b; for at in a b; do forebay mount s3://data $at --background --cache-dir $PWD/cache.$at; done")
	t.Cleanup(func() {
		m.ok("fusermount3 -u a; fusermount3 -u b")
		m.awaitNothingLeft()
	})
	return m, b
}

// TestMountsAreCloseToOpen checks that each change on one mount is there on the other at once,
// although that has just cached the opposite.
func TestMountsAreCloseToOpen(t *testing.T) {
	t.Parallel()
	m, _ := twoMounts(t, "run/1/shard", "one", "run/2/shard", "two")

	m.ok("cat b/run/1/shard; echo new > a/run/1/shard; cat b/run/1/shard", "onenew")
	m.ok("! test -e b/run/1/done && touch a/run/1/done && test -e b/run/1/done")
	m.ok("ls b/run/2; echo x > a/run/2/more; ls b/run/2", "more")

	m.ok("ln -s 1 a/run/latest; cat b/run/latest/shard", "new")
	m.ok("rm a/run/latest; ln -s 2 a/run/latest; cat b/run/latest/shard", "two")

	m.ok("ls b/run/1; rm -r a/run/1")
	m.fails("cat b/run/1/shard", "No such file")
	m.fails("ls b/run/1", "No such file")
}

// TestClosedEmptyFileIsStored checks that the last close uploads an empty file, and that a shell's
// earlier one does not.
func TestClosedEmptyFileIsStored(t *testing.T) {
	t.Parallel()
	m, b := twoMounts(t)

	m.ok("touch a/touched; : > a/redirected; test -e b/touched && test -e b/redirected")
	b.has("touched", "")
	b.has("redirected", "")

	m.ok("exec 5> a/slow && ! test -e b/slow && echo data >&5 && exec 5>&- && cat b/slow", "data")
}

// TestCreatesOnTwoMounts checks who wins when both mounts create one name.
func TestCreatesOnTwoMounts(t *testing.T) {
	t.Parallel()
	m, b := twoMounts(t)

	// The lock is taken while it is still open and empty, and can be taken again after its removal.
	m.fails("set -C; exec 5> a/lock && echo taken && : > b/lock", "taken", "lock")
	m.ok("rm a/lock; echo b | dd conv=excl of=b/lock")
	b.has("lock", "b\n")

	m.ok("touch a/flag; test -e b/flag && rm a/flag && while test -e b/flag; do sleep 0.1; done")

	// The first mount has not uploaded its file when the second one creates it.
	m.ok("exec 5> a/plain; echo 'a longer text' > b/plain; printf a >&5; exec 5>&-")
	b.has("plain", "a")
	m.ok("exec 5>> a/log; echo b >> b/log; echo a >&5; exec 5>&-")
	b.has("log", "b\na\n")
}

// TestRefusedKeyIsAnError checks that cached data does not hide a key that has expired.
func TestRefusedKeyIsAnError(t *testing.T) {
	t.Parallel()
	server := s3fake.Start(t)
	server.Put("f", "old")
	m := withKey(newMachine(t, ordinaryUser), server, "key")
	m.ok("mkdir mnt; forebay mount s3://bucket mnt --background; ls mnt; cat mnt/f", "old")

	server.Fail(func(*http.Request) *s3fake.Failure {
		return &s3fake.Failure{Status: http.StatusForbidden, Code: "InvalidAccessKeyId"}
	})
	m.fails("cat mnt/f", "Permission denied")
	m.fails("ls mnt", "Permission denied")
	m.ok("forebay status mnt || true", "the store refuses requests")
	m.ok("fusermount3 -u mnt")
	m.awaitNothingLeft()
}
