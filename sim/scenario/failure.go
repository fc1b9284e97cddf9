package scenario

import (
	"context"
	"errors"

	"github.com/forebay/forebay/sim/sched"
)

// Failure describes how a run failed. The zero value means that it passed. Kind is the name of the
// oracle that reported the first violation, or the way in which the simulation was aborted.
type Failure struct{ Sort, What string }

// FailureOf classifies the results of Run. An interrupted run is not a failure. Only the first
// violation counts, because it may have caused the others.
func FailureOf(r *Report, err error) Failure {
	var fault *sched.Fault
	var deadlock *sched.Deadlock
	switch {
	case errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded):
		return Failure{}
	case errors.As(err, &fault):
		return Failure{"fault of task " + fault.Task, err.Error()}
	case errors.As(err, &deadlock):
		return Failure{"deadlock", err.Error()}
	case err != nil:
		return Failure{"error", err.Error()}
	case r.ViolationCount > 0:
		return Failure{r.Oracle, r.Violations[0]}
	}
	return Failure{}
}

// Outcome is the result of running one seed.
type Outcome struct {
	Seed     uint64
	Scenario *Scenario
	Report   *Report // nil if the run could not start
	Failure  Failure
}
