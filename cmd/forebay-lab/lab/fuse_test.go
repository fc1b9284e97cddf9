package lab

import (
	"reflect"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/fuse"
)

// TestParsePeers checks that each --peer-pid is assigned to the --peer of the same name, and that
// malformed values and unknown names are rejected.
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
			t.Errorf("invalid peer %s was accepted", bad)
		}
	}
}

// TestInvalidSizes checks that out-of-range counts are rejected before any process starts.
func TestInvalidSizes(t *testing.T) {
	for args, want := range map[string]string{
		"fuse --metadata-files 0":  "--metadata-files 0",
		"fuse --entries -1":        "--entries -1",
		"fuse --masters 2":         "1, 3 or 5",
		"fuse --peer-pid a=1":      "name of a --peer",
		"clients --stragglers -1":  "want 0 to 200",
		"clients --stragglers 300": "want 0 to 200",
	} {
		fields, cmd := strings.Fields(args), fuseCommand()
		if fields[0] == "clients" {
			cmd = clientsCommand()
		}
		if err := cmd.ParseFlags(fields[1:]); err != nil {
			t.Fatal(err)
		}
		if err := cmd.RunE(cmd, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", args, err)
		}
	}
}

// TestLoopbackMissingDirectory checks that the loopback daemon's error names the missing directory.
func TestLoopbackMissingDirectory(t *testing.T) {
	cmd := loopbackCommand()
	cmd.SetContext(t.Context())
	err := cmd.RunE(cmd, []string{"/does/not/exist", t.TempDir()})
	if err == nil || !strings.Contains(err.Error(), "/does/not/exist") {
		t.Error(err)
	}
}
