package tier

import (
	"fmt"
	"math"
	"time"
)

// A tier may share its disk with other programs, so its capacity follows the disk's free space.
//
// The tier's room is what it uses plus what is free. Its capacity is the room without a headroom,
// which it leaves to others. It does not shrink below a floor for the sake of that headroom, or a
// program that writes until the disk is full would leave no cache at all.
const (
	headroomShare    = 20 // of the disk's size
	maxHeadroomBytes = 1 << 30
	floorShare       = 8 // of the disk's size
	maxFloorBytes    = 1 << 30
)

// A tier keeps 1/spareShare of its capacity, up to maxSpareBytes, from ordinary reservations. That
// space holds its directories, and the copies that compaction makes before it can free anything.
const (
	spareShare    = 50
	maxSpareBytes = 128 << 20
)

// CeilingLifetime is how long MarkFull and Yield limit the capacity.
const CeilingLifetime = 2 * time.Second

// limits holds a capacity and the limits that follow from it, in bytes.
type limits struct{ capacity, usable, high, low int64 }

func (c *Config) limitsFor(capacity int64) *limits {
	usable := capacity - min(capacity/spareShare, maxSpareBytes)
	return &limits{
		capacity: capacity, usable: usable,
		high: min(int64(c.High*float64(capacity)), usable),
		low:  min(int64(c.Low*float64(capacity)), usable),
	}
}

// diskLimit is what limits a tier's capacity apart from its configuration.
type diskLimit struct {
	measured     bool  // the file system reports its free space
	allowedBytes int64 // by the last measurement
	freeBytes    int64
	// ceilingBytes applies for CeilingLifetime from ceilingAt, which is zero if there is none.
	ceilingBytes int64
	ceilingAt    time.Time
}

// Capacity returns the current capacity in bytes, which is less than the configured one while the
// disk limits the tier.
func (t *Tier) Capacity() int64 { return t.limits.Load().capacity }

// Usable returns the bytes that Reserve can grant: the capacity without the spare space.
func (t *Tier) Usable() int64 { return t.limits.Load().usable }

// Watermarks returns the low and the high watermark in bytes.
func (t *Tier) Watermarks() (low, high int64) {
	l := t.limits.Load()
	return l.low, l.high
}

// FollowDisk adapts the capacity to the disk's free space. It reports whether the capacity can
// change again without a write to the tier, in which case the caller should call it periodically.
func (t *Tier) FollowDisk() (again bool) {
	free, total, ok := t.measure()

	t.mu.Lock()
	defer t.mu.Unlock()

	if ok {
		room := t.used + free
		headroom := min(total/headroomShare, maxHeadroomBytes)
		floor := min(total/floorShare, maxFloorBytes, room)
		t.disk.measured = true
		t.disk.allowedBytes = max(room-headroom, floor)
		t.disk.freeBytes = free
	}

	t.updateLimits()
	return t.disk.measured || !t.disk.ceilingAt.IsZero()
}

// MarkFull records that a write has found the disk full. It lowers the capacity to the bytes in
// use, because the reported free space ignores quotas and a lack of inodes. It reports whether
// the capacity has fallen.
func (t *Tier) MarkFull() bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	before := t.Capacity()
	t.setCeiling(min(t.used, before))
	return t.Capacity() < before
}

// Yield lowers the capacity, even below the floor, so that eviction will leave the given bytes free
// on the disk. It reports whether the tier has anything to evict for that.
func (t *Tier) Yield(bytes int64) bool {
	free, _, ok := t.measure()
	if !ok || free >= bytes {
		return false
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.setCeiling(max(t.used+free-bytes, 0))
	return t.used > 0
}

// LastingUsable is like Usable, but ignores MarkFull and Yield, whose effects soon end.
func (t *Tier) LastingUsable() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.config.limitsFor(t.lastingCapacity()).usable
}

// DiskProblem describes how the disk limits the tier. It returns "" unless the tier has lost more
// than a tenth of its capacity, which the headroom alone cannot cause.
func (t *Tier) DiskProblem() string {
	t.mu.Lock()
	defer t.mu.Unlock()

	capacity := t.Capacity()
	configured := t.config.CapacityBytes
	if capacity >= configured-configured/10 {
		return ""
	}
	return fmt.Sprintf("its disk, with %d MiB free, limits it to %d MiB of its capacity of %d MiB: "+
		"free space on the disk, or lower the capacity", t.disk.freeBytes>>20, capacity>>20, configured>>20)
}

// measure returns the free and the total bytes of the disk. ok is false if they are unknown.
func (t *Tier) measure() (free, total int64, ok bool) {
	if t.Accepting() != nil {
		return 0, 0, false
	}

	defer t.watchdog.End(t.watchdog.Begin())
	usage, err := t.fs.GetDiskUsage(t.Dir())
	const maxBytes = math.MaxInt64 / 2 // Some file systems report the largest number for no limit.
	if err != nil || usage.TotalBytes == 0 {
		return 0, 0, false
	}
	return int64(min(usage.AvailBytes, maxBytes)), int64(min(usage.TotalBytes, maxBytes)), true
}

// setCeiling limits the capacity for CeilingLifetime. The caller must hold mu.
func (t *Tier) setCeiling(bytes int64) {
	t.disk.ceilingBytes = bytes
	t.disk.ceilingAt = t.h.Now()
	t.updateLimits()
}

// lastingCapacity returns the capacity without the ceiling. The caller must hold mu.
func (t *Tier) lastingCapacity() int64 {
	if !t.disk.measured {
		return t.config.CapacityBytes
	}
	return min(t.config.CapacityBytes, t.disk.allowedBytes)
}

// updateLimits derives the limits from t.disk. The caller must hold mu.
func (t *Tier) updateLimits() {
	capacity := t.lastingCapacity()
	if at := t.disk.ceilingAt; !at.IsZero() && t.h.Now().Sub(at).Abs() < CeilingLifetime {
		capacity = min(capacity, t.disk.ceilingBytes)
	} else {
		t.disk.ceilingAt = time.Time{}
	}

	if capacity != t.Capacity() {
		t.limits.Store(t.config.limitsFor(capacity))
	}
}
