package client_test

import (
	"bytes"
	"io"
	"math/rand/v2"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

func (c *cluster) withBuffers(bytes int64) *client.Client {
	return c.newClientFor(hostclient.Config{
		Host: c.h,
		Config: client.Config{
			Masters: []string{c.address}, Identity: dfs.Identity{User: "root"}, ReadBufferBytes: bytes,
		},
	})
}

// TestBuffersAreShared checks that the total readahead of many open files stays within
// Config.ReadBufferBytes.
func TestBuffersAreShared(t *testing.T) { testenv.Virtual(t, testBuffersAreShared) }

func testBuffersAreShared(t *testing.T) {
	const limit, files = 2 << 20, 20
	c, _, _ := remoteFile(t, 1, 4<<20)
	cl := c.withBuffers(limit)
	for range files {
		_, err := c.opens(cl).Read(make([]byte, 1))
		c.ok(err)
	}

	if _, sent, _ := c.served(); sent > limit+files*64<<10 {
		t.Errorf("workers sent %d bytes, which exceeds the readahead limit", sent)
	}
	if s := cl.Stats(); s.ReadBufferBytes != limit || s.ReadaheadsRefused != files-2 {
		t.Errorf("%+v", s)
	}
}

// TestBuffersOfPatterns checks that the readahead of ReadAt counts toward Config.ReadBufferBytes.
func TestBuffersOfPatterns(t *testing.T) { testenv.Virtual(t, testBuffersOfPatterns) }

func testBuffersOfPatterns(t *testing.T) {
	c, _, _ := remoteFile(t, 1, 1<<20)
	for limit, want := range map[int64]int64{199: 0, 200: 200} {
		cl := c.withBuffers(limit)
		f := c.opens(cl)
		for i := range int64(3) {
			_, err := f.ReadAt(make([]byte, 100), 1000+i*100)
			c.ok(err)
		}

		if held := cl.Stats().ReadBufferBytes; held != want {
			t.Errorf("ReadBufferBytes = %d with limit %d, want %d", held, limit, want)
		}

		c.ok(f.Close())
		if cl.Stats().ReadBufferBytes != 0 {
			t.Errorf("after Close: %+v", cl.Stats())
		}
	}
}

// TestBuffersModel checks that files that compete for readahead memory return correct data, and
// release all of that memory on Close.
func TestBuffersModel(t *testing.T) { testenv.Virtual(t, testBuffersModel) }

func testBuffersModel(t *testing.T) {
	c, data := replicated(t)
	r := rand.New(rand.NewPCG(3, 4))
	buf := make([]byte, 16<<20)
	for _, limit := range []int64{1, 9 << 20, 64 << 20} {
		cl := c.withBuffers(limit)
		files, at := []*client.File{c.opens(cl), c.opens(cl)}, []int{0, 0}
		for range 200 {
			i := r.IntN(len(files))
			if at[i] == len(data) || r.IntN(20) == 0 {
				at[i] = r.IntN(len(data))
				_, err := files[i].Seek(int64(at[i]), io.SeekStart)
				c.ok(err)
			}

			n, err := files[i].Read(buf[:len(buf)>>(r.IntN(3)*4)])
			if err != nil || !bytes.HasPrefix(data[at[i]:], buf[:n]) {
				t.Fatalf("limit %d: %d bytes at %d are wrong: %v", limit, n, at[i], err)
			}
			at[i] += n
		}

		for _, f := range files {
			c.ok(f.Close())
		}

		if s := cl.Stats(); s.ReadBufferBytes != 0 || s.PeakReadBufferBytes > limit {
			t.Errorf("limit %d: %+v", limit, s)
		}
	}
}

// TestBuffersAfterFailure checks that a failed read releases its readahead buffers and can be
// retried.
func TestBuffersAfterFailure(t *testing.T) { testenv.Virtual(t, testBuffersAfterFailure) }

func testBuffersAfterFailure(t *testing.T) {
	c, data := replicated(t)
	damage := func(chunks int) {
		for _, w := range c.workers {
			w.with(func() { w.damage = chunks })
		}
	}

	f := c.opens(c.client)
	got := make([]byte, len(data))
	damage(1000)
	_, err := f.Read(got)
	c.wants(dfs.Corrupted, err)
	if s := c.client.Stats(); s.ReadBufferBytes != 0 || s.PeakReadBufferBytes != 16<<20 {
		t.Errorf("%+v", s)
	}

	damage(0)
	if _, err := io.ReadFull(f, got); err != nil || !bytes.Equal(got, data) {
		t.Errorf("retried read: wrong data or error: %v", err)
	}
}

// TestBuffersOfWriters checks that Stats counts the data that a Writer keeps for resending.
func TestBuffersOfWriters(t *testing.T) { testenv.Virtual(t, testBuffersOfWriters) }

func testBuffersOfWriters(t *testing.T) {
	c := newCluster(t, 1)
	w, err := c.client.Create(c.ctx, "/f")
	c.ok(err)
	_, err = w.Write(make([]byte, dfs.PageSizeBytes))
	c.ok(err)
	during := c.client.Stats().WriteBufferBytes
	c.ok(w.Close())
	if after := c.client.Stats().WriteBufferBytes; during != dfs.PageSizeBytes || after != 0 {
		t.Errorf("%d bytes, then %d", during, after)
	}
}
