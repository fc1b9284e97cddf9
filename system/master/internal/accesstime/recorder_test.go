package accesstime

import (
	"testing"

	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/leadership/leadershiptest"
	"github.com/forebay/forebay/system/proto"
)

// TestAccessesAreBounded checks that the recorder accepts reports only up to its limit, and more
// after a flush.
func TestAccessesAreBounded(t *testing.T) {
	leadershiptest.Run(t, func(e *leadership.Epoch) {
		a := New(e)
		many := make([]*proto.FileAccess, maxAccesses+10)
		for i := range many {
			many[i] = &proto.FileAccess{Inode: uint64(1_000_000 + i)}
		}

		if taken := a.Report(many, nil); taken != maxAccesses {
			t.Errorf("%d notes were taken", taken)
		}
		if taken := a.Report(many, []uint64{0, 0, 12345}); taken != 0 || len(a.lost) != 1 {
			t.Errorf("%d notes were taken without room, and %v are lost", taken, a.lost)
		}

		a.Flush()
		if taken := a.Report(many, nil); taken != accessesPerSecond || len(a.lost) != 0 {
			t.Errorf("%d notes were taken after a second, want %d", taken, accessesPerSecond)
		}
	})
}
