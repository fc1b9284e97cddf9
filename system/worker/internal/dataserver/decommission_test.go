package dataserver_test

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/workertest"
)

// TestDecommissioning checks that a decommissioning worker rejects new writes, completes the one in
// progress, and only then reports WritesStopped.
func TestDecommissioning(t *testing.T) { testenv.Virtual(t, testDecommissioning) }

func testDecommissioning(t *testing.T) {
	c := start(t, 100*mib)
	if c.server.WritesStopped() {
		t.Error("WritesStopped before decommissioning")
	}

	content := random(2 * mib)
	under := make(chan error)
	begun := make(chan struct{})
	var response *proto.WriteResponse
	go func() {
		var err error
		response, err = c.upload(&proto.WriteHeader{File: file(1, 2*mib), ToUfs: true}, content, mib, true, func(
			m *proto.WriteRequest,
		) {
			if m.Offset == mib {
				begun <- struct{}{}
				<-begun
			}
		})
		under <- err
	}()

	<-begun
	workertest.WaitFor(t, "the write's header to arrive", func() bool { return c.mounted.Load() > 0 })
	c.server.SetDecommissioning(true)
	if c.server.WritesStopped() {
		t.Error("WritesStopped during a write")
	}

	begun <- struct{}{}
	if err := <-under; err != nil {
		t.Errorf("the write in progress: %v", rpc.FromStatus(err))
	}

	if c.server.WritesStopped() {
		t.Error("WritesStopped before the commit")
	}

	c.client.Commit(file(1, 2*mib), response.GetPrepared())
	workertest.WaitFor(t, "the write to release its slot", c.server.WritesStopped)
	if _, err := c.upload(&proto.WriteHeader{File: file(2, mib), ToUfs: true}, random(mib), mib, true,
		nil); !dfs.IsKind(err, dfs.ResourceExhausted) {
		t.Errorf("a write to a decommissioning worker: %v", err)
	}

	ref := file(1, 2*mib)
	if got, _, err := c.client.Download(&proto.ReadRequest{File: ref, Length: ref.Length}, true); err != nil ||
		string(got) != string(content) {
		t.Errorf("read %d bytes, %v", len(got), err)
	}

	c.server.SetDecommissioning(false)
	if _, err := c.upload(&proto.WriteHeader{File: file(3, mib)}, random(mib), mib, true, nil); err != nil ||
		c.server.WritesStopped() {
		t.Errorf("a write after decommissioning was canceled: %v", err)
	}
}
