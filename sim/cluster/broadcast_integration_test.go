//go:build integration

package cluster

import "testing"

// TestThousandNodes has 1,000 nodes load one cold file, and then another while a tenth of them
// crash. The file and the links are small, which gives the depth of the tree much weight.
func TestThousandNodes(t *testing.T) {
	const nodes, size = 1000, 16 << 20
	a := newAudience(t, Config{Workers: nodes, Racks: 30, Hardware: Hardware{NICBytes: 12.5e6}}, true)
	one := a.alone(size)
	all := a.load(nodes, nil)
	if all.slowest > 5*one || all.store != 1 {
		t.Errorf("want at most 5 times %v, and one copy from the store", one)
	}

	a.publish(size)
	survivors := a.load(nodes, func() {
		a.advance(all.slowest / 2)
		for i := 0; i < nodes; i += 10 {
			a.c.Workers[i].Crash()
		}
	})
	if survivors.peerFailures == 0 || survivors.store > 2 {
		t.Error("want the crashes to be noticed, and at most one copy from the store for each root")
	}
}
