package client_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// remoteFile returns an open file of one block, for which short-circuit reads are not available.
func remoteFile(t *testing.T, workers, size int) (*cluster, *client.File, []byte) {
	t.Helper()
	c := newCluster(t, workers)
	data := content(5, size)
	if err := c.client.WriteFile(c.ctx, "/f", data, client.WithBlockSize(8<<20),
		client.WithWriteType(dfs.WriteCacheThrough)); err != nil {
		t.Fatal(err)
	}

	f, err := c.client.Open(c.ctx, "/f")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return c, f, data
}

// TestPatterns checks that nearly sequential reads need few requests, and that random reads fetch
// little extra.
func TestPatterns(t *testing.T) { testenv.Virtual(t, testPatterns) }

func testPatterns(t *testing.T) {
	const size, length = 4 << 20, 4096
	random := rand.New(rand.NewPCG(1, 1))
	for name, tt := range map[string]struct {
		at   func(i int) int
		most int // the maximum number of requests for 400 reads
	}{
		"in order":             {func(i int) int { return i * length }, 15},
		"stride of 5000 bytes": {func(i int) int { return 100 + i*5000 }, 15},
		"out of order":         {func(i int) int { return (i/4*4 + []int{0, 2, 1, 3}[i%4]) * length }, 25},
		"backwards":            {func(i int) int { return size - (i+1)*length }, 400},
		"in order, with gaps":  {func(i int) int { return i*length + i/100*50_000 }, 40},
		"same offset":          {func(int) int { return 77 }, 400},
		"at random":            {func(int) int { return random.IntN(size - length) }, 400},
		// Each run of reads ends just when it has earned some readahead.
		"threes": {func(i int) int { return i/4*40_000%(size-length*4) + i%4*length }, 410},
	} {
		c, f, data := remoteFile(t, 1, size)
		w := c.workers[0]
		asked, sent := 0, 0
		w.with(func() { asked, sent = w.asked, w.sent })

		p := make([]byte, length)
		for i := range 400 {
			at := tt.at(i)
			if n, err := f.ReadAt(p, int64(at)); n != length || err != nil || !bytes.Equal(p, data[at:at+length]) {
				t.Fatalf("%s: read %d at %d: %d bytes, %v", name, i, at, n, err)
			}
		}

		w.with(func() { asked, sent = w.asked-asked, w.sent-sent })
		if asked > tt.most || sent > 2*400*length {
			t.Errorf("%s: %d requests, want at most %d; %d bytes sent for %d", name, asked, tt.most, sent, 400*length)
		}
	}
}

// TestPatternEnds checks sequential ReadAt calls across block boundaries and the end of the file.
func TestPatternEnds(t *testing.T) { testenv.Virtual(t, testPatternEnds) }

func testPatternEnds(t *testing.T) {
	c := newCluster(t, 2)
	data := content(6, 3<<20+1000)
	if err := c.client.WriteFile(c.ctx, "/f", data, client.WithBlockSize(1<<20)); err != nil {
		t.Fatal(err)
	}

	f, err := c.client.Open(c.ctx, "/f")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	var got []byte
	p := make([]byte, 10_000) // not a divisor of the block size
	for err == nil {
		var n int
		n, err = f.ReadAt(p, int64(len(got)))
		got = append(got, p[:n]...)
	}

	if !errors.Is(err, io.EOF) || !bytes.Equal(got, data) {
		t.Errorf("%d bytes of %d, %v", len(got), len(data), err)
	}
}

// TestPatternReleasesStream checks that no stream stays open after the last read.
func TestPatternReleasesStream(t *testing.T) { testenv.Virtual(t, testPatternReleasesStream) }

func testPatternReleasesStream(t *testing.T) {
	c, f, _ := remoteFile(t, 1, 100_000)
	p := make([]byte, 1000)
	held := 0
	for i := range 100 {
		if n, err := f.ReadAt(p, int64(i*1000)); n != len(p) || err != nil {
			t.Fatalf("read %d: %d bytes, %v", i, n, err)
		}
		if c.client.Stats().ReadBufferBytes > 0 {
			held++
		}
	}

	if bytes := c.client.Stats().ReadBufferBytes; bytes != 0 || held < 50 {
		t.Errorf("%d bytes are held at EOF, and some during %d reads; want 0 and at least 50", bytes, held)
	}
}

// TestPatternUnderFaults checks that ReadAt calls return correct data despite corrupt chunks and
// broken streams.
func TestPatternUnderFaults(t *testing.T) { testenv.Virtual(t, testPatternUnderFaults) }

func testPatternUnderFaults(t *testing.T) {
	c, f, data := remoteFile(t, 2, 2<<20)
	p := make([]byte, 4096)
	for i := range 400 {
		w := c.workers[i/20%2]
		if i%20 == 10 {
			w.with(func() { w.damage = 1 }) // The other worker is healthy.
		}

		if i%20 == 0 {
			w.with(func() {
				w.fault = func(w *memWorker, _ string) error {
					w.fault = nil
					return dfs.Errorf(dfs.Unavailable, "read", "", "it breaks")
				}
			})
		}

		if n, err := f.ReadAt(p, int64(i)*4096); n != len(p) || err != nil || !bytes.Equal(p, data[i*4096:][:4096]) {
			t.Fatalf("read %d: %d bytes, %v", i, n, err)
		}
		if i%20 == 19 {
			w.with(func() { w.damage, w.fault = 0, nil }) // Clear the faults in case no read triggered them.
		}
	}
}

// TestPatternsOfMany checks concurrent readers with interleaved and separate ranges.
func TestPatternsOfMany(t *testing.T) { testenv.Virtual(t, testPatternsOfMany) }

func testPatternsOfMany(t *testing.T) {
	_, f, data := remoteFile(t, 1, 4<<20)
	var wg sync.WaitGroup
	for reader := range 8 {
		wg.Go(func() {
			p := make([]byte, 3000)
			for i := range 300 {
				at := (i*8 + reader) * 1500 // These readers interleave.
				if reader%2 == 1 {
					at = reader*400_000 + i*3000
				}
				if n, err := f.ReadAt(p, int64(at)); n != len(p) || err != nil || !bytes.Equal(p, data[at:at+len(p)]) {
					t.Errorf("reader %d, read %d: %d bytes, %v", reader, i, n, err)
					return
				}
			}
		})
	}
	wg.Wait()
}

// TestPatternContext checks that a prefetched read ends with its own context, and that later reads
// work.
func TestPatternContext(t *testing.T) { testenv.Virtual(t, testPatternContext) }

func testPatternContext(t *testing.T) {
	c, f, data := remoteFile(t, 1, 1<<20)
	w := c.workers[0]
	p := make([]byte, 1000)
	read := func(ctx context.Context, i int) error {
		n, err := f.ReadRange(ctx, p, int64(i*1000))
		if err == nil && !bytes.Equal(p[:n], data[i*1000:][:1000]) {
			t.Errorf("read %d: wrong bytes", i)
		}
		return err
	}

	for i := range 3 {
		if err := read(c.ctx, i); err != nil {
			t.Fatal(err)
		}
	}

	release := make(chan struct{})
	w.with(func() { w.stall = func() { <-release } })

	for i := 3; i < 10; i++ { // Some data may have arrived before the stall.
		short, cancel := context.WithTimeout(c.ctx, 50*time.Millisecond)
		began := time.Now()
		err := read(short, i)
		cancel()
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("read %d ended after %v, %v", i, took, err)
		}
	}

	w.with(func() { w.stall = nil })
	close(release)

	for i := range 20 {
		if err := read(c.ctx, i); err != nil {
			t.Error(err)
		}
	}
}
