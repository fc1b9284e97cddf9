//go:build e2e

package fuse

import (
	"testing"
)

// TestResumed checks what applications see when the daemon is killed.
func TestResumed(t *testing.T) {
	c, masters := clusterWith(t, withoutPacking, 1)
	for name, test := range map[string]struct {
		plan daemonConfig
		run  func(*supervisedMount)
	}{
		"files": {run: filesSurvive}, "directories": {run: directoriesSurvive}, "locks": {run: locksEnd},
		"stuck":         {run: killedInNotify},
		"invalid state": {run: remounted}, "storm": {run: killedAtWork}, "large writes": {run: killedInCopy},
		"new files":         {daemonConfig{StagingBytes: 4 * mib}, newFilesEnd},
		"versions":          {run: versionsStay},
		"dataset":           {daemonConfig{Profile: Dataset}, versionsStay},
		"passthrough":       {daemonConfig{Passthrough: true}, passthroughSurvives},
		"passthrough storm": {daemonConfig{Passthrough: true}, killedAtWork},
	} {
		t.Run(name, func(t *testing.T) {
			test.plan.Masters = masters
			test.run(mountSupervised(t, c[0], test.plan))
		})
	}
}
