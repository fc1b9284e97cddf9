package cachelease

import (
	"strconv"
	"testing"

	"github.com/forebay/forebay/system/host/hosttest"
)

// TestFullWatch: epochs over more files than fit keep what does fit.
func TestFullWatch(t *testing.T) {
	onVirtualTime(t, 1, func(_ *hosttest.Virtual, table *Table) {
		w := table.Open(1)
		for i := range maxPerStream + 1000 {
			table.ask(w, strconv.Itoa(i))
		}
		if held, _ := table.Len(); held > maxPerStream || !table.ask(w, "0") || table.ask(w, "another") {
			t.Errorf("with %d promises: want an old one renewed, and no new one", held)
		}
	})
}
