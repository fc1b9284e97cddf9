//go:build e2e

package costs

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

var (
	update   = flag.Bool("update", false, "rewrite the cells that have changed")
	allCells = flag.Bool("cells", false, "log the items of all cells, and not only of those that have changed")
)

const (
	// maxRounds is the number of rounds after which a difference from the table is real.
	maxRounds = 6
	// quietTime is how long a directory must be unchanged before the leader grants full leases.
	quietTime = time.Second
	// reportTime is the pause before each sample from the second round on. A client reports a read
	// after 100 ms, which on a machine of just the wrong speed is always within the next sample.
	reportTime = 120 * time.Millisecond
	// saveTime is how long the leader may take to log the time of a listing.
	saveTime = 1200 * time.Millisecond
)

type column int

const (
	fuseRequests column = iota
	leaderCalls
	workerCalls
	journalEntries
	diskSyncs
	storeRequests
	allocations
	diskBytes
	columns
)

var columnNames = [columns]string{
	"FUSE requests", "leader calls", "worker calls", "journal entries", "disk syncs", "store requests",
	"allocations", "disk bytes",
}

func (c column) String() string { return columnNames[c] }

// item is a part of a column: a kind of request, a process, or a place on the disk.
type item struct {
	column column
	name   string
}

const goClientProcess = "client"

// unrelated lists the items that are left out, because their number does not follow from the
// operations. The kernel and the clients send theirs in batches or after a delay, and most others
// are periodic. A worker syncs its tier's directory the first time that it uses a subdirectory.
var unrelated = map[column][]string{
	fuseRequests: {"forget", "batch_forget", "interrupt"},
	leaderCalls:  {"Heartbeat", "note_access"},
	workerCalls:  {"ReportLocalReads"},
	diskSyncs:    {"w1", "w1/cluster.seen.new", "w1/tier", "w1/tier/tier.probe"},
	diskBytes:    {"w1/cluster.seen.new", "w1/tier/tier.probe"},
}

// periodic lists the items that are usually periodic, but that a change could add to an operation.
// They count if every sample of a small file has them.
var periodic = map[column][]string{
	leaderCalls: {"Mounts", "Lease", "keep_alive", "list_workers"},
	diskSyncs:   {"m1/journal", "m1/metadata"},
}

// These are about what an idle cluster allocates in a second, and what a report of reads allocates.
// They are subtracted from the samples of large files, which last too long to be undisturbed.
var (
	idlePerSecond = counts{{allocations, "master"}: 590, {allocations, "worker"}: 160, {allocations, "mount"}: 90}
	perReport     = counts{{allocations, "worker"}: 90, {allocations, "mount"}: 90, {allocations, goClientProcess}: 90}
)

type counts map[item]float64

// add adds a multiple of other to c.
func (c counts) add(other counts, factor float64) {
	for i, n := range other {
		c[i] += factor * n
	}
}

// total returns the sum of a column, and a description of its items.
func (c counts) total(of column) (sum float64, items string) {
	var parts []string
	for i, n := range c {
		if i.column == of && math.Round(n) != 0 && !slices.Contains(unrelated[of], i.name) {
			sum += n
			parts = append(parts, fmt.Sprintf("%s %.0f", i.name, n))
		}
	}

	slices.Sort(parts)
	return math.Round(sum), strings.Join(parts, ", ")
}

// typical returns the cost of an undisturbed sample. Timers and periodic work only add to a sample,
// and on a slow machine they add allocations to most, so those are minima. So are all items of
// large files, which have few samples. The others are lower quartiles, which also ignores a sample
// that has missed some deferred work.
func typical(samples []counts, large bool) counts {
	result := counts{}
	for _, s := range samples {
		maps.Copy(result, s)
	}

	for i := range result {
		var values []float64
		for _, s := range samples {
			values = append(values, s[i])
		}

		slices.Sort(values)
		isPeriodic := slices.Contains(periodic[i.column], i.name)
		switch {
		case large && isPeriodic:
			result[i] = 0
		case large || isPeriodic || i.column == allocations:
			result[i] = values[0]
		default:
			result[i] = values[len(values)/4]
		}
	}
	return result
}

// measurement collects the samples of one row of one table.
type measurement struct {
	row
	table    string
	fs       fileSystem
	recorded [columns]float64
	samples  map[int][]counts // by the size of the file

	taken   int           // the number of samples
	elapsed time.Duration // in all samples together
}

// prepare makes the files for one round, and returns their paths by size.
func (m *measurement) prepare(c *cluster) map[int][]string {
	if m.large {
		return map[int][]string{shorterBytes: m.paths(c, 1, shorterBytes), longerBytes: m.paths(c, 1, longerBytes)}
	}
	return map[int][]string{smallBytes: m.paths(c, samplesPerRound, smallBytes)}
}

// sample measures the operation once.
func (m *measurement) sample(c *cluster, path string, sizeBytes int, pause time.Duration) {
	if m.creates {
		_, err := c.setup.LoadMetadata(c.Context(), string(dfs.Path(path).Parent()), false)
		c.must(err)
	}
	if m.creates && m.large { // The leader logs the time of that listing later, and a long sample would include it.
		time.Sleep(saveTime)
	}

	name, err := m.fs.enter(path)
	c.must(err)
	if m.before != nil {
		c.must(m.before(m.fs, name, sizeBytes))
	}

	time.Sleep(pause)
	cost, elapsed := c.measure(func() error { return m.run(m.fs, name, sizeBytes) })
	if m.large {
		cost.add(idlePerSecond, -elapsed.Seconds())
		cost.add(perReport, -cost[item{workerCalls, "ReportLocalReads"}])
	}

	if _, ok := m.fs.(mounted); ok {
		delete(cost, item{allocations, goClientProcess})
	} else {
		delete(cost, item{allocations, "mount"})
	}
	m.samples[sizeBytes] = append(m.samples[sizeBytes], cost)
	m.taken++
	m.elapsed += elapsed
}

// cost returns the row's cost, without the allocations of the measurement itself.
func (m *measurement) cost(overhead counts) counts {
	cost := counts{}
	if m.large {
		// Extend the line through the two sizes, so that the fixed part counts once.
		const steps = float64(1<<30-shorterBytes) / (longerBytes - shorterBytes)
		cost.add(typical(m.samples[shorterBytes], true), 1-steps)
		cost.add(typical(m.samples[longerBytes], true), steps)
	} else {
		cost = typical(m.samples[smallBytes], false)
	}

	for i := range cost {
		if i.column == allocations {
			cost[i] -= overhead[i]
		}
	}
	return cost
}

// changed returns the columns in which cost is above or below the table by more than the tolerance.
func (m *measurement) changed(cost counts) (changed []column) {
	for col := range columns {
		if now, _ := cost.total(col); math.Abs(now-m.recorded[col]) > m.tolerance(col) {
			changed = append(changed, col)
		}
	}
	return changed
}

func (m *measurement) tolerance(of column) float64 {
	recorded := m.recorded[of]
	switch {
	case recorded == 0:
		return 0
	case of == allocations && m.large: // Extrapolation multiplies the noise by about twenty.
		const samplesPerGiB = 1 << 30 / ((shorterBytes + longerBytes) / 2)
		return max(0.25*recorded, 10_000) + samplesPerGiB*m.periodicAllocations()
	case of == allocations:
		return max(0.1*recorded, 25) + m.periodicAllocations()
	case of == diskBytes: // The journal's numbers get longer as the test runs.
		return 0.1 * recorded
	case m.large:
		return 0.05 * recorded
	}
	return 0
}

// periodicAllocations estimates what periodic work allocates during an average sample. That is
// next to nothing for a small file on a quiet machine. On a slow one, no sample may be free of it.
func (m *measurement) periodicAllocations() float64 {
	rate, _ := idlePerSecond.total(allocations)
	return rate * m.elapsed.Seconds() / float64(m.taken)
}

// report fails the test for each cell that has changed. With -update, it records them instead.
func (m *measurement) report(t *testing.T, cost counts) {
	changed := m.changed(cost)
	for col := range columns {
		now, items := cost.total(col)
		text := fmt.Sprintf("%s: %s: %v: was %.0f, is %.0f (%s)", m.table, m.name, col, m.recorded[col], now, items)

		switch {
		case slices.Contains(changed, col) && *update:
			m.recorded[col] = now
			t.Log(text)
		case slices.Contains(changed, col):
			t.Error(text)
		case *allCells && now != 0:
			t.Log(text)
		}
	}
}

func TestMain(m *testing.M) {
	remotestore.RunIfChild()
	os.Exit(m.Run())
}

// TestCosts checks that each operation costs what docs/reference/costs.md says.
func TestCosts(t *testing.T) {
	testenv.NeedRoot(t) // to install a seccomp filter
	testenv.NeedFUSE(t)

	page := readPage(t)
	c := startCluster(t)
	t.Chdir(".") // This restores the directory, which mounted.enter changes.

	var all []*measurement
	for _, table := range []struct {
		title string
		fs    fileSystem
	}{
		{"Through a mount", mounted{c}},
		{"Through the Go client", goClient{c}},
	} {
		for _, r := range rows {
			all = append(all, &measurement{
				row: r, table: table.title, fs: table.fs,
				recorded: page.row(table.title, r.name), samples: map[int][]counts{},
			})
		}
	}

	overhead := sampleAll(c, all)
	for _, m := range all {
		m.report(t, m.cost(overhead))
		page.setRow(m.table, m.name, m.recorded)
	}

	if *update {
		page.write()
	} else if t.Failed() {
		t.Log("If that is intended, run `make costs` and commit docs/reference/costs.md.")
	}
}

// sampleAll takes samples in rounds. A row gets more rounds while it differs from the table, and
// keeps all of its samples. sampleAll returns the cost of measuring an empty operation.
func sampleAll(c *cluster, all []*measurement) (overhead counts) {
	var empty []counts
	var pause time.Duration
	pending := all
	for round := 1; round <= maxRounds && len(pending) > 0; round++ {
		empty = append(empty, sampleRound(c, pending, pause)...)
		overhead = typical(empty, false)

		pause = reportTime
		pending = nil
		for _, m := range all {
			changed := m.changed(m.cost(overhead))
			if len(changed) == 0 {
				continue
			}

			pending = append(pending, m)
			if *allCells {
				c.Logf("after round %d: %s: %s differs in %v", round, m.table, m.name, changed)
			}
		}
	}
	return overhead
}

// sampleRound samples rows with new files and new clients, which have learned nothing from earlier
// rounds. It pauses before each sample. It returns samples of an empty operation.
func sampleRound(c *cluster, pending []*measurement, pause time.Duration) (empty []counts) {
	paths := map[*measurement]map[int][]string{}
	for _, m := range pending {
		paths[m] = m.prepare(c)
	}

	stop := c.startClients()
	defer stop()

	for _, fs := range []fileSystem{mounted{c}, goClient{c}} {
		// Open the sessions and connections.
		name, err := fs.enter(cachedFiles(c, 1, smallBytes)[0])
		c.must(errors.Join(err, fs.read(name, smallBytes), fs.write(name+".new", smallBytes)))
	}

	time.Sleep(quietTime)
	for _, m := range pending {
		for _, size := range slices.Sorted(maps.Keys(paths[m])) {
			for _, path := range paths[m][size] {
				m.sample(c, path, size, pause)
			}
		}

		cost, _ := c.measure(func() error { return nil })
		empty = append(empty, cost)
	}
	return empty
}
