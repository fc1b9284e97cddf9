//go:build e2e

package fuse

import (
	"testing"
)

// TestPosixRandom checks that random calls from several processes give the same results as on the
// local disk.
func TestPosixRandom(t *testing.T) { randomCalls(t, Options{AllowOther: true}, randomCallTemplates) }
