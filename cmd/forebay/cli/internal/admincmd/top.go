package admincmd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/exitcode"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

const minTopInterval = 100 * time.Millisecond

// TopCommand returns the top command.
func TopCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	var interval time.Duration
	var count int
	cmd := &cobra.Command{
		Use: "top", Short: "Show live throughput, hit ratio and hot files", Args: cobra.NoArgs,
		Long: `Show what the cluster is serving: reads from the cache and from under stores, writes, metadata
operations, the busiest workers, and the files that are read most. Press Ctrl-C to quit.

The figures come from the workers' heartbeats, so they change once a second. A file that a FUSE
mount opens for passthrough counts as read in full. Reads that the kernel's page cache serves are
not counted.

If the output is not a terminal, each update is appended. With --json, each is one line.`,
		Example: "  forebay top\n  forebay top -n 1 --json | jq .hotFiles",
		RunE: dialer.OnMasters(func(ctx context.Context, m *admin.Masters, _ []string) error {
			if interval < minTopInterval || count < 0 {
				return dfs.Errorf(dfs.InvalidArgument, "parse flags", "",
					"want an --interval of at least %v, and a --count of at least 0", minTopInterval)
			}
			return runTop(ctx, con, h, m, interval, count)
		}),
	}

	cmd.Flags().DurationVarP(&interval, "interval", "d", time.Second, "`time` between updates")
	cmd.Flags().IntVarP(&count, "count", "n", 0, "exit after this `number` of updates; 0 runs until Ctrl-C")
	return cmd
}

// runTop prints count updates, or continues until ctx ends if count is 0. After the first update,
// it prints errors that mean the cluster is unavailable, and keeps running.
func runTop(
	ctx context.Context, con *console.Console, h host.Host, m *admin.Masters, interval time.Duration, count int,
) error {
	redraw := console.IsTerminal(con.Out) && !con.AsJSON() && count != 1
	for shown := 0; ; {
		activity, err := m.Activity(ctx)
		if err != nil && exitcode.Of(err) == exitcode.Unavailable {
			err = dfs.Errorf(dfs.Unavailable, "get activity", "", "no leader responds: run 'forebay admin doctor'")
		}

		switch {
		case shown > 0 && ctx.Err() != nil:
			return nil
		case err != nil && (shown == 0 || exitcode.Of(err) != exitcode.Unavailable):
			return err
		case redraw:
			con.Printf("\x1b[H\x1b[2J") // Move to the top left, and clear the screen.
		case shown > 0 && !con.AsJSON():
			con.Printf("\n")
		}

		if err != nil {
			_ = con.Buffered.Flush() // The Flush below reports the error.
			con.PrintError(err)
			err = nil
		} else if con.AsJSON() {
			activity.History = activity.History[:0]
			err = json.NewEncoder(con.Buffered).Encode(activity)
		} else {
			err = printActivity(con, activity, topRows(con))
		}

		shown++
		if cmp.Or(err, con.Buffered.Flush()) != nil || shown == count {
			return cmp.Or(err, con.Buffered.Flush())
		}

		if h.Sleep(ctx, interval) != nil {
			return nil
		}
	}
}

// topRows returns how many workers, and how many files, fit on the screen.
func topRows(con *console.Console) int {
	const otherLines = 12
	if f, ok := con.Out.(*os.File); ok {
		if _, height, err := term.GetSize(int(f.Fd())); err == nil && height > 0 {
			return max((height-otherLines)/2, 1)
		}
	}
	return 20
}

func printActivity(con *console.Console, activity *admin.Activity, rows int) error {
	now := activity.Now
	con.Printf("%s   %d workers   %.0f metadata operations/s\n", now.Time.Local().Format(time.TimeOnly),
		len(activity.Workers), now.OperationsPerSecond)
	con.Printf("read %s (cache %s, store %s)   hit ratio %s   write %s\n", rateText(ReadRate(now)),
		rateText(now.CacheBytesPerSecond), rateText(now.StoreBytesPerSecond), hitRatioText(now),
		rateText(now.WriteBytesPerSecond))
	if len(activity.History) > 1 {
		con.Printf("%s\n", readHistory(activity.History))
	}

	con.Printf("\n")
	slices.SortStableFunc(activity.Workers, func(x, y admin.WorkerActivity) int {
		return cmp.Compare(ReadRate(y.Rates)+y.Rates.WriteBytesPerSecond, ReadRate(x.Rates)+x.Rates.WriteBytesPerSecond)
	})

	err := con.Table("WORKER\tCACHE\tSTORE\tHIT RATIO\tWRITE", func(row func(...any)) {
		for _, w := range activity.Workers[:min(len(activity.Workers), rows)] {
			row(w.Address, rateText(w.Rates.CacheBytesPerSecond), rateText(w.Rates.StoreBytesPerSecond),
				hitRatioText(w.Rates), rateText(w.Rates.WriteBytesPerSecond))
		}
	})
	if err != nil || len(activity.HotFiles) == 0 {
		return err
	}

	con.Printf("\n")
	return con.Table("READ\tFILE", func(row func(...any)) {
		for _, f := range activity.HotFiles[:min(len(activity.HotFiles), rows)] {
			row(rateText(f.BytesPerSecond), f.Path)
		}
	})
}

// ReadRate returns the bytes read per second, from the cache and the under stores.
func ReadRate(r admin.Rates) float64 { return r.CacheBytesPerSecond + r.StoreBytesPerSecond }

func rateText(bytesPerSecond float64) string {
	return console.BytesText(int64(bytesPerSecond), true) + "/s"
}

func hitRatioText(r admin.Rates) string {
	if ReadRate(r) == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f%%", 100*r.CacheBytesPerSecond/ReadRate(r))
}

// readHistory draws the read throughput of the last three minutes as a line of bars.
func readHistory(history []admin.Rates) string {
	history = history[max(len(history)-36, 0):]
	bars, peak := []rune("▁▂▃▄▅▆▇█"), 0.0
	for _, r := range history {
		peak = max(peak, ReadRate(r))
	}

	var line []rune
	for _, r := range history {
		line = append(line, bars[int(ReadRate(r)/max(peak, 1)*float64(len(bars)-1))])
	}

	return fmt.Sprintf("%s  reads since %s, peak %s", string(line), history[0].Time.Local().Format(time.TimeOnly),
		rateText(peak))
}
