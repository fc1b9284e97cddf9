package metacache

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestDirectory applies random pages, lookups, changes and evictions to a directory. Whatever that
// then claims to know must be true.
func TestDirectory(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	truth := map[string]dfs.CompactStatus{}
	d := new(directory)
	d.forgetEntries()
	randomName := func() string { return fmt.Sprintf("%03d", rng.IntN(200)) }

	found, absences := 0, 0
	for step := range 100_000 {
		switch name := randomName(); rng.IntN(20) {
		case 0:
			page, last := part{after: name[:rng.IntN(4)], fill: listed + fill(rng.IntN(2))}, ""
			for _, next := range slices.Sorted(maps.Keys(truth)) {
				if len(page.entries) == 20 {
					last = page.entries[19].status.Name()
				} else if next > page.after {
					page.entries = append(page.entries, entry{status: truth[next]})
				}
			}
			d.putPage(page, last)
		case 1:
			d.changeOne(truth, name, dfs.Compact(&dfs.FileStatus{Path: dfs.Root.Join(name), Length: int64(step)}))
		case 2:
			d.changeOne(truth, name, dfs.CompactStatus{})
		case 3, 4:
			if s, exists := truth[name]; exists {
				d.put(entry{status: s})
			} else {
				d.remove(name)
			}
		case 5:
			if rng.IntN(3) == 0 {
				d.evictPart(rng.IntN(len(d.parts)))
			} else if rng.IntN(100) == 0 {
				d.forgetAbsence()
			}
		default:
			switch e, absent := d.find(name); {
			case absent && !truth[name].HasStatus():
				absences++
			case absent, e != nil && e.status.HasStatus() && e.status != truth[name]:
				t.Fatalf("step %d: the directory is wrong about %s", step, name)
			case e != nil:
				found++
			}
		}
	}

	bytes := 0
	for _, p := range d.parts {
		bytes += p.bytes()
	}
	if bytes != d.bytes || found < 10_000 || absences < 5000 {
		t.Errorf("%d bytes are counted as %d; %d names were found and %d absent", bytes, d.bytes, found, absences)
	}
}

// changeOne sets the status of a name, or removes it if s is zero, and invalidates it.
func (d *directory) changeOne(truth map[string]dfs.CompactStatus, name string, s dfs.CompactStatus) {
	truth[name] = s
	if !s.HasStatus() {
		delete(truth, name)
	}
	d.invalidate(name)
}
