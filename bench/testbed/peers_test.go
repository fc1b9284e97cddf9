//go:build integration

package testbed

import "testing"

// TestPeersStartCold is TestEveryRunStartsCold for the peers.
func TestPeersStartCold(t *testing.T) { checkColdStarts(t, Rclone, S3FS) }
