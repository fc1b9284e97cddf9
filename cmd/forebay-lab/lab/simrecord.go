package lab

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/sim/replay"
	"github.com/forebay/forebay/sim/saved"
	"github.com/forebay/forebay/sim/scenario"
	"github.com/forebay/forebay/sim/trace"
)

// recordFlags selects which events of a simulated run are recorded and where they are written. The
// last maxEvents events are buffered in memory and written after the run, so that output does not
// slow down the simulation.
type recordFlags struct {
	trace, timeline string
	from, to        time.Duration
	nodes, match    string
	maxEvents       int
}

// add adds the flags to cmd. timeline is the default for --timeline.
func (r *recordFlags) add(cmd *cobra.Command, timeline string) {
	f := cmd.Flags()
	f.StringVar(&r.timeline, "timeline", timeline,
		"write a text timeline of events to `file`, or - for standard output")
	f.StringVar(&r.trace, "trace", "", "write a trace to `file`, for Perfetto (ui.perfetto.dev) and 'sim replay'")
	f.DurationVar(&r.from, "from", 0, "record only events in progress at or after this simulated time")
	f.DurationVar(&r.to, "to", 0, "record only events in progress at or before this simulated time; 0 means the end")
	f.StringVar(&r.nodes, "node", "",
		"record only events involving these comma-separated nodes, such as m1 (master), w1 (worker), c1 (client)")
	f.StringVar(&r.match, "grep", "", "record only events that match this regular expression, such as a path or method")
	f.IntVar(&r.maxEvents, "max-events", trace.DefaultKeep, "keep only this many of the most recent events")
}

// recorder returns a recorder for the flags, or nil if they request no output. It reports all flag
// errors together. It also creates or truncates the output files, so that an unwritable path fails
// before a long run.
func (r *recordFlags) recorder(stdoutTaken bool) (*trace.Recorder, error) {
	filter, err := trace.ParseFilter(r.from, r.to, r.nodes, r.match)
	if r.maxEvents < 1 {
		err = errors.Join(err, fmt.Errorf("--max-events %d: want at least 1", r.maxEvents))
	}
	if r.timeline == "-" && stdoutTaken {
		err = errors.Join(err,
			errors.New("--json and --timeline - both write to standard output: write the timeline to a file"))
	}

	if r.trace == "" && r.timeline == "" {
		if r.from != 0 || r.to != 0 || r.nodes != "" || r.match != "" {
			err = errors.Join(err, errors.New("--from, --to, --node and --grep require --timeline or --trace"))
		}
		return nil, err
	}

	for _, path := range []string{r.trace, r.timeline} {
		if path != "" && path != "-" {
			err = errors.Join(err, toFile(path, nil, func(io.Writer) error { return nil }))
		}
	}

	if err != nil {
		return nil, err
	}
	return trace.New(r.maxEvents, filter), nil
}

// writeOutcome writes the requested outputs for a finished run. The trace embeds the scenario and
// seed, so it is enough for sim replay.
func (r *recordFlags) writeOutcome(cmd *cobra.Command, recorder *trace.Recorder, o scenario.Outcome) error {
	if recorder == nil {
		return nil
	}
	origin, err := replay.Save(cmd.Context(), o)
	if err != nil {
		return err
	}
	return r.write(cmd.OutOrStdout(), recorder.Record(o.Report.Simulated), origin)
}

// write writes the recorded events as a trace, a timeline or both. origin identifies the scenario
// and seed that produced them, and appears in a comment at the top of the timeline.
func (r *recordFlags) write(stdout io.Writer, record trace.Record, origin saved.Run) error {
	if r.trace != "" {
		if err := toFile(r.trace, stdout, func(w io.Writer) error {
			return trace.Chrome(w, record, origin)
		}); err != nil {
			return fmt.Errorf("write trace: %w", err)
		}
	}

	if r.timeline == "" {
		return nil
	}

	err := toFile(r.timeline, stdout, func(w io.Writer) error {
		if _, err := fmt.Fprintf(w, "# scenario %s, seed %d, history %s, forebay-lab %s\n",
			origin.Name, origin.Seed, origin.History, origin.Version); err != nil {
			return err
		}
		return trace.Timeline(w, record)
	})
	if err != nil {
		return fmt.Errorf("write timeline: %w", err)
	}
	return nil
}

// toFile calls write with a new file at path, or with stdout if path is "-". An error leaves a
// partial file.
func toFile(path string, stdout io.Writer, write func(io.Writer) error) error {
	if path == "-" {
		return write(stdout)
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}
