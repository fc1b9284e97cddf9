package node

import (
	"fmt"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// TestLargeSubmissions checks that a job too large for the journal is rejected without disrupting
// the master.
func TestLargeSubmissions(t *testing.T) {
	_, cl := start(t, 1, 1)
	var paths []string
	for i := range 900 {
		paths = append(paths, fmt.Sprintf("/%d*", i)+strings.Repeat("/"+strings.Repeat("x", 250), 30))
	}

	if _, err := admin.For(cl).SubmitJob(t.Context(), &proto.JobSpec{Kind: job.Load, Paths: paths}); !dfs.IsKind(err,
		dfs.InvalidArgument) {
		t.Errorf("a job of %d bytes: %v", len(paths)*len(paths[0]), err)
	}
	if err := cl.WriteFile(t.Context(), "/after", []byte("x")); err != nil {
		t.Error(err)
	}
}

// TestLargeAttributesAtOnce checks that concurrent mutations that together exceed one journal entry
// do not cause a leader election.
func TestLargeAttributesAtOnce(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	c, cl := start(t, 1, 1)
	const files = 400
	value := make([]byte, 60<<10)

	term := func() uint64 {
		q, err := c.masters[0].master.Membership(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		return q.Term
	}

	before := term()
	failed := make(chan error, files)
	for i := range files {
		go func() {
			p := dfs.Path(fmt.Sprint("/f", i))
			err := cl.WriteFile(t.Context(), string(p), nil, client.WithWriteType(dfs.WriteMustCache))
			for n := 0; n < 4 && err == nil; n++ {
				err = cl.SetXattr(t.Context(), string(p), fmt.Sprint("user.", n), value, client.XattrAny)
			}
			failed <- err
		}()
	}

	for range files {
		if err := <-failed; err != nil {
			t.Error(err)
		}
	}

	// The client sends only a few such values at a time. Other clients need not.
	var changes []*proto.Operation
	for i := range uint64(100) {
		changes = append(changes, &proto.Operation{Sequence: i + 1, Kind: &proto.Operation_SetXattr{
			SetXattr: &proto.SetXattr{Path: fmt.Sprint("/f", i), Name: "user.0", Value: value[1:]},
		}})
	}

	execute := openBatchSession(t, c)
	for _, result := range execute(changes...) {
		if result.Error != nil {
			t.Error(result.Error)
		}
	}

	if now := term(); now != before {
		t.Errorf("the term is %d, was %d", now, before)
	}
}
