package fuse

import (
	"errors"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/host"
)

// TestSuccessorKeepsCluster checks that the process that takes over a mount is bound to the cluster
// that its predecessor used, and does not resume with a client of another one.
func TestSuccessorKeepsCluster(t *testing.T) {
	c := cluster(t)
	f := apart(t, c)
	fresh, err := client.New(client.Config{Host: host.NewReal(), Masters: []string{"127.0.0.1:1"}})
	ok(t, err)
	defer fresh.Close()
	newFileSystem(fresh, f.o).keepIn(ledgerIn(f.noted()))
	if got, want := fuseclient.For(fresh).ClusterPin().Cluster().ID,
		fuseclient.For(c).ClusterPin().Cluster().ID; got != want || want == 0 {
		t.Errorf("the successor is bound to cluster %v, want %v", got, want)
	}

	other := ledgerIn(f.noted())
	other.head.cluster.Add(2)
	next := newFileSystem(c, f.o)
	next.keepIn(other)
	if _, err := next.restore(nil); !errors.Is(err, errLedger) {
		t.Errorf("resuming another cluster's mount: %v", err)
	}
}
