package oracle

import "github.com/forebay/forebay/system/proto"

// Capacity checks that no tier of a worker exceeds its capacity. The caller skips workers that have
// just started: recovery adopts everything on the disk, including evictions that a crash undid, and
// the evictor needs time to catch up (see tier.ForceReserve).
type Capacity struct{ Book *Book }

// Check checks the tiers of one worker.
func (o Capacity) Look(worker string, tiers []*proto.TierInfo) {
	for _, t := range tiers {
		if t.UsedBytes > t.CapacityBytes || t.UsedBytes < 0 {
			o.Book.Violation("capacity", "worker %s: tier %s holds %d bytes of %d", worker, t.Name, t.UsedBytes, t.CapacityBytes)
		}
	}
}
