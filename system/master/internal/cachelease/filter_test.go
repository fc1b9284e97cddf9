package cachelease

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/hosttest"
)

// TestFiltersNeverHideNames checks that once the invalidations for a newly created name are
// complete, that name matches the name filter of every client with a valid lease.
func TestFiltersNeverHideNames(t *testing.T) {
	waited, used := 0, 0
	for seed := range uint64(300) {
		onVirtualTime(t, seed, func(v *hosttest.Virtual, table *Table) {
			rng := rand.New(rand.NewPCG(seed, 2))
			var names []string
			clients := make([]*fakeClient, 3)
			ids := make([]uint64, 3)
			filters := make([]*dfs.NameFilter, 3)

			for i := range clients {
				clients[i] = &fakeClient{stream: table.Open(dfs.SessionID(i+1), "")}
			}

			for step := range 200 {
				i := rng.IntN(len(clients))
				switch k := clients[i]; rng.IntN(8) {
				case 0, 1:
					f, id := new(dfs.NameFilter), uint64(step+1)
					for _, name := range names {
						f.Add(dfs.HashName(name))
					}
					if table.GrantNames(k.stream.ID, id, dfs.RootID, f) {
						ids[i], filters[i] = id, f
					}
				case 2:
					names = append(names, fmt.Sprint(step))
					if hash := dfs.HashName(fmt.Sprint(step)); filters[i] != nil {
						filters[i].Add(hash)
						table.AddName(ids[i], hash)
					}
					table.change(fmt.Sprint(step))
				case 3, 4:
					before := k.stream
					k.receive(table)
					if n := len(k.arrived); k.stream != before ||
						(n > 0 && slices.Contains(k.arrived[n-1].Filters, ids[i])) {
						filters[i] = nil
					}
				case 5:
					for _, r := range k.arrived {
						k.stream.Acknowledge(r.Number)
					}
					k.arrived = nil
				case 6:
					k.ping++
					k.pinged = v.Now()
					k.stream.Renew(k.ping)
				case 7:
					_ = v.Sleep(context.Background(), time.Duration(rng.IntN(300))*time.Millisecond)
				}

				for _, name := range names {
					if len(table.At([]Dentry{at(name)}, 0).pending) > 0 {
						waited++
						continue
					}

					for i, k := range clients {
						if filters[i] == nil || !v.Now().Before(k.lease) {
							continue
						}
						used++
						if !filters[i].MayHave(dfs.HashName(name)) {
							panic(fmt.Sprintf("seed %d: a client's filter lacks the existing name %s", seed, name))
						}
					}
				}
			}

			for _, k := range clients {
				k.stream.Close()
			}

			if _ = v.Sleep(context.Background(), 2*lease); len(table.filters)+len(table.filtered)+
				len(table.blocked) != 0 || table.Busy() {
				panic(fmt.Sprintf("seed %d: the table is not empty: %+v", seed, table))
			}
		})
	}

	if waited < 1000 || used < 1000 {
		t.Errorf("too little coverage: %d waits and %d cache hits", waited, used)
	}
}

// TestFiltersAreBounded checks that a stream at its limit loses its oldest filter, and that changes
// to that directory wait for the client's acknowledgement. No filter is granted beyond the table's
// limit.
func TestFiltersAreBounded(t *testing.T) {
	onVirtualTime(t, 1, func(_ *hosttest.Virtual, table *Table) {
		w := table.Open(1, "")
		none := new(dfs.NameFilter)
		w.Renew(1)

		for i := range uint64(maxFiltersPerStream + 1) {
			table.GrantNames(w.ID, i+1, dfs.RootID+dfs.InodeID(i), none)
		}

		table.change("new")
		if r, _ := w.next(); !slices.Equal(r.Filters, []uint64{1}) || len(table.filters) != maxFiltersPerStream ||
			len(table.At([]Dentry{at("new")}, 0).pending) != 1 {
			t.Errorf("%d filters, invalidated %v", len(table.filters), r.Filters)
		}
		if table.GrantNames(w.ID, 2, dfs.RootID, none) {
			t.Error("a filter ID was granted twice")
		}

		for i := range uint64(maxFilters) {
			table.GrantNames(table.Open(dfs.SessionID(i+2), "").ID, i+1000, dfs.InodeID(i), none)
		}

		if len(table.filters) != maxFilters {
			t.Errorf("%d filters", len(table.filters))
		}
		table.End()
	})
}

// TestLinkCountChangeSparesTree checks that a change of a directory's link count invalidates its
// status but not its descendants.
func TestLinkCountChangeSparesTree(t *testing.T) {
	onVirtualTime(t, 1, func(_ *hosttest.Virtual, table *Table) {
		w := table.Open(1, "")
		invalidate := func(c Change) string {
			table.Invalidate([]Change{c})
			r, _ := w.next()
			return fmt.Sprint(r.GetPaths(), r.GetTrees())
		}

		table.grantFile(w, "file")
		if got := invalidate(Change{Count: true}); got != "[] []" {
			t.Errorf("a client that only traversed the directory received %s", got)
		}

		table.Grant(w.ID, dfs.Root, []Dentry{{}}, true)
		table.grantFile(w, "file")
		if got := invalidate(Change{Count: true}); got != "[/] []" {
			t.Errorf("a client with the directory's status received %s", got)
		}
		if got := invalidate(Change{}); got != "[] [/]" {
			t.Errorf("after a change of the directory itself, the client received %s", got)
		}
		w.Close()
	})
}
