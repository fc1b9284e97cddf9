package lab

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/eviction"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/keys"
)

// group returns a command that only has subcommands, and for which an unknown one is an error.
func group(use, short, long string, subcommands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use: use, Short: short, Long: long, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(subcommands...)
	return cmd
}

func workloadCommand() *cobra.Command {
	return group("workload", "Measure how training, analytics and other applications would perform",
		`Find out how fast an application would run on Forebay, on S3 or on any mounted file system, without
running the application. A workload reads and writes files as the application does, and verifies
every byte that it reads. Use a built-in workload, adjust one, or replay your own trace.

workloads/README.md describes the keys of a workload and the format of traces.`,
		workloadListCommand(), workloadShowCommand(), workloadRunCommand())
}

// completeWorkload completes the name of a built-in workload, or a file.
func completeWorkload(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return workloads.Names(), cobra.ShellCompDirectiveDefault
}

// oneWorkload requires exactly one argument.
func oneWorkload(_ *cobra.Command, args []string) error {
	if len(args) != 1 {
		return errors.New("give one workload: a YAML file, or a name from 'forebay-lab workload list'")
	}
	return nil
}

func workloadListCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use: "list", Short: "List the built-in workloads", Args: cobra.NoArgs,
		Long: `Show which workloads are built in, the size of the data set that each one reads, and the most
space that its own writes take. To run one, pass its name to 'workload run'.`,
		Example: "  forebay-lab workload list",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var all []map[string]any
			table := tabwriter.NewWriter(cmd.OutOrStdout(), 0, 0, 2, ' ', 0)
			if !asJSON {
				fmt.Fprintln(table, "NAME\tFILES\tDATA SET MB\tWRITTEN MB\tDESCRIPTION")
			}

			for _, name := range workloads.Names() {
				w, err := workloads.Load(name)
				if err != nil {
					return err
				}

				files, bytes, written := w.Size()
				all = append(all, map[string]any{
					"name": name, "kind": w.Kind, "description": w.Description, "files": files, "bytes": bytes,
					"writtenBytes": written,
				})
				if !asJSON {
					fmt.Fprintf(table, "%s\t%d\t%.0f\t%.0f\t%s\n",
						name, files, float64(bytes)/1e6, float64(written)/1e6, w.Description)
				}
			}

			if asJSON {
				return writeJSON(cmd.OutOrStdout(), all)
			}
			return table.Flush()
		},
	}

	cmd.Flags().BoolVar(&asJSON, "json", false, "print the list as JSON")
	return cmd
}

func workloadShowCommand() *cobra.Command {
	return &cobra.Command{
		Use: "show WORKLOAD", Short: "Print the YAML of a built-in workload", Args: oneWorkload,
		Long: `See the keys of a built-in workload, which 'workload run --set' can change. You can also save the
output, edit it, and pass the file to 'workload run'.`,
		Example: "  forebay-lab workload show tf-small-files > my-training.yaml", ValidArgsFunction: completeWorkload,
		RunE: func(cmd *cobra.Command, args []string) error {
			text, err := workloads.Source(args[0])
			if err == nil {
				_, err = cmd.OutOrStdout().Write(text)
			}
			return err
		},
	}
}

// storeFlags adds the flags that describe a store's performance. Their names start with prefix.
func storeFlags(f *pflag.FlagSet, prefix string, m *remotestore.Model) {
	*m = remotestore.Default
	f.DurationVar(&m.Latency, prefix+"latency", m.Latency, "delay that the store adds to every request")
	f.Var(&m.StreamBandwidth, prefix+"stream-bandwidth",
		"bytes per second for one request to the store; 0 is unlimited")
	f.Var(&m.TotalBandwidth, prefix+"total-bandwidth", "bytes per second for all requests to the store; 0 is unlimited")
	f.Float64Var(&m.RequestRate, prefix+"request-rate", 0,
		"requests per second above which the store answers 503 SlowDown; 0 is unlimited")
	f.Lookup(prefix + "total-bandwidth").DefValue = "0"
}

// workloadFlags holds the flags of the workload run command.
type workloadFlags struct {
	bed                      testbed.Config
	targets, overrides       []string
	scale                    float64
	runs, masters, workers   int
	cacheSize                keys.Size
	out, eviction, writeType string
	warmUp, asJSON           bool
}

func workloadRunCommand() *cobra.Command {
	var w workloadFlags
	cmd := &cobra.Command{
		Use: "run WORKLOAD", Short: "Run a workload on one or more storage systems, and compare them",
		Long: `Measure a workload on storage systems, which are called targets. WORKLOAD is a YAML file or a name
from 'workload list'. The command prints a table. With --out it also saves CSV and plots.

By default it compares the targets direct and forebay. These targets need no set-up, because the
command starts them on this machine, together with an S3 store that has remote latency:
  direct        requests to that store, without a cache
  forebay       a Forebay cluster that caches the store, through the Go client
  forebay-fuse  the same through a FUSE mount
  rclone, s3fs  these programs' mounts of the store, if they are installed
  local         a copy of the data on the local disk
  sim           a cluster and a store in the simulator, in simulated time

You can also measure your own systems. Each run writes its data to a new subdirectory named
forebay-workload-*, and removes it afterwards:
  /PATH                            a directory on any mounted file system
  forebay://HOST:PORT/PATH         a directory of a running cluster
  s3://BUCKET/PREFIX?endpoint=URL  a bucket; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY

The targets take turns, and each run starts with empty caches. Your own systems are an exception:
a mounted file system may still cache the data that was just written to it, and a cluster still
holds the files' metadata.`,
		Example: `  forebay-lab workload run tf-small-files --out /tmp/training
  forebay-lab workload run olap --target direct --target forebay-fuse --store-latency 100ms
  forebay-lab workload run mlperf-resnet50 --target nfs=/mnt/nfs --target cache=forebay://m1:19998/tmp
  forebay-lab workload run replay --set trace=accesses.csv --set speed=10 --cache-size 1GiB`,
		Args: oneWorkload, ValidArgsFunction: completeWorkload,
		RunE: func(cmd *cobra.Command, args []string) error { return w.run(cmd, args[0]) },
	}

	binaryFlag(cmd, &w.bed.Binary)
	f := cmd.Flags()
	f.StringArrayVar(&w.targets, "target", nil, "a system to measure, as `[NAME=]TARGET` (repeatable)")
	f.StringArrayVar(&w.overrides, "set", nil, "change a key of the workload, as `KEY=VALUE` (repeatable)")
	f.Float64Var(&w.scale, "scale", 0, "multiply the workload's size by this `factor`; the same as --set scale=FACTOR")
	f.IntVar(&w.runs, "runs", 3, "number of runs on each target")
	f.BoolVar(&w.warmUp, "warm-up", false, "start with one more run on each target, which is not recorded")
	f.StringVar(&w.out, "out", "", "save the table, CSV and plots in this `directory` (default: print only)")
	f.BoolVar(&w.asJSON, "json", false, "print the results as JSON")
	f.StringVar(&w.bed.Dir, "temp-dir", "", "`directory` for the store's and the caches' data (default: $TMPDIR)")
	f.IntVar(&w.masters, "masters", 1, "number of masters in a cluster that this command starts")
	f.IntVar(&w.workers, "workers", 1, "number of workers in a cluster that this command starts")
	f.Var(&w.cacheSize, "cache-size", "total capacity of each cache that this command starts (default: all data fits)")
	f.Lookup("cache-size").DefValue = "0"
	f.StringVar(&w.eviction, "eviction", "",
		"eviction `policy` of a cluster that this command starts: "+strings.Join(eviction.Names(), ", "))
	f.StringVar(&w.writeType, "write-type", dfs.WriteCacheThrough.String(),
		"where Forebay must store data before a write returns: CACHE_THROUGH, THROUGH, ASYNC_THROUGH or MUST_CACHE")
	storeFlags(f, "store-", &w.bed.Store)
	_ = cmd.RegisterFlagCompletionFunc("target",
		cobra.FixedCompletions(testbed.Kinds(), cobra.ShellCompDirectiveDefault))
	return cmd
}

// systems validates the flags and returns the targets.
func (w *workloadFlags) systems() (all []testbed.System, err error) {
	writeType, err := dfs.ParseWriteType(w.writeType)
	switch {
	case err != nil:
		return nil, fmt.Errorf("--write-type: %w", err)
	case w.runs < 1 || w.runs > 1000:
		return nil, fmt.Errorf("--runs %d: want 1 to 1000", w.runs)
	case !slices.Contains([]int{1, 3, 5}, w.masters):
		return nil, fmt.Errorf("--masters %d: want 1, 3 or 5", w.masters)
	case w.workers < 1 || w.workers > 64:
		return nil, fmt.Errorf("--workers %d: want 1 to 64", w.workers)
	case w.cacheSize != 0 && int64(w.cacheSize) < int64(w.workers)*dfs.PageSizeBytes:
		return nil, fmt.Errorf("--cache-size %v: want at least 1MiB for each worker", w.cacheSize)
	case w.eviction != "" && !slices.Contains(eviction.Names(), w.eviction):
		return nil, fmt.Errorf("--eviction %q: want one of %s", w.eviction, strings.Join(eviction.Names(), ", "))
	}

	if len(w.targets) == 0 {
		w.targets = []string{string(testbed.Direct), string(testbed.Forebay)}
	}

	for _, spec := range w.targets {
		s, err := testbed.Parse(spec)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(all, func(other testbed.System) bool { return other.Name == s.Name }) {
			return nil, fmt.Errorf("two targets are called %q: name them with --target NAME=TARGET", s.Name)
		}

		s.Masters = w.masters
		s.Workers = w.workers
		s.CacheBytes = int64(w.cacheSize)
		s.Eviction, s.WriteType = w.eviction, writeType
		all = append(all, s)
	}
	return all, nil
}

func (w *workloadFlags) run(cmd *cobra.Command, name string) error {
	if cmd.Flags().Changed("scale") {
		w.overrides = append(w.overrides, fmt.Sprint("scale=", w.scale))
	}

	workload, err := workloads.Load(name, w.overrides...)
	if err != nil {
		return err
	}

	systems, err := w.systems()
	if err == nil && w.out != "" {
		err = harness.CheckDir(w.out, workload.Name)
	}
	if err != nil {
		return err
	}

	store, err := keys.Of(w.bed.Store)
	if err != nil {
		return err
	}

	w.bed.Progress = cmd.ErrOrStderr()
	result := harness.New(workload.Name, map[string]any{
		"workload": workload.Keys, "targets": w.targets, "store": store, "runs": w.runs, "warmUp": w.warmUp,
		"masters": w.masters, "workers": w.workers, "cacheBytes": w.cacheSize, "eviction": w.eviction,
		"writeType": w.writeType,
	}, w.bed.Progress)

	var trials []testbed.Trial
	for _, s := range systems {
		trials = append(trials, testbed.Trial{Workload: workload, System: s})
	}

	bed, err := testbed.New(w.bed, result)
	if err != nil {
		return err
	}

	files, bytes, written := workload.Size()
	fmt.Fprintf(w.bed.Progress, "%s: the data set has %s (%s MB), and a run stores about %s MB more; %s on %s\n",
		workload.Name, plot.Count(files, "file"), plot.Number(float64(bytes)/1e6), plot.Number(float64(written)/1e6),
		plot.Count(w.runs, "run"), plot.Count(len(systems), "target"))
	err = bed.Run(cmd.Context(), w.runs, w.warmUp, trials...)
	if left := bed.Close(); left != nil { // This does not invalidate the measurements.
		fmt.Fprintln(w.bed.Progress, "warning:", left)
	}
	if err != nil {
		return err
	}

	if w.asJSON {
		err = writeJSON(cmd.OutOrStdout(), map[string]any{"manifest": result.Manifest, "results": result.Rows()})
	} else {
		_, err = fmt.Fprint(cmd.OutOrStdout(), "\n", result.Table(false))
	}

	if w.out == "" {
		return err
	}
	if err := errors.Join(err, result.Write(w.out, testbed.Figures(result), nil)); err != nil {
		return err
	}

	fmt.Fprintf(w.bed.Progress, "\nthe table, raw.csv and the plots are in %s\n", w.out)
	return nil
}

func storeCommand() *cobra.Command {
	var model remotestore.Model
	var address, upstream, dir string
	cmd := &cobra.Command{
		Use: "store", Short: "Run an S3 store that behaves like a remote one", Args: cobra.NoArgs,
		Long: `Give your own experiments an S3 endpoint with the latency and bandwidth of a remote store. The
command runs a proxy that delays, throttles and counts requests, until it is interrupted.

With --upstream, the proxy forwards to your S3 server. With --dir, the command also runs an S3
server (versitygw), and prints its credentials. GET ` + remotestore.CountsPath + ` returns the number of
requests and bytes so far.`,
		Example: `  forebay-lab store --dir /tmp/store
  forebay-lab store --upstream http://127.0.0.1:9000 --latency 100ms --request-rate 3500`,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if (upstream == "") == (dir == "") {
				return errors.New("store: give either --dir or --upstream")
			}
			if err := model.Check(); err != nil {
				return err
			}

			l, err := net.Listen("tcp", address)
			if err != nil {
				return fmt.Errorf("store: %w; choose another address with --listen", err)
			}
			defer l.Close()

			credentials := ""
			if dir != "" {
				if !l.Addr().(*net.TCPAddr).IP.IsLoopback() {
					return errors.New("store: the built-in S3 server has fixed credentials, so it listens only on " +
						"loopback: for other machines, run your own server and use --upstream")
				}
				upstream, err = remotestore.RunServer(cmd.Context(), dir)
				if err != nil {
					return fmt.Errorf("store: start the S3 server in %s: %w", dir, err)
				}
				credentials = fmt.Sprintf(" AWS_ACCESS_KEY_ID=%s AWS_SECRET_ACCESS_KEY=%s AWS_REGION=%s",
					remotestore.AccessKey, remotestore.SecretKey, remotestore.Region)
			}

			proxy, err := remotestore.NewProxy(upstream, model)
			if err != nil {
				return err
			}

			fmt.Fprintf(cmd.OutOrStdout(), "export AWS_ENDPOINT_URL=http://%s%s\n", l.Addr(), credentials)
			return remotestore.Serve(cmd.Context(), l, proxy)
		},
	}

	f := cmd.Flags()
	f.StringVar(&address, "listen", "127.0.0.1:19900", "`address` of the proxy")
	f.StringVar(&upstream, "upstream", "", "forward to the S3 server at this `URL`")
	f.StringVar(&dir, "dir", "", "run an S3 server whose buckets are the subdirectories of `DIR`/buckets")
	storeFlags(f, "", &model)
	return cmd
}
