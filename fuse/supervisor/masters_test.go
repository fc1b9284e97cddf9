package supervisor

import (
	"os/exec"
	"slices"
	"testing"
)

// TestMastersOutlastReset checks that the daemon of a recreated mount gets the latest addresses.
func TestMastersOutlastReset(t *testing.T) {
	var s Supervisor
	next := func() *Link {
		var cmd exec.Cmd
		if err := s.passMasters(&cmd); err != nil {
			t.Fatal(err)
		}
		return &Link{masters: cmd.ExtraFiles[0]}
	}

	first := next()
	if got := first.Masters(); got != nil {
		t.Errorf("the first daemon knows %v", got)
	}

	want := []string{"m1:1", "m4:1"}
	first.SaveMasters([]string{"m1:1", "m2:1", "m3:1"})
	first.SaveMasters(want)
	s.Reset()
	if got := next().Masters(); !slices.Equal(got, want) {
		t.Errorf("the next daemon knows %v, want %v", got, want)
	}
}
