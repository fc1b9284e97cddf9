//go:build e2e

package bench

import (
	"fmt"
	"testing"

	"github.com/forebay/forebay/bench/soak"
	"github.com/forebay/forebay/system/testenv"
)

// TestCrashProfile checks that acknowledged files survive kills, with and without lost disks.
func TestCrashProfile(t *testing.T) {
	for _, loseDisks := range []bool{false, true} {
		t.Run(fmt.Sprint("lose disks ", loseDisks), func(t *testing.T) {
			report, err := soak.Crash(t.Context(),
				soak.CrashConfig{Binary: testenv.Forebay(t), Kills: 8, LoseDisks: loseDisks, Seed: 1, Out: t.Output()})
			if err != nil {
				t.Fatal(err)
			}
			if report.Kills["master"] == 0 || report.Kills["worker"] == 0 || report.StoreChecks == 0 ||
				report.Interfaces["reader"].Reads == 0 {
				t.Errorf("the run tested too little: %+v", report)
			}
		})
	}
}
