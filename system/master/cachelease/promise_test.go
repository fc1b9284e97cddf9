package cachelease

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/proto"
)

const lease = time.Second

// onVirtualTime runs body with a table.
func onVirtualTime(t *testing.T, seed uint64, body func(*hosttest.Virtual, *Table)) {
	t.Helper()
	v := hosttest.NewVirtual(seed)
	if err := v.Run(func() { body(v, New(v, lease, &Counters{})) }); err != nil {
		t.Error(err)
	}
}

// at is where the file of that name lies in the root, and the way there.
func at(name string) Dentry { return Dentry{dfs.RootID, name} }

func (t *Table) ask(w *Stream, name string) bool {
	return t.Grant(w.ID, dfs.Path("/"+name), []Dentry{{}, at(name)}, false)
}

func (t *Table) change(names ...string) {
	var changes []Change
	for _, name := range names {
		changes = append(changes, Change{Dentry: at(name)})
	}
	t.Invalidate(changes)
}

// next is what is to be sent now; Canceled: nothing.
func (w *Stream) next() (*proto.CallbackResponse, error) {
	now, cancel := context.WithCancel(context.Background())
	cancel()
	return w.Next(now)
}

// keeper is a client as simple as it can be. It takes its responses when the test says so, and
// acknowledges them some time later.
type keeper struct {
	w       *Stream
	known   map[string]int // versions
	arrived []*proto.CallbackResponse
	pinged  time.Time
	ping    uint64
	lease   time.Time // its end
}

// take takes what there is. A client whose watch has ended begins anew, without what it knew.
func (k *keeper) take(table *Table) {
	r, err := k.w.next()
	if dfs.IsKind(err, dfs.DeadlineExceeded) {
		k.w.Close()
		*k = keeper{w: table.Open(k.w.Session), known: map[string]int{}, ping: k.ping}
	}
	if err != nil {
		return
	}
	for _, path := range r.Paths {
		delete(k.known, path[1:])
	}
	if len(r.Trees) > 0 {
		clear(k.known)
	}
	if r.Pong != 0 && r.Pong == k.ping {
		k.lease = k.pinged.Add(lease * 9 / 10)
	}
	k.arrived = append(k.arrived, r)
}

// TestNobodyGoesByWhatHasChanged (INV-3): whatever comes in whatever order, when nothing is
// recalled at a name, no client with a lease knows anything older of it than there is.
func TestNobodyGoesByWhatHasChanged(t *testing.T) {
	waited, used := 0, 0
	for seed := range uint64(300) {
		onVirtualTime(t, seed, func(v *hosttest.Virtual, table *Table) {
			rng := rand.New(rand.NewPCG(seed, 1))
			names := strings.Split("abcdef", "")
			versions := map[string]int{}
			keepers := make([]*keeper, 3)
			for i := range keepers {
				keepers[i] = &keeper{w: table.Open(dfs.SessionID(i + 1)), known: map[string]int{}}
			}
			for range 200 {
				i, name := rng.IntN(len(keepers)), names[rng.IntN(len(names))]
				k := keepers[i]
				switch rng.IntN(7) {
				case 0, 1:
					if table.ask(k.w, name) {
						k.known[name] = versions[name]
					}
				case 2:
					other := names[rng.IntN(len(names))]
					versions[name]++
					versions[other]++
					table.change(name, other)
				case 3:
					k.take(table)
				case 4:
					for _, r := range k.arrived {
						k.w.Acknowledge(r.Number)
					}
					k.arrived = nil
				case 5:
					k.ping++
					k.pinged = v.Now()
					k.w.Renew(k.ping)
				case 6:
					_ = v.Sleep(context.Background(), time.Duration(rng.IntN(400))*time.Millisecond)
					if rng.IntN(20) == 0 {
						k.w.Close()
					}
				}
				for _, name := range names {
					if len(table.At([]Dentry{at(name)}, 0).pending) > 0 {
						waited++
						continue
					}
					for _, k := range keepers {
						known, knows := k.known[name]
						if !knows || !v.Now().Before(k.lease) {
							continue
						}
						if used++; known < versions[name] {
							panic(fmt.Sprintf("seed %d: a client goes by version %d of %s, which has %d",
								seed, known, name, versions[name]))
						}
					}
				}
			}
			for _, k := range keepers {
				k.w.Close()
			}
			_ = v.Sleep(context.Background(), 2*lease)
			if p, w := table.Len(); p != 0 || w != 0 ||
				len(table.held)+len(table.blocked)+len(table.pending)+len(table.sessions) != 0 || table.Busy() {
				panic(fmt.Sprintf("seed %d: %d promises and %d watches are left: %+v", seed, p, w, table))
			}
		})
	}
	if waited < 1000 || used < 1000 {
		t.Errorf("%d waits and %d uses are too few to tell anything", waited, used)
	}
}

// TestBounds: a watch with too many promises, or too many words that it has not taken, forgets
// everything; until it has, changes are recalled, and no promises given.
func TestBounds(t *testing.T) {
	for what, fill := range map[string]func(*Table, *Stream){
		"promises": func(table *Table, w *Stream) {
			for i := 0; table.ask(w, fmt.Sprint(i)); i++ {
			}
			for range maxRefused {
				table.ask(w, "another")
			}
		},
		"backlog": func(table *Table, w *Stream) {
			for i := range maxBacklog + 1 {
				table.ask(w, fmt.Sprint(i))
			}
			for i := range maxBacklog + 1 {
				table.change(fmt.Sprint(i))
			}
		},
	} {
		t.Run(what, func(t *testing.T) {
			onVirtualTime(t, 1, func(v *hosttest.Virtual, table *Table) {
				w := table.Open(1)
				w.Renew(1)
				table.ask(w, "first")
				fill(table, w)
				r, _ := w.next()
				if !slices.Equal(r.Trees, []string{"/"}) || len(r.Paths) != 0 {
					t.Errorf("it is told to forget %v, %d paths", r.Trees, len(r.Paths))
				}
				if table.ask(w, "another") {
					t.Error("it gets a promise before it has forgotten the others")
				}
				if table.change("first"); len(table.At([]Dentry{at("first")}, 0).pending) != 1 {
					t.Error("a change before that is not recalled")
				}
				w.Acknowledge(r.Number)
				if n, _ := table.Len(); n != 0 || !table.ask(w, "another") {
					t.Errorf("after that it has %d promises, and gets none", n)
				}
				w.Close()
			})
		})
	}
}

// TestPrintAffected: a word about locks comes once for each file, to the session's last watch, and
// needs no lease; beyond the bound, and without a watch, it is lost.
func TestTell(t *testing.T) {
	onVirtualTime(t, 1, func(_ *hosttest.Virtual, table *Table) {
		table.NotifyLocks(1, 7) // nobody hears it
		old, w := table.Open(1), table.Open(1)
		if _, err := w.next(); err != nil {
			t.Error(err)
		}
		for i := range dfs.InodeID(2 * maxBacklog) {
			table.NotifyLocks(1, i)
			table.NotifyLocks(1, i)
		}
		if r, err := w.next(); err != nil || len(r.Locks) != maxBacklog || r.Number != 0 || r.Locks[5] != 5 {
			t.Errorf("%d words with number %d: %v", len(r.GetLocks()), r.GetNumber(), err)
		}
		if r, err := old.next(); err == nil {
			t.Errorf("the former watch hears %v", r)
		}
		w.Close()
		table.NotifyLocks(1, 7)
		if table.Busy() {
			t.Error("somebody waits for a word about locks")
		}
	})
}
