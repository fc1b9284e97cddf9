package fuse

import (
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestNewFileEndsWithSession checks that a file that was never flushed does not outlast the session
// of its mount, and that a mount which is still alive then creates it again.
func TestNewFileEndsWithSession(t *testing.T) { testenv.Virtual(t, testNewFileEndsWithSession) }

func testNewFileEndsWithSession(t *testing.T) {
	clients, _ := clusterOf(t, 1, 2)
	f, other := unmounted(t, clients[0]), clients[1]

	flushed := f.create(t, "flushed", syscall.O_WRONLY)
	unflushed := f.create(t, "unflushed", syscall.O_WRONLY|syscall.O_TRUNC)
	wantStatus(t, fuse.OK, f.fsync(flushed.Fh), f.write(unflushed.Fh, 0, "one"))

	// An empty file that another interface has made is a result, although it is only in the cache.
	_, err := clients[0].CreateEmpty(t.Context(), "/empty", client.WithWriteType(dfs.WriteMustCache))
	ok(t, err)
	_, err = clients[0].Create(t.Context(), "/empty", client.WithOverwrite())
	ok(t, err)

	ok(t, fuseclient.For(other).CloseSession(t.Context(), fuseclient.For(f.c).Session()))
	checkClusterFile(t, other, "/flushed", "")
	checkClusterFile(t, other, "/empty", "")
	if _, err := other.Stat(t.Context(), "/unflushed"); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("after the end of the session: %v, want NotFound", err)
	}

	wantStatus(t, fuse.OK, f.write(unflushed.Fh, 3, "two"), f.fsync(unflushed.Fh))
	checkClusterFile(t, other, "/unflushed", "onetwo")
}

// TestNewFileOutlastsDaemon checks that a restarted daemon takes over the new files of its
// predecessor before that one's session ends.
func TestNewFileOutlastsDaemon(t *testing.T) { testenv.Virtual(t, testNewFileOutlastsDaemon) }

func testNewFileOutlastsDaemon(t *testing.T) {
	clients, _ := clusterOf(t, 1, 2)
	dead := unmounted(t, clients[0])
	file := dead.create(t, "f", syscall.O_WRONLY|syscall.O_TRUNC)
	session := fuseclient.For(dead.c).Session()

	dead.c = clients[1]
	f := dead.restarted(t, dead.m.state.Snapshot())
	f.Start(t.Context())
	time.Sleep(10 * time.Second)

	ok(t, fuseclient.For(f.c).CloseSession(t.Context(), session))
	f.checkCluster(t, "f", "")
	wantStatus(t, fuse.OK, f.write(file.Fh, 0, "data"), f.fsync(file.Fh))
	f.checkCluster(t, "f", "data")
}
