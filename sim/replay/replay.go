// Package replay converts a finished simulation into a saved.Run and runs it again. A replay either
// reproduces the saved history or returns an error. Package saved defines the file format, and
// package scenario runs the simulation.
package replay

import (
	"context"
	"errors"
	"fmt"

	"github.com/forebay/forebay/sim/saved"
	"github.com/forebay/forebay/sim/scenario"
	"github.com/forebay/forebay/sim/scenario/spec"
)

// Save returns everything needed to replay a run. If ctx is done, the run was interrupted, so the
// result has no history hash to compare a replay with.
func Save(ctx context.Context, o scenario.Outcome) (saved.Run, error) {
	text, err := o.Scenario.Text()
	if err != nil {
		return saved.Run{}, err
	}

	r := saved.Run{
		Format: saved.Format, Version: saved.Version(), Name: o.Scenario.Name, Seed: o.Seed, Kind: o.Failure.Kind,
		Failure: o.Failure.Message, Scenario: text,
	}
	if o.Report != nil && ctx.Err() == nil {
		r.History = o.Report.History
	}
	return r, nil
}

// Scenario parses the scenario of a saved run.
func Scenario(r saved.Run) (*spec.Scenario, error) {
	s, err := spec.Parse([]byte(r.Scenario))
	if err != nil {
		return nil, fmt.Errorf("parse the scenario of the saved run: %w", err)
	}
	s.Name = r.Name
	return s, nil
}

// ErrOtherVersion means that a run was saved by a different version of the code.
var ErrOtherVersion = errors.New("version mismatch")

// Run replays a saved run with its original seed. The other options come from o. If the run was
// saved by a different version of the code, Run returns ErrOtherVersion without running. If the
// replay's history hash differs from the saved one, Run returns the outcome and an error.
// anyVersion disables both checks.
func Run(ctx context.Context, r saved.Run, o scenario.Options, anyVersion bool) (scenario.Outcome, error) {
	if err := r.Check(saved.Version()); err != nil && !anyVersion {
		return scenario.Outcome{}, fmt.Errorf("%w: %w; build that commit, or use --any-version", ErrOtherVersion, err)
	}

	s, err := Scenario(r)
	if err != nil {
		return scenario.Outcome{}, err
	}

	o.Seed = r.Seed
	report, err := scenario.Run(ctx, s, o)
	out := scenario.Outcome{Seed: r.Seed, Scenario: s, Report: report, Failure: scenario.FailureOf(report, err)}
	if ctx.Err() != nil {
		return out, err
	}
	if anyVersion {
		return out, nil
	}
	return out, r.CheckHistory(report.History)
}
