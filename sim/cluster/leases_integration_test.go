//go:build integration

package cluster

import "testing"

// TestThirtyThousandReaders has 30,000 clients on 3,000 workers read a tree that is being written.
func TestThirtyThousandReaders(t *testing.T) { checkReadersAndOneWriter(t, 3000) }
