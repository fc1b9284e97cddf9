package namespace

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/proto"
)

// TestProposedAgain: what a pending entry does to a name counts, also once an earlier entry of the
// same name is applied.
func TestProposedAgain(t *testing.T) {
	e, j := hanging(t)
	defer e.Close()
	made, err := e.MakeDirectory(background, asRoot, "/d", &proto.MakeDirectory{}, false)
	if err != nil {
		t.Fatal(err)
	}
	<-j.proposed
	removed, err := e.Remove(background, asRoot, "/d", &proto.Remove{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	j.pass <- struct{}{} // the directory comes
	done(t, made, nil)
	<-j.proposed // and its removal waits
	again, err := e.MakeDirectory(background, asRoot, "/d", &proto.MakeDirectory{}, false)
	if err != nil {
		t.Errorf("after a removal that is proposed: %v", err)
	}
	close(j.pass)
	done(t, removed, nil)
	if err == nil {
		done(t, again, nil)
	}
}

// waiting is a context that tells when somebody waits for its end.
type waiting struct {
	context.Context
	once    sync.Once
	reached chan struct{}
}

func (w *waiting) Done() <-chan struct{} {
	w.once.Do(func() { close(w.reached) })
	return w.Context.Done()
}

// TestClaimsHoldUpNobodyElse: while one waits for a claim, what lies beside it goes on.
func TestClaimsHoldUpNobodyElse(t *testing.T) {
	l := newLeader(t)
	lock, err := l.e.LockPaths(background, "/a")
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Unlock()
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	w := &waiting{Context: ctx, reached: make(chan struct{})}
	ended := make(chan error, 1)
	go func() {
		_, err := l.e.LockPaths(w, "/a/b")
		ended <- err
	}()
	<-w.reached
	beside := make(chan error, 1)
	go func() {
		_, err := l.e.MakeDirectory(background, asRoot, "/b", &proto.MakeDirectory{}, false)
		beside <- err
	}()
	select {
	case err := <-beside:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(5 * time.Second):
		t.Error("a change beside the claim waits for it")
	}
	cancel()
	if err := <-ended; err == nil {
		t.Error("claimed twice")
	}
}
