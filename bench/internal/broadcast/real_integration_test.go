//go:build integration

package broadcast

import (
	"fmt"
	"testing"
	"time"
)

// TestEightNodes checks the traffic of a load for each kind of reader, file and start.
func TestEightNodes(t *testing.T) {
	const linkBytes = 25_000_000
	for _, reader := range []struct {
		name string
		read Reader
	}{{"CLI", (*Cluster).readWithCLI}, {"FUSE", (*Cluster).ReadFromMount}, {"mmap", (*Cluster).readMapped}} {
		for _, size := range []int64{40 << 20, 136<<20 + 1} { // one block and three
			t.Run(fmt.Sprintf("%s/%dMiB", reader.name, size>>20), func(t *testing.T) {
				c := start(t, Config{Nodes: 8, LinkBytes: linkBytes, FileBytes: size})
				for _, stagger := range []time.Duration{0, 250 * time.Millisecond} {
					checkColdLoad(t, c, reader.read, stagger)
					if reader.name != "CLI" {
						checkPassthrough(t, c, reader.read)
					}
				}
			})
		}
	}
}
