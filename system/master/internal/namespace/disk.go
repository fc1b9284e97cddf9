package namespace

// Disk describes the free space of the leader's disks. Its methods do not block.
type Disk interface {
	// IsFull reports whether a disk has almost no free space.
	IsFull() bool
	// CheckReserve returns NoSpace if what is left of the journal's reserve is needed for
	// elections, sessions and removals.
	CheckReserve() error
}

// SetDisk makes the evaluator spare a full disk. d may be nil. SetDisk must be called before the
// first request.
func (e *Evaluator) SetDisk(d Disk) { e.disk = d }

// MayStage reports whether Stage may be called. Its sorted tables are written to the disk when they
// are applied, and applying an entry must not fail.
func (e *Evaluator) MayStage() bool { return e.disk == nil || !e.disk.IsFull() }

// checkReserve returns NoSpace if a transaction only records what reads have found or done, and the
// journal has no space left for that. Otherwise reads would fill the journal, and end the
// leadership that they need.
func (e *Evaluator) checkReserve(r *Request, t *txn) error {
	if !r.fromRead || e.disk == nil || len(t.effects) == 0 {
		return nil
	}
	return e.disk.CheckReserve()
}
