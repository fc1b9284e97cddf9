//go:build e2e

// Package bench has no code. It holds those tests of the packages below it that start processes or
// take long, and need only exported names. Together they are linked once.
package bench

import (
	"os"
	"testing"

	"github.com/forebay/forebay/bench/floor"
	"github.com/forebay/forebay/bench/remotestore"
)

func TestMain(m *testing.M) {
	remotestore.RunIfChild()
	floor.RunIfChild()
	os.Exit(m.Run())
}
