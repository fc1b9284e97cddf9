package dataserver

import (
	"context"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/testenv"
)

// TestStreamsPerUser checks that a gateway's user who names many mounts leaves streams to another.
func TestStreamsPerUser(t *testing.T) { testenv.Virtual(t, testStreamsPerUser) }

func testStreamsPerUser(t *testing.T) {
	const perMount = 8
	h := host.NewReal()
	s := &Server{Gate: overload.NewGate(h)}
	pool := overload.NewNestedBulkhead[dfs.MountID](h, perMount)
	atOnce, cancel := context.WithCancel(t.Context())
	cancel()

	fill := func(user string) (streams int) {
		headers, _ := metadata.FromOutgoingContext(security.OnBehalfOf(atOnce, user))
		for mount := range uint64(100) {
			if turn, err := s.admit(metadata.NewIncomingContext(atOnce, headers), pool, mount, 1); err == nil {
				turn.slot.Release()
				streams++
			}
		}
		return streams
	}

	if first, second := fill("ann"), fill("bob"); first != 2*perMount || second != perMount {
		t.Errorf("the users got %d and %d streams", first, second)
	}
}
