package job

import (
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestDecommissioningIsJournaled checks that the list of decommissioning workers keeps its order
// across failovers, and that an empty list leaves no journal record.
func TestDecommissioningIsJournaled(t *testing.T) {
	b := newHarness(t)
	leave := func(ids ...string) {
		t.Helper()
		var all []*proto.DecommissioningWorker
		for _, id := range ids {
			all = append(all, &proto.DecommissioningWorker{
				Id: id, Address: id + b.now.Format(":5"), Ready: true, Problem: "not to be kept",
			})
		}

		if err := b.Decommission(b.now, all); err != nil {
			t.Fatal(err)
		}
		b.commit()
	}

	want := func(text string) {
		t.Helper()
		for range 2 {
			var got []string
			for _, w := range b.Decommissioning() {
				got = append(got, w.Address+"@"+time.Unix(0, w.Since).Format("5"))
				if w.Ready || w.Problem != "" {
					t.Errorf("record = %v, want Ready and Problem cleared", w)
				}
			}

			if strings.Join(got, " ") != text {
				t.Errorf("decommissioning workers = %v, want %s", got, text)
			}
			b.failover()
		}
	}

	at := func(second int64) { b.now = time.Unix(960+second, 0) }
	at(1)
	leave("b", "a")
	want("b:1@1 a:1@1")
	at(2)
	leave("c", "b") // b has a new address.
	want("b:2@1 a:1@1 c:2@2")
	b.Recommission([]string{"a", "missing"})
	b.commit()
	want("b:2@1 c:2@2")

	many := make([]*proto.DecommissioningWorker, maxDecommissioning)
	for i := range many {
		many[i] = &proto.DecommissioningWorker{Id: time.Unix(int64(i), 0).String()}
	}

	if err := b.Decommission(b.now, many); !dfs.IsKind(err, dfs.ResourceExhausted) {
		t.Errorf("Decommission beyond the limit = %v, want ResourceExhausted", err)
	}

	want("b:2@1 c:2@2")
	b.Recommission([]string{"b", "c"})
	b.commit()
	want("")
	if _, there := b.log[string(DecommissionKey)]; there {
		t.Error("an empty list left a journal record")
	}
	if _, err := Restore(b.now,
		[]Change{{Key: DecommissionKey, Value: []byte("no message")}}); !dfs.IsKind(err, dfs.Corrupted) {
		t.Errorf("Restore with a corrupt record = %v, want Corrupted", err)
	}
}
