package cachelease

import (
	"context"
	"fmt"
	"maps"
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

func inRoot(w *Stream) Request { return Request{w.ID, dfs.Root, []dfs.InodeID{dfs.RootID}} }

func (t *Table) grantFile(w *Stream, name string) bool {
	granted, _ := t.GrantEntry(inRoot(w), name, true)
	return granted
}

// grantDirectory grants a lease on the subdirectory of the root with the given number.
func (t *Table) grantDirectory(w *Stream, number int) bool {
	ids := []dfs.InodeID{dfs.RootID, dfs.RootID + 1 + dfs.InodeID(number)}
	return t.GrantStatus(Request{w.ID, dfs.Root.Join(strconv.Itoa(number)), ids}, false)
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
	cached  map[string]int // cached versions by name; see exists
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

	if len(r.RecalledAbsence) > 0 {
		maps.DeleteFunc(k.cached, func(_ string, version int) bool { return !exists(version) })
	}
	if len(r.Trees)+len(r.Recalled) > 0 {
		clear(k.cached)
	}
	if r.Pong != 0 && r.Pong == k.ping {
		k.lease = k.pinged.Add(lease * 9 / 10)
	}
	k.arrived = append(k.arrived, r)
}

// exists reports whether a name exists in a version. Each is created, changed twice, and removed.
func exists(version int) bool { return version%4 != 0 }

// read caches what the leader would lease with a lookup of name, or with a listing.
func (k *fakeClient) read(table *Table, versions map[string]int, name string, list bool) {
	if !list {
		if granted, _ := table.GrantEntry(inRoot(k.stream), name, exists(versions[name])); granted {
			k.cached[name] = versions[name]
		}
		return
	}

	page, granted := table.GrantPage(inRoot(k.stream), "", "")
	for name, version := range versions {
		if granted && (page.Absence || exists(version)) && !slices.Contains(page.Except, name) {
			k.cached[name] = version
		}
	}
}

// advance returns the change that gives name its next version.
func advance(versions map[string]int, name string) Change {
	versions[name]++
	if !exists(versions[name] - 1) {
		return Change{Dentry: at(name), Kind: []ChangeKind{Created, Loaded}[versions[name]/4%2]}
	}
	return Change{Dentry: at(name)}
}

// TestNoStaleCacheEntries checks, for random orders of events, that once no invalidation is pending
// for a name, no client with a valid lease has an old version of it. The directory is often busy.
func TestNoStaleCacheEntries(t *testing.T) {
	waited := 0
	used := 0
	recalls := int64(0)
	for seed := range uint64(150) {
		onVirtualTime(t, seed, func(v *hosttest.Virtual, table *Table) {
			rng := rand.New(rand.NewPCG(seed, 1))
			names := strings.Split("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ", "")[:4+seed%48]
			versions := map[string]int{}
			for _, name := range names {
				versions[name] = rng.IntN(2)
			}

			clients := make([]*fakeClient, 3)
			for i := range clients {
				clients[i] = &fakeClient{stream: table.Open(dfs.SessionID(i+1), ""), cached: map[string]int{}}
			}

			for range 400 {
				i := rng.IntN(len(clients))
				name := names[rng.IntN(len(names))]
				k := clients[i]
				switch rng.IntN(7) {
				case 0, 1:
					k.read(table, versions, name, rng.IntN(4) == 0)
				case 2:
					table.Invalidate([]Change{advance(versions, name), advance(versions, names[rng.IntN(len(names))])})
					if rng.IntN(20) == 0 { // a burst
						for _, name := range names {
							table.Invalidate([]Change{advance(versions, name)})
						}
					}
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

			recalls += table.count.Recalls.Load()
			_ = v.Sleep(context.Background(), 2*lease)
			if p, w := table.Len(); p != 0 || w != 0 || table.Busy() ||
				len(table.directories)-1+len(table.blocked)+len(table.pending)+len(table.sessions) != 0 {
				panic(fmt.Sprintf("seed %d: %d leases and %d streams remain: %+v", seed, p, w, table))
			}
		})
	}

	if waited < 1000 || used < 1000 || recalls < 20 {
		t.Errorf("too little coverage: %d waits, %d cache hits and %d recalls", waited, used, recalls)
	}
}

// TestBounds checks that a stream with too many leases or unsent invalidations has its whole cache
// invalidated. Until the client acknowledges that, changes wait and no leases are granted.
func TestBounds(t *testing.T) {
	for what, fill := range map[string]func(*Table, *Stream){
		"leases": func(table *Table, w *Stream) {
			for i := 0; table.grantDirectory(w, i); i++ {
			}
			for range refusalFactor * maxPerStream.Default {
				table.grantDirectory(w, maxPerStream.Default)
			}
		},
		"backlog": func(table *Table, w *Stream) {
			for i := range maxBacklog.Default + 1 {
				table.grantDirectory(w, i)
			}
			for i := range maxBacklog.Default + 1 {
				table.Invalidate([]Change{{Dentry: at(fmt.Sprint(i)), Kind: DirectoryStatus}})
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

		for i := range dfs.InodeID(2 * maxBacklog.Default) {
			table.NotifyLocks(1, i)
			table.NotifyLocks(1, i)
		}

		if r, err := w.next(); err != nil || len(r.Locks) != maxBacklog.Default || r.Number != 0 || r.Locks[5] != 5 {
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
		for i := range maxPerStream.Default + 1000 {
			table.grantDirectory(w, i)
		}
		held, _ := table.Len()
		if held > maxPerStream.Default || !table.grantDirectory(w, 0) || table.grantFile(w, "f") {
			t.Errorf("with %d leases: want an old one renewed and a new one refused", held)
		}
	})
}

// TestLeasesPerUser checks that a user with many streams leaves leases to another.
func TestLeasesPerUser(t *testing.T) {
	onVirtualTime(t, 1, func(_ *hosttest.Virtual, table *Table) {
		table.leases.Store(maxLeases - 8) // Pretend that other users have the rest.
		var streams []*Stream
		fill := func(user string) (leases int) {
			for ; ; leases++ {
				w := table.Open(dfs.SessionID(len(streams)+1), user)
				streams = append(streams, w)
				if !table.GrantStatus(inRoot(w), false) {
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
		if len(table.leasesByUser) > 0 {
			t.Errorf("closed streams still count: %v", table.leasesByUser)
		}
	})
}

// TestScopeOfChanges checks what a client with the entries of the root hears of each kind of
// change, before and after it has also cached the root's status.
func TestScopeOfChanges(t *testing.T) {
	onVirtualTime(t, 1, func(_ *hosttest.Virtual, table *Table) {
		w := table.Open(1, "")
		defer w.Close()

		want := func(c Change, want string) {
			t.Helper()
			table.Invalidate([]Change{c})
			if r, _ := w.next(); fmt.Sprint(r.GetPaths(), r.GetTrees()) != want {
				t.Errorf("%+v: the client has received %v, want %s", c, r, want)
			}
		}

		table.grantFile(w, "file")
		want(Change{Kind: DirectoryStatus}, "[] []")
		want(Change{Dentry: at("new"), Kind: Created}, "[] []")
		want(Change{Dentry: at("new")}, "[] []")
		want(Change{Dentry: at("file")}, "[/file] []")
		want(Change{Dentry: at("file")}, "[] []")
		table.grantFile(w, "file")
		want(Change{Dentry: at("file")}, "[/file] []")

		table.GrantStatus(inRoot(w), false)
		table.grantDirectory(w, 1)
		want(Change{Kind: DirectoryTimes}, "[] []")
		want(Change{Kind: DirectoryStatus}, "[/] []")
		want(Change{}, "[] [/]")
		if table.Busy() || len(table.directories) != 1 {
			t.Error("leases remain below an invalidated tree")
		}
	})
}

// TestBusyDirectory checks that a writer waits for its readers only a few times, that they keep
// their files while it only creates others, and that leases return when it stops.
func TestBusyDirectory(t *testing.T) {
	for kind, keepsFiles := range map[ChangeKind]bool{Created: true, Updated: false} {
		onVirtualTime(t, 1, func(v *hosttest.Virtual, table *Table) {
			w := table.Open(1, "")
			defer w.Close()

			waits := 0
			for i := range 1000 {
				w.Renew(uint64(i + 1))
				table.GrantPage(inRoot(w), "", "")
				table.Invalidate([]Change{{Dentry: at(fmt.Sprint(i)), Kind: kind}})
				table.change(fmt.Sprint(i)) // The writer completes the file.
				waits += len(table.All().pending)

				r, _ := w.next()
				if table.Invalidating() {
					_ = v.Sleep(context.Background(), lease/2) // The readers are slow.
				}
				w.Acknowledge(r.GetNumber())
				_ = v.Sleep(context.Background(), time.Millisecond)
			}

			if waits != maxBurst+1 || table.grantFile(w, "old") != keepsFiles {
				t.Errorf("kind %d: the writer has waited %d times, or the wrong leases are granted", kind, waits)
			}

			_ = v.Sleep(context.Background(), burstTime)
			if page, _ := table.GrantPage(inRoot(w), "", ""); !page.Absence {
				t.Errorf("kind %d: a quiet directory is not leased", kind)
			}
		})
	}
}

// TestSlowWriter checks that changes at a steady, low rate leave a directory leased, also after a
// burst.
func TestSlowWriter(t *testing.T) {
	onVirtualTime(t, 1, func(v *hosttest.Virtual, table *Table) {
		w := table.Open(1, "")
		defer w.Close()

		for i := range 200 {
			w.Renew(uint64(i + 1))
			if !table.grantFile(w, "old") && i > 110 {
				t.Errorf("no lease after %d changes", i)
			}

			table.change(fmt.Sprint(i))
			r, _ := w.next()
			w.Acknowledge(r.GetNumber())
			if i >= 100 {
				_ = v.Sleep(context.Background(), 500*time.Millisecond)
			}
		}

		if n := table.count.Recalls.Load(); n != 1 {
			t.Errorf("%d recalls, want 1", n)
		}
	})
}

// TestStatusChangeAfterTimes checks that a change of a directory's status waits for a client that
// has not yet acknowledged a change of its times.
func TestStatusChangeAfterTimes(t *testing.T) {
	onVirtualTime(t, 1, func(_ *hosttest.Virtual, table *Table) {
		w := table.Open(1, "")
		defer w.Close()

		w.Renew(1)
		table.GrantStatus(Request{w.ID, "/d", []dfs.InodeID{dfs.RootID, dfs.RootID + 1}}, true)
		table.Invalidate([]Change{{Dentry: at("d"), Kind: DirectoryTimes}})
		table.Invalidate([]Change{{Dentry: at("d"), Kind: DirectoryStatus}})
		if len(table.At([]Dentry{at("d")}, 0).pending) == 0 {
			t.Error("the change of the status does not wait")
		}
	})
}
