package cachelease

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/proto"
)

const lease = time.Second

// onVirtualTime runs body with a new Table on a virtual clock.
func onVirtualTime(t *testing.T, seed uint64, body func(*hosttest.Virtual, *Table)) {
	t.Helper()
	v := hosttest.NewVirtual(seed)
	if err := v.Run(func() { body(v, New(v, lease, &Counters{})) }); err != nil {
		t.Error(err)
	}
}

// at returns the dentry of name in the root directory.
func at(name string) Dentry { return Dentry{dfs.RootID, name} }

func (t *Table) grantFile(w *Stream, name string) bool {
	return t.Grant(w.ID, dfs.Path("/"+name), []Dentry{{}, at(name)}, false)
}

func (t *Table) change(names ...string) {
	var changes []Change
	for _, name := range names {
		changes = append(changes, Change{Dentry: at(name)})
	}
	t.Invalidate(changes)
}

// next returns the next response without blocking. It fails with Canceled if there is none.
func (w *Stream) next() (*proto.CallbackResponse, error) {
	now, cancel := context.WithCancel(context.Background())
	cancel()
	return w.Next(now)
}

// fakeClient is a minimal caching client. The test decides when it receives and acknowledges
// responses.
type fakeClient struct {
	stream  *Stream
	cached  map[string]int // cached versions by name
	arrived []*proto.CallbackResponse
	pinged  time.Time
	ping    uint64
	lease   time.Time // when the lease expires
}

// receive processes the next response, if any. If the stream has ended, the client opens a new one
// with an empty cache.
func (k *fakeClient) receive(table *Table) {
	r, err := k.stream.next()
	if dfs.IsKind(err, dfs.DeadlineExceeded) {
		k.stream.Close()
		*k = fakeClient{stream: table.Open(k.stream.Session, ""), cached: map[string]int{}, ping: k.ping}
	}
	if err != nil {
		return
	}

	for _, path := range r.Paths {
		delete(k.cached, path[1:])
	}

	if len(r.Trees) > 0 {
		clear(k.cached)
	}
	if r.Pong != 0 && r.Pong == k.ping {
		k.lease = k.pinged.Add(lease * 9 / 10)
	}
	k.arrived = append(k.arrived, r)
}

// TestNoStaleCacheEntries checks, for random orders of events, that once no invalidation is pending
// for a name, no client with a valid lease has an old version of it.
func TestNoStaleCacheEntries(t *testing.T) {
	waited, used := 0, 0
	for seed := range uint64(300) {
		onVirtualTime(t, seed, func(v *hosttest.Virtual, table *Table) {
			rng := rand.New(rand.NewPCG(seed, 1))
			names := strings.Split("abcdef", "")
			versions := map[string]int{}
			clients := make([]*fakeClient, 3)
			for i := range clients {
				clients[i] = &fakeClient{stream: table.Open(dfs.SessionID(i+1), ""), cached: map[string]int{}}
			}

			for range 200 {
				i := rng.IntN(len(clients))
				name := names[rng.IntN(len(names))]
				k := clients[i]
				switch rng.IntN(7) {
				case 0, 1:
					if table.grantFile(k.stream, name) {
						k.cached[name] = versions[name]
					}
				case 2:
					other := names[rng.IntN(len(names))]
					versions[name]++
					versions[other]++
					table.change(name, other)
				case 3:
					k.receive(table)
				case 4:
					for _, r := range k.arrived {
						k.stream.Acknowledge(r.Number)
					}
					k.arrived = nil
				case 5:
					k.ping++
					k.pinged = v.Now()
					k.stream.Renew(k.ping)
				case 6:
					_ = v.Sleep(context.Background(), time.Duration(rng.IntN(400))*time.Millisecond)
					if rng.IntN(20) == 0 {
						k.stream.Close()
					}
				}

				for _, name := range names {
					if len(table.At([]Dentry{at(name)}, 0).pending) > 0 {
						waited++
						continue
					}

					for _, k := range clients {
						known, knows := k.cached[name]
						if !knows || !v.Now().Before(k.lease) {
							continue
						}

						used++
						if known < versions[name] {
							panic(
								fmt.Sprintf(
									"seed %d: a client has cached version %d of %s, but the current version is %d",
									seed, known, name, versions[name]))
						}
					}
				}
			}

			for _, k := range clients {
				k.stream.Close()
			}

			_ = v.Sleep(context.Background(), 2*lease)
			if p, w := table.Len(); p != 0 || w != 0 ||
				len(table.held)+len(table.blocked)+len(table.pending)+len(table.sessions) != 0 || table.Busy() {
				panic(fmt.Sprintf("seed %d: %d leases and %d streams remain: %+v", seed, p, w, table))
			}
		})
	}

	if waited < 1000 || used < 1000 {
		t.Errorf("too little coverage: %d waits and %d cache hits", waited, used)
	}
}

// TestBounds checks that a stream with too many leases or unsent invalidations has its whole cache
// invalidated. Until the client acknowledges that, changes wait and no leases are granted.
func TestBounds(t *testing.T) {
	for what, fill := range map[string]func(*Table, *Stream){
		"leases": func(table *Table, w *Stream) {
			for i := 0; table.grantFile(w, fmt.Sprint(i)); i++ {
			}
			for range maxRefused {
				table.grantFile(w, "another")
			}
		},
		"backlog": func(table *Table, w *Stream) {
			for i := range maxBacklog + 1 {
				table.grantFile(w, fmt.Sprint(i))
			}
			for i := range maxBacklog + 1 {
				table.change(fmt.Sprint(i))
			}
		},
	} {
		t.Run(what, func(t *testing.T) {
			onVirtualTime(t, 1, func(v *hosttest.Virtual, table *Table) {
				w := table.Open(1, "")
				w.Renew(1)
				table.grantFile(w, "first")
				fill(table, w)
				r, _ := w.next()
				if !slices.Equal(r.Trees, []string{"/"}) || len(r.Paths) != 0 {
					t.Errorf("invalidated trees %v and %d paths, want only the root tree", r.Trees, len(r.Paths))
				}

				if table.grantFile(w, "another") {
					t.Error("a lease was granted before the acknowledgement")
				}

				table.change("first")
				if len(table.At([]Dentry{at("first")}, 0).pending) != 1 {
					t.Error("a change before the acknowledgement does not wait")
				}

				w.Acknowledge(r.Number)
				if n, _ := table.Len(); n != 0 || !table.grantFile(w, "another") {
					t.Errorf("after the acknowledgement: %d leases remain, or a new one was refused", n)
				}
				w.Close()
			})
		})
	}
}

// TestNotifyLocks checks that lock notifications go to the session's newest stream, once per file,
// and need no lease. They are dropped beyond the backlog limit, or if there is no stream.
func TestNotifyLocks(t *testing.T) {
	onVirtualTime(t, 1, func(_ *hosttest.Virtual, table *Table) {
		table.NotifyLocks(1, 7) // There is no stream yet.
		old, w := table.Open(1, ""), table.Open(1, "")
		if _, err := w.next(); err != nil {
			t.Error(err)
		}

		for i := range dfs.InodeID(2 * maxBacklog) {
			table.NotifyLocks(1, i)
			table.NotifyLocks(1, i)
		}

		if r, err := w.next(); err != nil || len(r.Locks) != maxBacklog || r.Number != 0 || r.Locks[5] != 5 {
			t.Errorf("%d notifications in response %d: %v", len(r.GetLocks()), r.GetNumber(), err)
		}
		if r, err := old.next(); err == nil {
			t.Errorf("the old stream received %v", r)
		}

		w.Close()
		table.NotifyLocks(1, 7)
		if table.Busy() {
			t.Error("a lock notification made the table busy")
		}
	})
}

// TestFullStream checks that a stream at its limit can renew its leases but gets no new ones, so
// that repeated scans of a large dataset still hit the cache.
func TestFullStream(t *testing.T) {
	onVirtualTime(t, 1, func(_ *hosttest.Virtual, table *Table) {
		w := table.Open(1, "")
		for i := range maxPerStream + 1000 {
			table.grantFile(w, strconv.Itoa(i))
		}
		if held, _ := table.Len(); held > maxPerStream || !table.grantFile(w, "0") || table.grantFile(w, "another") {
			t.Errorf("with %d leases: want an old one renewed and a new one refused", held)
		}
	})
}

// TestLeasesPerUser checks that a user with many streams leaves leases to another.
func TestLeasesPerUser(t *testing.T) {
	onVirtualTime(t, 1, func(_ *hosttest.Virtual, table *Table) {
		table.grants = maxGrants - 8 // Pretend that other users have the rest.
		var streams []*Stream
		fill := func(user string) (leases int) {
			for ; ; leases++ {
				w := table.Open(dfs.SessionID(len(streams)+1), user)
				streams = append(streams, w)
				if !table.Grant(w.ID, dfs.Root, []Dentry{{}}, true) {
					return leases
				}
			}
		}

		if first, second := fill("ann"), fill("bob"); first != 6 || second != 2 {
			t.Errorf("the users got %d and %d leases", first, second)
		}

		for _, w := range streams {
			w.Close()
		}
		table.grants -= maxGrants - 8
		if len(table.grantsByUser) > 0 {
			t.Errorf("closed streams still count: %v", table.grantsByUser)
		}
	})
}
