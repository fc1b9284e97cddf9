package client_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestCachingClientsSeeEveryChange checks that clients with metadata caches see every completed
// change. A file's modification time counts its changes, and its directory is renamed back and
// forth.
func TestCachingClientsSeeEveryChange(t *testing.T) {
	testenv.RunVirtual(t, "apart", func(t *testing.T) { seeEveryChange(t, newCluster(t, 0), nil) })
	testenv.RunVirtual(t, "shared transport", func(t *testing.T) {
		c := newCluster(t, 0)
		seeEveryChange(t, c, c.client)
	})
}

func seeEveryChange(t *testing.T, c *cluster, transport *client.Client) {
	clients := make([]*client.Client, 3)
	for i := range clients {
		clients[i] = c.newClientFor(hostclient.Config{
			Host: c.h, SharedTransport: transport,
			Config: client.Config{
				Masters: []string{c.address}, Identity: dfs.Identity{User: "root"}, MetadataCache: true,
			},
		})
	}

	const files = 4
	dirs := [2]dfs.Path{"/a", "/b"}
	file := func(moves int64, i int) dfs.Path { return dirs[moves%2].Join(fmt.Sprint(i)) }
	c.ok(c.client.Mkdir(c.ctx, string(dirs[0])))

	for i := range files {
		_, err := c.client.CreateEmpty(c.ctx, string(file(0, i)))
		c.ok(err)
		c.ok(c.client.SetAttr(c.ctx, string(file(0, i)), client.Attributes{ModTime: new(time.Unix(0, 0))}))
	}

	var least [files]atomic.Int64
	var moves, checked atomic.Int64        // moves is twice the number of renames, plus one during a rename
	moving := semaphore.NewWeighted(files) // A wait for a sync.RWMutex would stop the clock.
	var all sync.WaitGroup

	// All goroutines pause for whole milliseconds, so that several wake up together and race.
	end := time.Now().Add(500 * time.Millisecond)
	for i := range files {
		all.Go(func() {
			for n := int64(1); time.Now().Before(end); n++ {
				c.ok(moving.Acquire(c.ctx, 1))
				err := clients[i%3].SetAttr(c.ctx, string(file(moves.Load()/2, i)),
					client.Attributes{ModTime: new(time.Unix(n, 0))})
				least[i].Store(n)
				moving.Release(1)
				if err != nil {
					t.Error(err)
				}
				time.Sleep(time.Duration(1+rand.IntN(3)) * time.Millisecond)
			}
		})
	}

	all.Go(func() {
		for time.Now().Before(end) {
			time.Sleep(10 * time.Millisecond)
			c.ok(moving.Acquire(c.ctx, files))
			n := moves.Add(1) / 2
			if err := clients[0].Rename(c.ctx, string(dirs[n%2]), string(dirs[(n+1)%2])); err != nil {
				t.Error(err)
			}
			moves.Add(1)
			moving.Release(files)
		}
	})

	for _, cl := range clients {
		all.Go(func() {
			for n := 1; time.Now().Before(end); n++ {
				if n%5 == 0 {
					time.Sleep(time.Millisecond)
				}

				i := rand.IntN(files)
				before, want := moves.Load(), least[i].Load()
				s, err := cl.Stat(c.ctx, string(file(before/2, i)))
				_, gone := cl.Stat(c.ctx, string(file(before/2+1, i)))
				if before%2 == 1 || moves.Load() != before {
					continue
				}

				checked.Add(1)
				if err != nil || !dfs.IsKind(gone, dfs.NotFound) {
					t.Errorf("after %d renames: Stat(new path) = %v, Stat(old path) = %v; want nil and NotFound",
						before/2, err, gone)
				} else if s.ModTime.Unix() < want {
					t.Errorf("file %d shows change %d, but %d had completed", i, s.ModTime.Unix(), want)
				}
			}
		})
	}

	all.Wait()
	var kept int64
	for _, cl := range clients {
		kept += cl.Stats().MetadataCacheHits
	}

	t.Logf("%d checks, %d cache hits", checked.Load(), kept)
	if kept < 10 || checked.Load() < 10 {
		t.Error("too few checks or cache hits for a meaningful test")
	}
}
