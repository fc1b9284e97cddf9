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

// conditionAdvice describes the writable mounts whose stores do not enforce every condition. It
// omits a store whose test has not finished when ctx ends. That test continues, so that a later
// call has its result.
func (m *Manager) conditionAdvice(ctx context.Context, mounts []*mounttable.Mount) (advice []string) {
	texts := make([]string, len(mounts))
	done := make([]host.Event, len(mounts))
	for i, mount := range mounts {
		done[i] = m.Host.NewEvent()
		m.Go("measure-store", func() {
			texts[i] = m.describeEnforcement(mount)
			done[i].Set()
		})
	}

	for i, mount := range mounts {
		if (done[i].Wait(ctx) == nil || done[i].IsSet()) && texts[i] != "" {
			advice = append(advice, fmt.Sprintf("at %s (%s), %s; this matters only if another program or cluster "+
				"writes the same files at the same moment", mount.Path, mount.URI, texts[i]))
		}
	}
	return advice
}

// describeEnforcement returns "" if the mount's store enforces everything or is read-only.
func (m *Manager) describeEnforcement(mount *mounttable.Mount) string {
	ctx, cancel := m.Host.WithTimeout(m.Ctx, measureTimeout)
	defer cancel()

	store, err := m.handles.Get(ctx, mount)
	if err != nil || mount.ReadOnly {
		return ""
	}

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
