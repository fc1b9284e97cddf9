package auth

import (
	"context"
	"fmt"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestAdmissionShares checks that a busy bucket does not exclude its user's other buckets, and that
// a user who is busy in many buckets does not exclude another user.
func TestAdmissionShares(t *testing.T) { testenv.Virtual(t, testAdmissionShares) }

func testAdmissionShares(t *testing.T) {
	const requests = 4
	c, err := client.New(client.Config{Masters: []string{"127.0.0.1:1"}}) // It never connects.
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	atOnce, cancel := context.WithCancel(t.Context())
	cancel()

	a := NewAuthenticator(Store{}, nil, nil, requests)
	var running []func()
	fill := func(user, bucket string) (admitted int) {
		for ; ; admitted++ {
			path := fmt.Sprintf("/%s/%d", bucket, admitted)
			done, err := a.Admit(atOnce, Caller{Client: c.As(dfs.Identity{User: user})}, path)
			if dfs.IsKind(err, dfs.ResourceExhausted) {
				return admitted
			} else if err != nil {
				t.Fatal(err)
			}
			running = append(running, done)
		}
	}

	if hung, other := fill("ana", "hung"), fill("ana", "other"); hung != requests || other != requests/2 {
		t.Errorf("admitted %d requests to the first bucket and %d to the second", hung, other)
	}
	for i := range 100 {
		fill("ana", fmt.Sprint(i))
	}
	if admitted := fill("bob", "hung"); admitted != requests {
		t.Errorf("admitted %d requests of the second user", admitted)
	}

	for _, done := range running {
		done()
	}
	if slots := a.admission.Held(); slots > 0 {
		t.Errorf("%d slots are left", slots)
	}
}
