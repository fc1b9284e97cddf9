package s3_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
	"github.com/forebay/forebay/system/ufs/objectstore"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// laterHost is the real host with a clock that a test can advance.
type laterHost struct {
	host.Host
	ahead atomic.Int64
}

func (h *laterHost) Now() time.Time { return h.Host.Now().Add(time.Duration(h.ahead.Load())) }

// Go runs all but transfers at once, so that a sweep has ended when the call that started it returns.
func (h *laterHost) Go(name string, fn func()) {
	if name == "transfer" {
		h.Host.Go(name, fn)
	} else {
		fn()
	}
}

// TestSweep checks that the upload and the hidden object of a crashed writer are removed after a
// day, and that another program's upload is not.
func TestSweep(t *testing.T) { testenv.Virtual(t, testSweep) }

func testSweep(t *testing.T) {
	ctx := t.Context()
	server := s3fake.Start(t)
	h := &laterHost{Host: host.NewReal()}
	s, err := drivers.Open(ctx, h, "s3://bucket", server.Options())
	if err != nil {
		t.Fatal(err)
	}

	crashed, err := s.Create(ctx, "large", ufs.CreateOptions{})
	if err == nil {
		_, err = crashed.Write(make([]byte, objectstore.DefaultPartBytes+1))
	}

	if bucket, _ := objectstore.BucketOf(s); err == nil {
		_, err = bucket.NewUpload(ctx, "foreign", dfs.Properties{})
	}
	if err != nil {
		t.Fatal(err)
	}

	server.Put(ufs.TempPrefix+"probe-left", "")
	for _, step := range []struct {
		hours, uploads, hidden int
	}{{23, 2, 2}, {25, 1, 0}} {
		h.ahead.Store(int64(time.Duration(step.hours) * time.Hour))
		ufstest.Put(ctx, t, s, "small", nil)
		hidden := slices.DeleteFunc(server.Keys(), func(key string) bool { return !ufs.IsTemporary(key) })
		if server.Uploads() != step.uploads || len(hidden) != step.hidden {
			t.Errorf("after %d hours there are %d uploads and the hidden keys %q", step.hours, server.Uploads(), hidden)
		}
	}
}
