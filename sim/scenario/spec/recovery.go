package spec

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// RecoveryWindow is the time over which the recovery oracle averages goodput.
const RecoveryWindow = 3 * time.Second

// maxCostScale bounds Scenario.CostScale.
const maxCostScale = 1000

// FaultsEnd returns when the last fault ends, or when the load starts if that is later. It ignores
// repetitions.
func (s *Scenario) FaultsEnd() time.Duration {
	end := WarmUp
	for _, f := range s.Faults {
		end = max(end, f.At+f.For)
	}
	return end
}

// OfferedRate returns the operations per second that the clients would perform at the given time,
// if operations took no time.
func (s *Scenario) OfferedRate(at time.Duration) (rate float64) {
	for _, g := range s.ClientGroups() {
		if at >= g.From && (g.Until == 0 || at < g.Until) {
			rate += float64(g.Clients) * g.Rate
		}
	}
	return rate
}

// checkRecovery validates CostScale and RecoverWithin.
func (s *Scenario) checkRecovery() error {
	needed := s.FaultsEnd() + s.RecoverWithin + RecoveryWindow
	switch {
	case s.CostScale != 0 && !(s.CostScale >= 1 && s.CostScale <= maxCostScale):
		return fmt.Errorf("costScale is %v: want 1 to %d", s.CostScale, maxCostScale)
	case s.RecoverWithin == 0:
		return nil
	case s.RecoverWithin < 0:
		return fmt.Errorf("recoverWithin is %v: want more than 0, or 0 for no check", s.RecoverWithin)
	case s.Workload != nil:
		return errors.New("recoverWithin needs clients with a rate: use mix or groups instead of workload")
	case slices.ContainsFunc(s.Faults, func(f Fault) bool { return f.Every > 0 }):
		return errors.New("recoverWithin counts from the end of the last fault, so no fault may repeat")
	case s.Duration < needed:
		return fmt.Errorf("duration is %v: want at least %v, to observe goodput after recoverWithin",
			s.Duration, needed)
	}
	return nil
}
