package auth

import (
	"context"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// TestBusyUserDoesNotExcludeOthers checks that a user who holds all of their slots is refused,
// while another is admitted.
func TestBusyUserDoesNotExcludeOthers(t *testing.T) {
	const requests = 4
	c, err := client.New(client.Config{Masters: []string{"127.0.0.1:1"}}) // It never connects.
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	atOnce, cancel := context.WithCancel(t.Context())
	cancel()

	a := NewAuthenticator(Store{}, nil, nil, requests)
	admit := func(user string) error {
		_, err := a.Admit(atOnce, Caller{Client: c.As(dfs.Identity{User: user})})
		return err
	}

	for range requests {
		if err := admit("ana"); err != nil {
			t.Fatal(err)
		}
	}
	if ana, bob := admit("ana"), admit("bob"); !dfs.IsKind(ana, dfs.ResourceExhausted) || bob != nil {
		t.Errorf("the busy user got %v, and the other %v", ana, bob)
	}
}
