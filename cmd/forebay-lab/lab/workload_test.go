//go:build e2e

package lab

import (
	"strings"
	"testing"
)

// TestLists checks that the list and show commands work.
func TestLists(t *testing.T) {
	for args, want := range map[string]string{
		"workload list": "mlperf-unet3d", "workload list --json": `"kind": "olap"`, "workload show olap": "rowGroups",
		"bench list": "faults", "bench list --json": `"suite": "long"`, "bench list faults": "kills: 30",
	} {
		if out, err := run(t, strings.Fields(args)...); err != nil || !strings.Contains(out, want) {
			t.Errorf("%s: %v\n%s", args, err, out)
		}
	}
}
