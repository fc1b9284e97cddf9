package worker_test

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestWritesStopped checks that a decommissioning worker reports WritesStopped only after it has
// reported all its blocks, and that it learns about decommissioning again after a restart.
func TestWritesStopped(t *testing.T) { testenv.Virtual(t, testWritesStopped) }

func testWritesStopped(t *testing.T) {
	f := setup(t, 1)
	m := f.masters[0]
	closed := func() bool { m.mu.Lock(); defer m.mu.Unlock(); return m.writesStopped }
	f.wait("the registration", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return m.beats > 0 })

	for inode := uint64(1); inode <= 30; inode++ {
		f.write(ref(inode, 1000), 0, 1000)
	}

	m.with(func() { m.decommissioning = true })
	f.wait("WritesStopped to be reported", closed)
	if n := m.blocks(); n != 30 {
		t.Errorf("the master knows %d blocks of 30", n)
	}
	if _, err := f.client.Upload(&proto.WriteHeader{File: ref(31, 1000)}, 0, content(31, 1000), 1000, true,
		nil); !dfs.IsKind(err, dfs.ResourceExhausted) {
		t.Errorf("write to a decommissioning worker: %v, want ResourceExhausted", err)
	}

	f.stop()
	m.forgetWorker()
	f.start(nil)
	f.wait("WritesStopped after the restart", closed)
	m.with(func() { m.decommissioning = false })
	f.wait("the worker to be back in service", func() bool { return !closed() })
	f.write(ref(32, 1000), 0, 1000)
}
