//go:build e2e

package cluster

import (
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
)

// TestStoppedRenameIsFollowed checks that a file keeps its attributes if the store has finished a
// rename that no leader continues.
func TestStoppedRenameIsFollowed(t *testing.T) {
	for kind, bucket := range map[string]bool{"bucket": true, "POSIX": false} {
		onStoppedChange(t, kind+" file", bucket, allStopCauses, func(s *stoppedChange) {
			s.interruptRename("d/f", "g")
			s.move("d/f", "g")
			s.start()
			s.want("g", "ann 600 [kept]")
		})

		onStoppedChange(t, kind+" directory", bucket, allStopCauses, func(s *stoppedChange) {
			s.interruptRename("d", "e")
			s.move("d", "e")
			s.start()
			s.want("e/f", "ann 600 [kept]")
		})

		for from, result := range map[string]string{"d": "e/f", "d/f": "e"} {
			onStoppedChange(t, kind+" store down, "+from, bucket, allStopCauses, func(s *stoppedChange) {
				s.interruptRename(from, "e")
				s.move(from, "e")
				s.setFaults(store.Faults{Down: true})
				s.start()
				s.advance(20 * time.Minute)

				s.c.CrashMaster(0)
				s.restart(0)
				s.setFaults(store.Faults{})
				s.advance(time.Minute)
				s.want(result, "ann 600 [kept]")
			})

			onStoppedChange(t, kind+" new source, "+from, bucket, allStopCauses, func(s *stoppedChange) {
				s.interruptRename(from, "e")
				s.move(from, "e")
				s.put("d/f")
				s.start()
				s.want(result, "ann 600 [kept]")
			})
		}
	}
}
