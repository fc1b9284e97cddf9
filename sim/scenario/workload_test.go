package scenario

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
)

// usersOf returns the users of a scenario without running it.
func usersOf(s *spec.Scenario) (users []*user.User) {
	for i, g := range s.ClientGroups() {
		for number := range g.Clients {
			users = append(users,
				&user.User{Run: &state.State{Spec: s}, Group: g, Number: number,
					Rand: rand.New(rand.NewPCG(uint64(i), uint64(number)))})
		}
	}
	return users
}

// TestEpochs checks that the clients of a group read every file once before any file is repeated.
func TestEpochs(t *testing.T) {
	s := &spec.Scenario{
		Clients: 7,
		Traffic: spec.Traffic{Order: spec.OrderEpochs},
		Data:    spec.Data{Files: 21},
	}

	users := usersOf(s)
	taken := make([]int, s.Files)
	for epoch := 1; epoch <= 4; epoch++ {
		for range s.Files / s.Clients {
			for _, u := range users {
				i, ok := u.PickShared()
				if !ok {
					t.Fatal("no file")
				}
				taken[i]++
			}
		}

		if slices.Min(taken) != epoch || slices.Max(taken) != epoch {
			t.Fatalf("after %d epochs files were taken %v times", epoch, taken)
		}
	}
}

// TestHot checks that hot files receive approximately the configured share of accesses.
func TestHot(t *testing.T) {
	s := &spec.Scenario{
		Clients: 1,
		Traffic: spec.Traffic{Hot: spec.Hot{Files: 3, Share: 0.8}},
		Data:    spec.Data{Files: 1000},
	}

	u := usersOf(s)[0]
	hot := 0
	for range 10_000 {
		if i, _ := u.PickShared(); i < 3 {
			hot++
		}
	}

	if hot < 7800 || hot > 8200 {
		t.Errorf("%d of 10,000 were hot, want about 8,000", hot)
	}
}

// TestBatches checks that clients pause only after a batch, and that the mean rate is unchanged.
func TestBatches(t *testing.T) {
	u := usersOf(&spec.Scenario{
		Clients: 1,
		Traffic: spec.Traffic{Rate: 2, Batch: 10},
	})[0]
	total := time.Duration(0)
	for n := 1; n <= 10_000; n++ {
		d := u.Pause(n)
		if (n%10 == 0) != (d > 0) {
			t.Fatalf("after operation %d a pause of %v", n, d)
		}
		total += d
	}

	if total < 4500*time.Second || total > 5500*time.Second {
		t.Errorf("10,000 operations at 2 a second have pauses of %v", total)
	}
}
