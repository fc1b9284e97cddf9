package inodestore

import "context"

// Scrub removes the replaced and deleted records of the given tables from the files of s, so that a
// checkpoint does not have them. Only the Pebble driver keeps such records.
func Scrub(ctx context.Context, s Store, tables ...Table) error {
	p, ok := s.(*pebbleStore)
	if !ok {
		return nil
	}
	if err := p.Flush(); err != nil {
		return err
	}

	g := p.acquire()
	defer g.release()

	for _, t := range tables {
		if err := g.db.Compact(ctx, recordKey(nil, t, nil), recordKey(nil, t+1, nil), false); err != nil {
			return diskError(err, "compact inode store", p.dir)
		}
	}
	return nil
}
