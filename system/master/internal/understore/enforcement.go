package understore

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/ufs"
)

// measureTimeout bounds the test of a store's conditions.
const measureTimeout = time.Minute

// storeAdvice describes the stores that have unsafe settings, or are writable and do not enforce
// every condition. It omits a store whose test has not finished when ctx ends. That test continues,
// so that a later call has its result.
func (m *Manager) storeAdvice(ctx context.Context, mounts []*mounttable.Mount) (advice []string) {
	texts := make([][]string, len(mounts))
	done := make([]host.Event, len(mounts))
	for i, mount := range mounts {
		done[i] = m.Host.NewEvent()
		m.Go("measure-store", func() {
			texts[i] = m.examineStore(mount)
			done[i].Set()
		})
	}

	for i, mount := range mounts {
		if done[i].Wait(ctx) != nil && !done[i].IsSet() {
			continue
		}
		for _, text := range texts[i] {
			advice = append(advice, fmt.Sprintf("at %s (%s), %s", mount.Path, mount.URI, text))
		}
	}

	return advice
}

// examineStore describes a store's unsafe settings and, if it is writable, the conditions that it
// does not enforce.
func (m *Manager) examineStore(mount *mounttable.Mount) (advice []string) {
	ctx, cancel := m.Host.WithTimeout(m.Ctx, measureTimeout)
	defer cancel()

	store, err := m.handles.Get(ctx, mount)
	if err != nil {
		return nil
	}

	advice = ufs.Advice(store)
	if mount.ReadOnly {
		return advice
	}

	if text := describeEnforcement(ctx, store); text != "" {
		advice = append(advice,
			text+"; this matters only if another program or cluster writes the same files at the same moment")
	}
	return advice
}

// describeEnforcement returns "" if the store enforces everything or is read-only.
func describeEnforcement(ctx context.Context, store ufs.Store) string {
	e, err := ufs.MeasureEnforcement(ctx, store)
	switch {
	case dfs.IsKind(err, dfs.ReadOnly):
		return ""
	case err != nil:
		return fmt.Sprintf("it is unknown which conditions the store enforces (%v)", err)
	case slices.ContainsFunc(e.Guarantees(), func(g ufs.Guarantee) bool { return !g.Enforced }):
		return e.String()
	}
	return ""
}
