package crash

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/nodetest"
	"github.com/forebay/forebay/system/node/testcluster"
)

// TestShortCrashLoop checks that a run of four kills succeeds.
func TestShortCrashLoop(t *testing.T) {
	binary := nodetest.Binary(t) // build before the deadline starts
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	r, err := Run(ctx, Config{Binary: binary, Kills: 4, Seed: 3, Out: io.Discard})
	if err != nil {
		t.Fatal(err)
	}
	if r.Kills != 4 || r.MasterKills+r.WorkerKills != 4 || r.Acknowledged == 0 || r.RecoverMax <= 0 {
		t.Errorf("report %+v", r)
	}
}

// TestLostDisks checks that acknowledged files reach the under store although killed workers lose
// their disks.
func TestLostDisks(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	r, err := Run(ctx, Config{Binary: nodetest.Binary(t), Kills: 2, Seed: 4, LoseDisks: true, Out: io.Discard})
	if err != nil {
		t.Fatal(err)
	}
	if r.WorkerKills == 0 || r.Acknowledged == 0 {
		t.Errorf("report %+v", r)
	}
}

// TestVerifyDetectsViolations checks that verify reports files that were changed or lost, and
// removed files that still exist.
func TestVerifyDetectsViolations(t *testing.T) {
	dir := t.TempDir()
	under := filepath.Join(dir, "under")
	if err := os.Mkdir(under, 0o755); err != nil {
		t.Fatal(err)
	}
	c, err := testcluster.Start(testcluster.Config{
		Binary: nodetest.Binary(t), Dir: dir, Masters: 1, Workers: 1, Capacity: "64MiB", RootURI: under,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	l := &load{c: c, under: under, files: map[dfs.Path]digest{}, report: &Report{}}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := l.ready(ctx); err != nil {
		t.Fatal(err)
	}
	if l.client, err = c.Client(nil); err != nil {
		t.Fatal(err)
	}
	defer l.client.Close()
	for p, data := range map[dfs.Path]string{"/right": "same", "/changed": "new"} {
		if err := l.client.WriteFile(ctx, string(p), []byte(data)); err != nil {
			t.Fatal(err)
		}
	}
	l.remember("/right", []byte("same"))
	if err := l.verify(ctx); err != nil {
		t.Errorf("verify failed on a correct cluster: %v", err)
	}
	l.rememberRemoved("/right")
	if err := l.verify(ctx); err == nil || !strings.Contains(err.Error(), "/right was removed") {
		t.Errorf("a removed file that still exists: %v", err)
	}
	l.removed, l.violations = nil, nil
	if err := os.WriteFile(filepath.Join(under, "right"), []byte("other"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := l.waitPersisted(ctx, 0); err == nil ||
		!strings.Contains(err.Error(), "/right in the under store: first at 0") {
		t.Errorf("wrong data in the under store: %v", err)
	}
	l.remember("/changed", []byte("old"))
	l.remember("/lost", []byte("x"))
	err = l.verify(ctx)
	if err == nil || !strings.Contains(err.Error(), "/changed: wrong bytes") ||
		!strings.Contains(err.Error(), "/lost was acknowledged") {
		t.Errorf("verify: %v", err)
	}
}

func TestContentIsUnique(t *testing.T) {
	a, b := content("/a", 1000), content("/b", 1000)
	if bytes.Equal(a, b) || len(a) < 1000 || !bytes.Equal(a, content("/a", 1000)) {
		t.Error("content is not deterministic or not unique to its path")
	}
	for _, c := range []struct{ got, want, say string }{
		{"abc", "abd", "first at 2 of 3"}, {"ab", "abc", "2 bytes, want 3"},
	} {
		if s := difference([]byte(c.got), []byte(c.want)); !strings.Contains(s, c.say) {
			t.Errorf("difference of %q and %q: %q", c.got, c.want, s)
		}
	}
}

func TestRememberedFilesAreBounded(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	l := &load{files: map[dfs.Path]digest{}}
	for i := range maxTracked + 10 {
		l.remember(dfs.Path("/"+strconv.Itoa(i)), nil)
	}
	if len(l.files) > maxTracked {
		t.Errorf("%d files are remembered, the bound is %d", len(l.files), maxTracked)
	}
}
