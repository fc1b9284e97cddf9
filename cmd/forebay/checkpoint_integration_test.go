//go:build integration && e2e && linux

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

// TestDistributedCheckpoint runs testdata/checkpoint.py on two mounts of one bucket, with the
// default settings. Each has its own cache, as on two machines.
func TestDistributedCheckpoint(t *testing.T) {
	python := os.Getenv("FOREBAY_TORCH")
	if python == "" {
		testenv.Missing(t, "it needs PyTorch: run make test-checkpoint")
	}

	script, err := filepath.Abs("testdata/checkpoint.py")
	must(t, err)

	const samples = 3000
	b := newBucket(t)
	m := newMachine(t, root).with(b.variables()...).with("GLOO_SOCKET_IFNAME=lo", "OMP_NUM_THREADS=1")
	for i := range samples {
		key := fmt.Sprintf("train/%d/%d", i%30, i)
		b.put(key, strings.Repeat(key, 100))
	}

	m.ok("for m in a b; do mkdir $m; forebay mount s3://data $m --background --cache-dir cache-$m; done")

	t.Log(m.within(15 * time.Minute).ok(fmt.Sprintf("exec %s %s %d a b", python, script, samples)))

	m.ok("umount a b")
	m.awaitNothingLeft()
}
