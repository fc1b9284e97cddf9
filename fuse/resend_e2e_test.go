//go:build e2e

package fuse

import (
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/testenv"
)

// TestResent checks that a request that the kernel resends after a daemon crash takes effect
// exactly once. The crash comes before the request is executed, before its recovery records are
// saved, or before the reply is sent.
func TestResent(t *testing.T) {
	for name, request := range resendable {
		for _, death := range []string{"received", "executed", "saved"} {
			testenv.RunVirtual(t, name+" "+death, func(t *testing.T) {
				s := newResendFixture(t, cluster(t))
				memory := s.Recovery.Snapshot()
				if death != "received" {
					wantStatus(t, fuse.OK, request.do(s))
				}
				if death == "saved" {
					memory = s.Recovery.Snapshot()
				}

				s.testFS = s.restarted(t, memory)
				s.in.Unique |= 1 << 63 // FUSE_UNIQUE_RESEND
				wantStatus(t, fuse.OK, request.do(s))
				if got := s.finish(t); got != request.want {
					t.Errorf("the cluster has %q, want %q", got, request.want)
				}
			})
		}
	}
}
