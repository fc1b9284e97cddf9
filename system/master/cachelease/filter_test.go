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

// TestNobodyMissesAName (INV-3, INV-5): when nothing is recalled at a name that is there, no client
// with a lease has a filter without it.
func TestNobodyMissesAName(t *testing.T) {
	waited, used := 0, 0
	for seed := range uint64(300) {
		onVirtualTime(t, seed, func(v *hosttest.Virtual, table *Table) {
			rng := rand.New(rand.NewPCG(seed, 2))
			var names []string
			keepers, ids, filters := make([]*keeper, 3), make([]uint64, 3), make([]*dfs.NameFilter, 3)
			for i := range keepers {
				keepers[i] = &keeper{w: table.Open(dfs.SessionID(i + 1))}
			}
			for step := range 200 {
				i := rng.IntN(len(keepers))
				switch k := keepers[i]; rng.IntN(8) {
				case 0, 1:
					f, id := new(dfs.NameFilter), uint64(step+1)
					for _, name := range names {
						f.Add(dfs.HashName(name))
					}
					if table.GrantNames(k.w.ID, id, dfs.RootID, f) {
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
					before := k.w
					k.take(table)
					if n := len(k.arrived); k.w != before || n > 0 && slices.Contains(k.arrived[n-1].Filters, ids[i]) {
						filters[i] = nil
					}
				case 5:
					for _, r := range k.arrived {
						k.w.Acknowledge(r.Number)
					}
					k.arrived = nil
				case 6:
					k.ping++
					k.pinged = v.Now()
					k.w.Renew(k.ping)
				case 7:
					_ = v.Sleep(context.Background(), time.Duration(rng.IntN(300))*time.Millisecond)
				}
				for _, name := range names {
					if len(table.At([]Dentry{at(name)}, 0).pending) > 0 {
						waited++
						continue
					}
					for i, k := range keepers {
						if filters[i] == nil || !v.Now().Before(k.lease) {
							continue
						}
						if used++; !filters[i].MayHave(dfs.HashName(name)) {
							panic(fmt.Sprintf("seed %d: a client says that %s is not there", seed, name))
						}
					}
				}
			}
			for _, k := range keepers {
				k.w.Close()
			}
			if _ = v.Sleep(context.Background(), 2*lease); len(table.filters)+len(table.filtered)+
				len(table.blocked) != 0 || table.Busy() {
				panic(fmt.Sprintf("seed %d: something is left: %+v", seed, table))
			}
		})
	}
	if waited < 1000 || used < 1000 {
		t.Errorf("%d waits and %d uses are too few to tell anything", waited, used)
	}
}

// TestFiltersAreBounded: a watch's oldest makes room, and holds up its directory until the client
// has heard of that; beyond the table's bound none is given.
func TestFiltersAreBounded(t *testing.T) {
	onVirtualTime(t, 1, func(_ *hosttest.Virtual, table *Table) {
		w, none := table.Open(1), new(dfs.NameFilter)
		w.Renew(1)
		for i := range uint64(maxFiltersPerStream + 1) {
			table.GrantNames(w.ID, i+1, dfs.RootID+dfs.InodeID(i), none)
		}
		table.change("new")
		if r, _ := w.next(); !slices.Equal(r.Filters, []uint64{1}) || len(table.filters) != maxFiltersPerStream ||
			len(table.At([]Dentry{at("new")}, 0).pending) != 1 {
			t.Errorf("%d filters, and broken are %v", len(table.filters), r.Filters)
		}
		if table.GrantNames(w.ID, 2, dfs.RootID, none) {
			t.Error("a number is given twice")
		}
		for i := range uint64(maxFilters) {
			table.GrantNames(table.Open(dfs.SessionID(i+2)).ID, i+1000, dfs.InodeID(i), none)
		}
		if len(table.filters) != maxFilters {
			t.Errorf("%d filters", len(table.filters))
		}
		table.End()
	})
}

// TestCountLeavesTheTree: a new directory changes the links of its parent, and nothing of what else
// is in there.
func TestCountLeavesTheTree(t *testing.T) {
	onVirtualTime(t, 1, func(_ *hosttest.Virtual, table *Table) {
		w := table.Open(1)
		told := func(c Change) string {
			table.Invalidate([]Change{c})
			r, _ := w.next()
			return fmt.Sprint(r.GetPaths(), r.GetTrees())
		}
		table.ask(w, "file")
		if got := told(Change{Count: true}); got != "[] []" {
			t.Errorf("who has only gone through the directory is told %s", got)
		}
		table.Grant(w.ID, dfs.Root, []Dentry{{}}, true)
		table.ask(w, "file")
		if got := told(Change{Count: true}); got != "[/] []" {
			t.Errorf("who has its status is told %s", got)
		}
		if got := told(Change{}); got != "[] [/]" {
			t.Errorf("of its next change he is told %s", got)
		}
		w.Close()
	})
}
