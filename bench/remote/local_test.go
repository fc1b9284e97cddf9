package remote

import (
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/nodetest"
)

// TestLocalCounts checks that only short-circuit reads are counted, once per page, and that a wrong
// page is an error.
func TestLocalCounts(t *testing.T) {
	const size = 3 * dfs.PageSizeBytes
	cluster, _ := nodetest.Cluster(t)
	for streams, want := range map[bool]int64{false: size, true: 0} {
		c, err := client.New(client.Config{
			Host: host.NewReal(), Masters: cluster.Masters(), Identity: dfs.Identity{User: "root"},
			DisableShortCircuit: streams,
		})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		b := &bench{cfg: Config{Bytes: size}, ctx: t.Context(), client: c, localClient: c, content: make([]byte, size)}
		if err := b.write(); err != nil {
			t.Fatal(err)
		}
		for _, readers := range []int{1, 2, 5} {
			if n, err := b.local(readers); n != want || err != nil {
				t.Errorf("%d readers: %d bytes, want %d: %v", readers, n, want, err)
			}
		}
		b.content[dfs.PageSizeBytes]++
		if _, err := b.local(2); err == nil {
			t.Error("a wrong page was not detected")
		}
	}
}
