package cachedir

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/format0"
)

// readFormat0 completes d.Record if its text has format 0.
func (d *Dir) readFormat0(text []byte) {
	old, isFormat0 := format0.ReadCacheRecord(text)
	if !isFormat0 {
		return
	}

	d.format0 = true
	r := &d.Record
	if r.Snapshot != "" { // Its namespace has another layout, and only cached data.
		r.SnapshotsOnly = true
		return
	}

	r.Options, r.Principal, r.StoreID, r.Shared = old.Options, old.Principal, old.StoreID, old.Shared
	r.Source, r.LivePoint = r.Store, r.MountPoint
}

// convert converts the state of a locked directory and then its record, and releases it.
func (d *Dir) convert(r Request) error {
	defer d.Release()

	// The start of the servers deals with damage.
	if err := r.Convert(d.StateDir()); err != nil && !dfs.IsKind(err, dfs.Corrupted) {
		return err
	}
	return d.Save()
}
