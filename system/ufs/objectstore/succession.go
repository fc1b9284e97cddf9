package objectstore

import (
	"sync/atomic"

	"github.com/forebay/forebay/system/ufs"
)

// Succession lets the work in progress on a Bucket that embeds it continue with new
// credentials. The bucket's uploads must send each request through Latest.
type Succession struct{ next atomic.Pointer[Bucket] }

func (s *Succession) succession() *Succession { return s }

type succeeded interface{ succession() *Succession }

// Latest returns the bucket that has taken the place of b, or else b.
func Latest[B Bucket](b B) B {
	for {
		s, ok := any(b).(succeeded)
		if !ok || s.succession().next.Load() == nil {
			return b
		}
		b = (*s.succession().next.Load()).(B)
	}
}

func (s *Store) bucket() Bucket { return Latest(s.opened) }

// ContinueWith implements ufs.Continuer.
func (s *Store) ContinueWith(next ufs.Store) {
	old, ok := s.opened.(succeeded)
	if b, _ := BucketOf(next); ok && b != nil && b != s.bucket() {
		old.succession().next.CompareAndSwap(nil, &b) // A store that was replaced has no more say.
	}
}
