package namespace

import (
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Due is a file whose TTL has expired. The file may have changed since it was listed, so act on it
// with Request.OnlyIf.
type Due struct {
	Path   dfs.Path
	Inode  *inodestore.Inode
	Action dfs.TTLAction
}

// DueTTLs returns up to limit expired files in order of expiry, starting at the cursor after. next
// is the cursor of the following page, or nil at the end.
func (m *StateMachine) DueTTLs(now time.Time, after []byte, limit int) (due []Due, next []byte, err error) {
	err = m.View(func(r inodestore.Reader) error {
		var fault error
		err := r.Records(inodestore.TableTTL, nil, after, func(key, _ []byte) bool {
			if len(due) == limit {
				next = slices.Clone(key)
			}
			if len(key) != 16 || keyID(key) > uint64(now.UnixNano()) || len(due) == limit {
				return false
			}
			n, err := inodeByID(r, r.Record, dfs.InodeID(keyID(key[8:])))
			if err != nil {
				fault = err
				return false
			}
			if n == nil {
				return true
			}
			p, err := pathOf(r, r.Record, n)
			if err == nil {
				due = append(due, Due{p, n, n.TTLAction})
			}
			return true
		})
		if err == nil {
			err = fault
		}
		return err
	})
	return due, next, err
}
