package workerregistry

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

const (
	// maxRefusals limits the number of recorded refusals.
	maxRefusals = 256
	// refusalLifetime is how long the leader's report mentions a worker that was refused admission.
	// A refused worker retries about once a second, which renews the entry.
	refusalLifetime = 10 * time.Second
)

type refusal struct {
	id, reason string
	at         time.Time
}

// CheckDuplicate returns an error if another process that is still sending heartbeats is registered
// under info's ID. The registered process keeps the ID until it has been silent for a third of the
// time after which a worker is declared lost. A later process at the same address is a restart, and
// is admitted at once.
func (r *Registry) CheckDuplicate(info *proto.WorkerInfo, now time.Time) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.workers[dfs.WorkerID(info.GetId())]
	if w == nil || !w.live || (!w.waiting && now.Sub(w.lastSeen) > r.lostAfter/3) ||
		(w.info.Address == info.Address && w.info.Started <= info.Started) {
		return nil
	}
	return dfs.Errorf(dfs.Unavailable, "admit worker", "", "another process at %s is live with the same worker ID, so "+
		"one of their directories is a copy: stop one of them, and empty its worker.dir and tier directories before "+
		"starting it again", w.info.Address)
}

// RecordRefusal records why a worker was not admitted.
func (r *Registry) RecordRefusal(info *proto.WorkerInfo, reason string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireRefusals(now)
	if _, known := r.refused[info.GetAddress()]; known || len(r.refused) < maxRefusals {
		r.refused[info.GetAddress()] = refusal{info.GetId(), reason, now}
	}
}

// Refusals describes the workers that were refused recently, ordered by address.
func (r *Registry) Refusals(now time.Time) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireRefusals(now)
	var out []string
	for _, address := range slices.Sorted(maps.Keys(r.refused)) {
		f := r.refused[address]
		out = append(out, fmt.Sprintf("worker %s at %s is refused: %s", f.id, address, f.reason))
	}
	return out
}

// expireRefusals removes the refusals of workers that have stopped retrying. The caller must hold
// r.mu.
func (r *Registry) expireRefusals(now time.Time) {
	maps.DeleteFunc(r.refused, func(_ string, f refusal) bool { return now.Sub(f.at).Abs() > refusalLifetime })
}
