package inodestore_test

import (
	"testing"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/inodestore/inodestoretest"
	"github.com/forebay/forebay/system/testenv"
)

func pebbleDriver(opts inodestore.Options) inodestoretest.Driver {
	return inodestoretest.Driver{Exclusive: true, Open: func(h host.Host, dir string) (inodestore.Store, error) {
		return inodestore.OpenPebble(h, dir, opts)
	}}
}

var heapDriver = inodestoretest.Driver{Open: inodestore.OpenHeap}

// pebbleVariants are configurations that exercise different read and flush paths.
var pebbleVariants = map[string]inodestore.Options{
	"pebble":         {},
	"tiny cache":     {InodeCacheBytes: 256 * 2000},
	"no cache":       {InodeCacheBytes: -1},
	"tiny memtables": {MemTableBytes: 64 << 10},
}

func TestConformance(t *testing.T) {
	t.Run("heap", func(t *testing.T) { inodestoretest.Run(t, heapDriver) })
	for name, opts := range pebbleVariants {
		t.Run(name, func(t *testing.T) { inodestoretest.Run(t, pebbleDriver(opts)) })
	}
}

// TestHeapInMemory checks that a heap store without a directory never advances FlushedIndex.
func TestHeapInMemory(t *testing.T) { testenv.Virtual(t, testHeapInMemory) }

func testHeapInMemory(t *testing.T) {
	s, err := inodestore.OpenHeap(host.NewReal(), "")
	if err != nil {
		t.Fatal(err)
	}

	if err := s.Apply(4, func(b inodestore.Batch) { b.PutInode(inodestoretest.File(1, 2, "a")) }); err != nil {
		t.Fatal(err)
	}
	if err := s.Flush(); err != nil {
		t.Fatal(err)
	}
	if s.AppliedIndex() != 4 || s.FlushedIndex() != 0 {
		t.Fatalf("applied %d, flushed %d; want 4, 0", s.AppliedIndex(), s.FlushedIndex())
	}
}
