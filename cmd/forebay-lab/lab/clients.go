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

// clientsCommand returns the clients command, which prints and writes results only if no client saw
// an error. The think time must not exceed the phase duration, or some clients would perform no
// operation and be missing from the latencies.
func clientsCommand() *cobra.Command {
	cfg := clients.Config{Statuses: 1_000_000}
	var out, profile string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "clients",
		Short: "Load one master and one worker with thousands of clients",
		Long: `Measure how one master and one worker cope with thousands of concurrent clients.

Each client has its own session, changes and reads files, and verifies the results. The run has
several phases: the clients connect, work with pauses (--think-time), work at full speed, and
finally work alongside slow and dead clients. For each phase the command prints the latency, how
evenly the clients were served, and the memory, file descriptors and goroutines of both servers.
Any error fails the command.

By default clients share connections and gRPC streams, like the threads of one application. With
--connections 0 each client has its own connection to each server, subject to this process's
file descriptor limit.`,
		Example: `  forebay-lab clients --out results
  forebay-lab clients --clients 9000 --connections 0
  forebay-lab clients --clients 1000 --think-time 100ms --json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cfg.Clients < 1 || cfg.Connections < 0 || cfg.Duration <= 0 || cfg.ThinkTime <= 0 ||
				cfg.ThinkTime > cfg.Duration {
				return fmt.Errorf("clients: --clients %d, --connections %d, --think-time %v, --duration %v: want at "+
					"least 1 client and a positive think time of at most the duration",
					cfg.Clients, cfg.Connections, cfg.ThinkTime, cfg.Duration)
			}
			if cfg.Stragglers < 0 || cfg.Stragglers > 200 {
				// Each slow or dead client leaves a write unfinished, and a worker accepts only 512
				// concurrent writes.
				return fmt.Errorf("clients: %d stragglers: want 0 to 200", cfg.Stragglers)
			}
			if cfg.CachingClients < 0 || cfg.CachingClients > cfg.Clients {
				cfg.CachingClients = cfg.Clients
			}
			stop, err := startProfile(profile)
			if err != nil {
				return err
			}
			defer func() { _ = stop() }()
			cfg.Rec = record.New("clients", cmd.ErrOrStderr())
			report, err := clients.Run(cmd.Context(), cfg)
			if err != nil {
				return err
			}
			table := clientsTable(report)
			cfg.Rec.Note("%d clients on %d connections to each server; shared streams to the master: %v",
				report.Clients, report.Connections, !cfg.DedicatedStreams && cfg.Connections > 0)
			cfg.Rec.Note(
				"%d clients use the metadata cache; the last phase adds %d slow clients and as many dead ones",
				cfg.CachingClients, cfg.Stragglers)
			for _, p := range report.Phases {
				cfg.Rec.Note("%s: the master ends the phase with %d callback streams", p.Name, p.Master.CallbackStreams)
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
	f.IntVar(&cfg.Clients, "clients", 30_000, "number of concurrent clients")
	f.IntVar(&cfg.Connections, "connections", 100,
		"number of shared connections to each server; 0 gives each client its own")
	f.IntVar(&cfg.CachingClients, "caching-clients", -1,
		"number of clients that cache metadata, as FUSE mounts do; -1 means all")
	f.BoolVar(&cfg.DedicatedStreams, "dedicated-streams", false,
		"give each client its own streams to the master, even on a shared connection")
	f.IntVar(&cfg.Stragglers, "stragglers", 32,
		"number of slow clients, and of dead clients, added in a final phase; 0 skips it")
	f.DurationVar(&cfg.ThinkTime, "think-time", 10*time.Second,
		"pause between two operations of one client, except in the full-speed phase")
	f.DurationVar(&cfg.Duration, "duration", 20*time.Second, "length of each phase")
	f.StringVar(&cfg.Profiles, "server-profiles", "",
		"directory for heap and goroutine profiles of the servers, taken at the end")
	f.StringVar(&profile, "cpuprofile", "", "write a CPU profile of the clients to `file`")
	f.StringVar(&out, "out", "", "save the report, raw data and plot in this directory (default: print only)")
	f.BoolVar(&asJSON, "json", false, "print the report as JSON")
	return cmd
}

// clientsTable formats one row per phase, followed by the servers' resource usage after each phase.
// The last two columns give the range across clients, which is narrow if the servers are fair.
func clientsTable(r *clients.Report) string {
	var b strings.Builder
	ms := func(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
	fmt.Fprintf(&b, "%d clients on %d connections to each server, 0 errors\n\n", r.Clients, r.Connections)
	fmt.Fprintf(&b, "%-28s %10s %10s %10s %10s %17s %21s\n",
		"phase", "operations", "median ms", "p99 ms", "max ms", "ops per client", "mean ms per client")
	for _, p := range r.Phases {
		fmt.Fprintf(&b, "%-28s %10d %10.1f %10.1f %10.1f %8d to %5d %10.1f to %7.1f\n",
			p.Name, p.Operations, ms(p.Median), ms(p.P99), ms(p.Max),
			p.MinOps, p.MaxOps, ms(p.Fastest), ms(p.Slowest))
	}
	fmt.Fprintf(&b, "\n%-28s %10s %12s %12s\n", "at end of phase", "memory MB", "descriptors", "goroutines")
	row := func(name string, u clients.Usage) {
		fmt.Fprintf(&b, "%-28s %10.0f %12d %12d\n", name, float64(u.MemoryBytes)/1e6, u.Descriptors, u.Goroutines)
	}
	row("master, idle", r.Idle)
	for _, p := range r.Phases {
		row("master, "+p.Name, p.Master)
		row("worker, "+p.Name, p.Worker)
	}
	return b.String()
}

// clientsResults writes the recorder's files, the report, its table and a latency plot. It returns
// the directory.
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
	// Plot the phase in which clients pause between operations. In the other phases the clients
	// overload the servers, so latency is mostly queueing time.
	paced := r.Phases[1]
	return dir, plot.Distribution(filepath.Join(dir, "latencies.png"),
		fmt.Sprintf("Latency of %d clients on one master and one worker: %s", r.Clients, paced.Name),
		plot.Sample{Label: paced.Name, Values: paced.Latencies})
}
