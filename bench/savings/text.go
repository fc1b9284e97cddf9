package savings

import (
	"fmt"
	"math"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/workloads/trace"
)

func count[N int | int64](n N) string { return plot.Number(float64(n)) }

// unitOf returns the largest unit of which bytes has at least one.
func unitOf(bytes int64) (name string, size float64) {
	names := []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"}
	for size = 1; float64(bytes) >= 1024*size; size *= 1024 {
		names = names[1:]
	}
	return names[0], size
}

func size(bytes int64) string {
	name, unit := unitOf(bytes)
	return plot.Number(float64(bytes)/unit) + " " + name
}

func dollars(x float64) string {
	switch {
	case x < 0:
		return "-" + dollars(-x)
	case x < 100:
		return fmt.Sprintf("$%.2f", x)
	}
	return "$" + plot.Number(x)
}

// Saves reports whether any of the caches costs less than none.
func (r *Report) Saves() bool { return r.Cheapest().Cost.Total < r.NoCache.Cost.Total }

func (r *Report) answer() string {
	best := r.Cheapest()
	with, without := best.Cost.Total, r.NoCache.Cost.Total
	switch {
	case r.Saves():
		return fmt.Sprintf("Forebay would save %s a month (%.0f%%) with a cache of %s: %s instead of %s.",
			dollars(without-with), math.Floor(100*(1-with/without)), size(best.CacheBytes), dollars(with),
			dollars(without))
	case with == without:
		return "Forebay would save nothing at these prices."
	}

	return fmt.Sprintf("Forebay would cost %s a month more, even with the best of these caches (%s): %s instead of %s.",
		dollars(with-without), size(best.CacheBytes), dollars(with), dollars(without))
}

// Summary describes the trace.
func (r *Report) Summary() string {
	return fmt.Sprintf("The log has %s requests in %v, to %s objects with %s. Costs extend its pace to a month.",
		count(r.NoCache.Store.Requests()), r.Duration.Round(time.Second), count(r.Objects), size(r.DataBytes))
}

func assumptions(plan *trace.Plan, c Config, unchanged Traffic) []string {
	interval := c.SyncInterval.String()
	if c.SyncInterval == dfs.SyncAuto {
		interval = "auto"
	} else if c.SyncInterval < 0 {
		interval = "never"
	}

	all := []string{
		"Prefetching is not modeled. It raises the hit ratio, and can fetch data that is never read: up to eight " +
			"small objects for each one that is read, and the next parts of an object that is read in ranges.",
		"The bucket holds only the objects that the log names. Others make listings longer.",
		revalidationFormula,
		"All reads and writes go through one under-store mount, with the sync interval " +
			interval + " and otherwise the default settings.",
		"The cache starts empty. A month's cost repeats that start, so a short log understates the savings.",
		fmt.Sprintf("Prices: $%v per 1,000 GETs or HEADs, $%v per 1,000 LISTs or PUTs, $%v per GB from the store, "+
			"$%v per GB-month of cache, and $%v a month for servers. Faster reads are not priced.",
			c.Prices.Get, c.Prices.List, c.Prices.Transfer, c.Prices.Cache, c.Prices.Servers),
	}

	note := func(n int, what, assumption string) {
		if n > 0 {
			all = append(all, fmt.Sprintf("%s: %s. %s", what, count(n), assumption))
		}
	}

	note(plan.UnknownOffsets, "Ranged reads without an offset", "Each is assumed to follow the previous read of its "+
		"object. Repeated ranges, such as footers, would cost less, and scattered ones more requests.")
	note(plan.UnknownSizes, "Reads without a size", "Each is assumed to read what is known of its object.")
	note(plan.Contradictions, "Requests that found an object changed without a logged write",
		"Each such version counts as a separate object.")
	note(int(unchanged.Requests()), "Requests that are charged the same with and without a cache",
		"They include failures, copies, ACLs and the later pages of listings.")
	return all
}

// table has a header in its first row.
type table struct {
	Title string
	Rows  [][]string
}

func (r *Report) sizeTable() table {
	rows := [][]string{{"cache", "hit ratio", "store requests", "from the store", "cost a month", "saved a month"}}
	for _, e := range append([]Estimate{r.NoCache}, r.Caches...) {
		rows = append(rows, []string{
			size(e.CacheBytes), fmt.Sprintf("%.1f%%", 100*e.HitRatio), count(e.Store.Requests()), size(e.Store.Bytes),
			dollars(e.Cost.Total), dollars(r.NoCache.Cost.Total - e.Cost.Total),
		})
	}

	rows[1][0] = "none"
	return table{"By cache size", rows}
}

func trafficHeader(last string) []string {
	return []string{"", "GET", "HEAD", "LIST", "PUT", "DELETE", "from the store", last}
}

func (t Traffic) row(name, last string) []string {
	return []string{
		name, count(t.Gets), count(t.Heads), count(t.Lists), count(t.Puts), count(t.Deletes), size(t.Bytes), last,
	}
}

func (r *Report) causeTable() table {
	e := r.Cheapest()
	row := func(name string, t Traffic) []string {
		return t.row(name, dollars(r.Prices.monthly(t, r.Duration, 0).Total))
	}
	return table{"Where the money goes with " + size(e.CacheBytes), [][]string{
		trafficHeader("cost a month"),
		row("misses", e.Fetches),
		row("lookups and revalidation", e.Metadata),
		row("writes and removals", e.Writes),
		row("health checks", e.Health),
		row("unaffected requests", e.Unchanged),
		{"cache storage and servers", "", "", "", "", "", "", dollars(e.Cost.Cache)},
		e.Store.row("total with Forebay", dollars(e.Cost.Total)),
		row("total without", r.NoCache.Store),
	}}
}

func (c *Comparison) table() table {
	title := fmt.Sprintf(
		"Against a real replay with %s, the prediction is off by %+.1f%% in requests, %+.1f%% in bytes",
		size(c.CacheBytes), 100*c.RequestError(), 100*c.ByteError())
	if c.FellBehind() && !c.Agrees() {
		title += fmt.Sprintf(". Operations took %v or more, so this machine may be too busy for the log",
			c.Delay.Round(time.Second))
	}

	return table{title, [][]string{
		trafficHeader("all requests"),
		c.Predicted.row("predicted", count(c.Predicted.Requests())),
		c.Measured.row("measured", count(c.Measured.Requests())),
	}}
}

// String formats the comparison for a terminal.
func (c *Comparison) String() string { return c.table().String() }

func (t table) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s:\n", t.Title)
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', tabwriter.AlignRight)
	for _, row := range t.Rows {
		fmt.Fprintln(w, strings.Join(row, "\t")+"\t")
	}

	_ = w.Flush() // A Builder cannot fail.
	return b.String()
}

func (r *Report) tables() []table {
	all := []table{r.sizeTable(), r.causeTable()}
	if r.Replay != nil {
		all = append(all, r.Replay.table())
	}
	return all
}

// String formats the report for a terminal.
func (r *Report) String() string {
	parts := []string{r.Answer, r.Summary() + "\n"}
	for _, t := range r.tables() {
		parts = append(parts, t.String())
	}
	return strings.Join(parts, "\n") + "\nAssumptions:\n- " + strings.Join(r.Assumptions, "\n- ") + "\n"
}
