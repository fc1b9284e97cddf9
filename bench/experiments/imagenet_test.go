//go:build e2e

package experiments

import "testing"

// TestFileSizeFitsDisk checks the file size of a full run, which quick runs never have to reduce.
func TestFileSizeFitsDisk(t *testing.T) {
	s := imageNetScale().scenario(false).(*imageNetScenario)
	for free, wantKiB := range map[int64]int64{1e9: 0, 5e9: 0, 45e9: 26, 1e12: 112} {
		set, cacheBytes, err := s.fit(free)
		if (err != nil) != (wantKiB == 0) || set.FileBytes != wantKiB<<10 || cacheBytes >= free {
			t.Errorf("%d bytes free: files of %d bytes and a cache of %d (error %v), want files of %d KiB",
				free, set.FileBytes, cacheBytes, err, wantKiB)
		}
	}
}
