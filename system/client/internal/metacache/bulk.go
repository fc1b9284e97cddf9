package metacache

import (
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// Only the leader decides what is bulk work. It names the work in the leases of the directories
// that belong to it, and says for how long the client may assume that it goes on. After that time
// the client's opens reach the leader again, and renew the work for all of its directories at once.

// maxBulkWork limits the work that is remembered. A directory of other work asks the leader again.
const maxBulkWork = 4096

// isCurrent reports whether h may answer a call that must see what the under store has. The status
// of a directory always may, and so may that of a file whose content is newer than the store's.
func (h hit) isCurrent(now time.Time) bool {
	d := h.parent
	switch {
	case d == nil || !d.onlyInBulk:
		return true
	case h.entry == nil:
		return false
	case d.bulk != nil && d.bulk.Holds(now):
		return true
	}
	return h.entry.status.Status().Persist != dfs.Persisted
}

// IsCurrent implements fuseclient.Client.IsCurrent.
func (s *Cache) IsCurrent(c *session.View, path dfs.Path) bool {
	now := s.c.Host.Now()
	s.mu.Lock()
	defer s.mu.Unlock()

	h := s.lookUpLocked(c.ReadCaller, path, now)
	return h.remaining > 0 && h.isCurrent(now)
}

// joinBulkWorkLocked applies what the lease of q says about bulk work in the directory d.
func (s *Cache) joinBulkWorkLocked(d *directory, q *request, lease *pb.CacheLease) {
	if lease.BulkId == 0 {
		return
	}

	d.bulk = s.bulk.Get(lease.BulkId)
	if d.bulk == nil {
		d.bulk = new(Span)
	}
	*d.bulk = Span{q.sent, time.Duration(lease.BulkNs)}
	s.bulk.Put(lease.BulkId, d.bulk)
}
