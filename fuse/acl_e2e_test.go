//go:build e2e

package fuse

import (
	"slices"
	"strings"
	"testing"
)

// TestPosixRandomACL checks that the mount allows exactly what the local disk allows, for random
// ACLs, modes and umasks.
func TestPosixRandomACL(t *testing.T) {
	skipWithoutACLs(t)
	calls := strings.Split("setacl NAME access LIST|setacl NAME default LIST|setacl d access LIST|setacl d default "+
		"LIST|getacl NAME access|"+
		"getacl NAME default|removexattr NAME system.posix_acl_access|removexattr d "+
		"system.posix_acl_default|listxattr NAME|chmod NAME MODE|"+
		"umask MODE|open NAME RDWR|open NAME CREAT MODE|mkdir NAME MODE|stat NAME mode|unlink NAME|rmdir "+
		"NAME|digest NAME|ls NAME|truncate NAME AT", "|")

	for _, call := range slices.Clone(calls) {
		calls = append(calls, "ann: "+call)
	}

	randomCalls(t, Options{AllowOther: true, ACL: true}, append(calls, "chown NAME 0 65533", "chown NAME 65533 0",
		"open NAME RDWR|CREAT MODE OPEN", "write OPEN TEXT", "close OPEN"))
}
