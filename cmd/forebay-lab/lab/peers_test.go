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
