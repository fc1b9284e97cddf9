package lab

import (
	"reflect"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/fuse"
)

// TestParsePeers: a peer gets the daemons that have its name; one that would be counted for nobody is refused.
func TestParsePeers(t *testing.T) {
	peers := []string{"a=/mnt/a", "b=/mnt/b=c"}
	got, err := parsePeers(peers, []string{"b=7", "b=8"})
	want := []fuse.Target{{Name: "a", Dir: "/mnt/a"}, {Name: "b", Dir: "/mnt/b=c", Daemons: []int{7, 8}}}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
	for _, bad := range []string{"c=7", "a", "a=0", "a=x", "7"} {
		if _, err := parsePeers(peers, []string{bad}); err == nil || !strings.Contains(err.Error(), "want NAME=PID") {
			t.Errorf("%s: %v", bad, err)
		}
	}
	for _, bad := range []string{"a", "=/mnt", "a=mnt"} {
		if _, err := parsePeers([]string{bad}, nil); err == nil {
			t.Errorf("%s is taken for a peer", bad)
		}
	}
}

// TestSizesRefused: what would measure nothing, or hang, is refused in words before a process is started.
func TestSizesRefused(t *testing.T) {
	for args, want := range map[string]string{
		"fuse --names 0":           "0 names",
		"fuse --entries -1":        "-1 entries",
		"fuse --masters 2":         "1, 3 or 5",
		"fuse --peer-pid a=1":      "name of a --peer",
		"clients --stragglers -1":  "want 0 to 200",
		"clients --stragglers 300": "want 0 to 200",
	} {
		words, cmd := strings.Fields(args), fuseCommand()
		if words[0] == "clients" {
			cmd = clientsCommand()
		}
		if err := cmd.ParseFlags(words[1:]); err != nil {
			t.Fatal(err)
		}
		if err := cmd.RunE(cmd, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", args, err)
		}
	}
}

// TestLoopbackOfNothing: the daemon names the folder that it cannot serve, which is all that the fuse command can tell of its end.
func TestLoopbackOfNothing(t *testing.T) {
	cmd := loopbackCommand()
	cmd.SetContext(t.Context())
	err := cmd.RunE(cmd, []string{"/does/not/exist", t.TempDir()})
	if err == nil || !strings.Contains(err.Error(), "/does/not/exist") {
		t.Error(err)
	}
}
