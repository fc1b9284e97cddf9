package lab

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/clients"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/record"
)

// clientsCommand prints its table when no client saw an error, and writes results only then.
// The phases of work last as long as --for says. A pause longer than that would leave clients without any operation,
// whose latencies nobody would miss in the table.
func clientsCommand() *cobra.Command {
	cfg := clients.Config{Statuses: 1_000_000}
	var out, profile string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "clients",
		Short: "let thousands of clients work on one master and one worker, and see what they need",
		Long: `Starts a master, a worker and many clients, each with a session, a subscription and work of its own, whose answers it checks. Prints latencies, how evenly
the clients are served, and the memory, descriptors and goroutines of both servers. Any error makes the command fail.

Clients share connections and streams to the master, as the threads of an application do. With --connections 0 each has its own, one to each server, as far as the
descriptors of this process go.`,
		Example: `  forebay-lab clients --out results
  forebay-lab clients --clients 9000 --connections 0
  forebay-lab clients --clients 1000 --pause 100ms --json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cfg.Clients < 1 || cfg.Connections < 0 || cfg.For <= 0 || cfg.Pause <= 0 || cfg.Pause > cfg.For {
				return fmt.Errorf("clients: %d clients on %d connections, an operation each %v for %v: want at least 1 client, and a phase in which each has a turn",
					cfg.Clients, cfg.Connections, cfg.Pause, cfg.For)
			}
			if cfg.Stragglers < 0 || cfg.Stragglers > 200 { // each holds one of the worker's 512 places for writes, and a page
				return fmt.Errorf("clients: %d stragglers: want 0 to 200", cfg.Stragglers)
			}
			if cfg.Subscribed < 0 || cfg.Subscribed > cfg.Clients {
				cfg.Subscribed = cfg.Clients
			}
			stop, err := startProfile(profile)
			if err != nil {
				return err
			}
			defer func() { _ = stop() }() // of the clients
			cfg.Rec = record.New("clients", cmd.ErrOrStderr())
			report, err := clients.Run(cmd.Context(), cfg)
			if err != nil {
				return err
			}
			table := clientsTable(report)
			cfg.Rec.Note("%d clients on %d connections to each server; streams to the master are shared: %v", report.Clients, report.Connections, !cfg.OwnStreams && cfg.Connections > 0)
			cfg.Rec.Note("%d of them subscribe to statuses; %d slow and as many dead ones join at the end", cfg.Subscribed, cfg.Stragglers)
			for _, p := range report.Phases {
				cfg.Rec.Note("%s: the master has %d watches at its end", p.Name, p.Master.Watches)
			}
			if asJSON {
				err = writeJSON(cmd.OutOrStdout(), report)
			} else {
				_, err = fmt.Fprint(cmd.OutOrStdout(), table)
			}
			if err != nil || out == "" {
				return err
			}
			dir, err := clientsResults(out, cfg.Rec, report, table)
			fmt.Fprintln(cmd.ErrOrStderr(), "clients: written to", dir)
			return err
		},
	}
	binaryFlag(cmd, &cfg.Binary)
	f := cmd.Flags()
	f.IntVar(&cfg.Clients, "clients", 30_000, "that work at the same time")
	f.IntVar(&cfg.Connections, "connections", 100, "to each server, shared by all clients; 0: each client has its own")
	f.IntVar(&cfg.Subscribed, "subscribed", -1, "clients that keep statuses, with a watch at the master; -1: all")
	f.BoolVar(&cfg.OwnStreams, "own-streams", false, "clients that share a connection do not share their streams to the master")
	f.IntVar(&cfg.Stragglers, "stragglers", 32, "slow clients, and as many dead ones, that join for a last phase; 0: none")
	f.DurationVar(&cfg.Pause, "pause", 10*time.Second, "between the operations of one client, in the phase at a pace")
	f.DurationVar(&cfg.For, "for", 20*time.Second, "length of each phase of work")
	f.StringVar(&cfg.Profiles, "profiles", "", "folder for heap and goroutine profiles of the servers, taken at the end")
	f.StringVar(&profile, "cpuprofile", "", "write the clients' CPU profile to this `file`")
	f.StringVar(&out, "out", "", "folder to write the manifest, raw data, report and picture into (default: print only)")
	f.BoolVar(&asJSON, "json", false, "print the report as JSON")
	return cmd
}

// clientsTable has a row for each phase, then what the servers needed at its end.
// The last two columns are of the clients that were served best and worst: a fair server has both close together.
func clientsTable(r *clients.Report) string {
	var b strings.Builder
	ms := func(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
	fmt.Fprintf(&b, "%d clients on %d connections to each server, 0 errors\n\n", r.Clients, r.Connections)
	fmt.Fprintf(&b, "%-28s %10s %10s %10s %10s %17s %21s\n", "phase", "operations", "median ms", "p99 ms", "most ms", "ops of a client", "mean ms of a client")
	for _, p := range r.Phases {
		fmt.Fprintf(&b, "%-28s %10d %10.1f %10.1f %10.1f %8d to %5d %10.1f to %7.1f\n", p.Name, p.Operations, ms(p.Median), ms(p.P99), ms(p.Max),
			p.Least, p.Most, ms(p.Fastest), ms(p.Slowest))
	}
	fmt.Fprintf(&b, "\n%-28s %10s %12s %12s\n", "at its end", "memory MB", "descriptors", "goroutines")
	row := func(name string, u clients.Usage) {
		fmt.Fprintf(&b, "%-28s %10.0f %12d %12d\n", name, float64(u.MemoryBytes)/1e6, u.Descriptors, u.Goroutines)
	}
	row("master before", r.Idle)
	for _, p := range r.Phases {
		row("master, "+p.Name, p.Master)
		row("worker, "+p.Name, p.Worker)
	}
	return b.String()
}

// clientsResults adds the report, its table and the latencies' distribution to what the recorder writes.
// The report has no single latencies: those are in the picture.
func clientsResults(out string, rec *record.Recorder, r *clients.Report, table string) (string, error) {
	dir, err := rec.Write(out)
	if err != nil {
		return dir, err
	}
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return dir, err
	}
	for name, content := range map[string]string{"report.json": string(text) + "\n", "clients.txt": table} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644); err != nil {
			return dir, err
		}
	}
	// The phase at a pace: in the others latencies are those of a queue that the clients themselves have made.
	paced := r.Phases[1]
	return dir, plot.Distribution(filepath.Join(dir, "latencies.png"), fmt.Sprintf("Operations of %d clients on one master and one worker: %s", r.Clients, paced.Name),
		plot.Sample{Label: paced.Name, Values: paced.Latencies})
}
