//go:build e2e && linux

package main

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/ufs/ufstest/hubfake"
)

// pushModel moves the branch main to files that begin with version.
func pushModel(hub *hubfake.Hub, version string) string {
	return hub.Push("main", map[string]string{
		"config": version + "-config", "weights/a.bin": version + "-weights", "weights/same.bin": "unchanged",
	})
}

func answerWith(status int) hubfake.Hook {
	return func(_ string, w http.ResponseWriter, _ *http.Request) bool {
		w.WriteHeader(status)
		return true
	}
}

// TestMountHubRepository checks which commit a standalone mount shows after a crash, after a
// remount, and while the hub is down.
func TestMountHubRepository(t *testing.T) {
	t.Parallel()
	hub := hubfake.Start(t, hubfake.Config{Name: "model", Private: true})
	first := pushModel(hub, "old")
	m := newMachine(t, root).with("HF_ENDPOINT="+hub.URL, "HF_TOKEN="+hubfake.Token)
	const mount = "forebay mount hf://model@main mnt --background"
	const read = "; cat mnt/config mnt/weights/a.bin; cat mnt/missing || umount mnt"

	hub.SetHook(answerWith(http.StatusBadGateway))
	m.fails("mkdir mnt; "+mount, "502")
	m.fails("forebay mount hf://$HF_TOKEN@o/n mnt", "not in the URI")
	m.fails("ls .cache/forebay/*/mount.json")

	hub.SetHook(nil)
	m.ok(mount+"; cat mnt/config mnt/weights/same.bin", "Commit: "+first, "old-config")
	m.fails("touch mnt/new", "Read-only")

	second := pushModel(hub, "new")
	m.ok(fmt.Sprint("kill -9 ", m.daemon(), read), "old-configold-weights")
	m.ok(mount+read, second, "new-confignew-weights")

	hub.TakeRequests()
	m.ok(mount+read, "new-confignew-weights")
	if got := hub.TakeRequests(); got["resolve"]+got["signed"] > 0 {
		t.Errorf("a remount sent %v", got)
	}

	// Going back and forth keeps the cached files of both commits.
	m.ok(mount+" -O commit="+first+"; cat mnt/weights/same.bin"+read, "unchangedold-configold-weights")
	m.ok(mount+"; cat mnt/weights/same.bin"+read, "unchangednew-confignew-weights")
	if got := hub.TakeRequests(); got["resolve"]+got["signed"] > 0 {
		t.Errorf("mounting cached commits sent %v", got)
	}

	hub.SetHook(answerWith(http.StatusUnauthorized))
	m.fails(mount, "check that the token")

	hub.SetHook(answerWith(http.StatusBadGateway))
	m.with("HF_TOKEN=other").fails(mount, "502", "other credentials")
	m.fails(mount+" -O commit="+first, "502")
	m.ok(mount+read, second, "may not be the latest", "new-confignew-weights", "No such file")
	m.awaitNothingLeft()
	m.fails("grep -r -e " + hubfake.Token + " -e " + hubfake.Signature + " .cache")
}

// TestDamagedHubFile checks that wrong bytes fail a read, and stay in no cache, not even the
// kernel's.
func TestDamagedHubFile(t *testing.T) {
	t.Parallel()
	files := map[string]string{"config": "right", "weights.bin": strings.Repeat("right", 15<<20)}
	hub := hubfake.Start(t, hubfake.Config{Name: "model"})
	hub.Push("main", files)

	damage := func(method string, w http.ResponseWriter, r *http.Request) bool {
		name := map[string]string{"resolve": "config", "signed": "weights.bin"}[method]
		if name == "" || (method == "resolve" && !strings.HasSuffix(r.URL.Path, name)) {
			return false
		}

		http.ServeContent(w, r, "", time.Time{}, strings.NewReader("wrong"+files[name][len("wrong"):]))
		return true
	}

	for _, profile := range []string{"general", "dataset"} {
		m := newMachine(t, root).with("HF_ENDPOINT=" + hub.URL)
		m.ok("mkdir mnt; forebay mount hf://model@main mnt --background --profile " + profile)

		for name, content := range files {
			hub.SetHook(damage)
			m.fails("cat mnt/"+name+" >/dev/null", "Stale file handle")

			hub.SetHook(nil)
			m.ok("for _ in $(seq 50); do sha256sum mnt/"+name+" && break; sleep 0.1; done",
				fmt.Sprintf("%x", sha256.Sum256([]byte(content))))
		}
		m.ok("umount mnt")
	}
}

// TestHubRepositoryInCluster checks that an under-store mount needs server_auth for the servers'
// token, stays read-only, and keeps its commit across updates and a restart.
func TestHubRepositoryInCluster(t *testing.T) {
	t.Parallel()
	hub := hubfake.Start(t, hubfake.Config{Name: "datasets/o/n", Gated: true})
	first := pushModel(hub, "old")
	port, err := hosttest.FreePorts(64)
	must(t, err)

	m := newMachine(t, root).with("HF_ENDPOINT="+hub.URL, "HF_TOKEN="+hubfake.Token,
		fmt.Sprint("FOREBAY_MASTERS=127.0.0.1:", port))
	up := fmt.Sprint("forebay up --dir cluster --port ", port)
	cluster := m.start(up, "Forebay is up")
	m.fails("forebay fs mount /m hf://datasets/o/n", "gated", "give a token")
	m.ok("forebay fs mount /m hf://datasets/o/n -O server_auth=true; forebay fs mounts", first, "never")

	second := pushModel(hub, "new")
	m.fails("FOREBAY_CLIENT_WRITETYPE=MUST_CACHE forebay fs put /etc/passwd /m/new", "read-only")
	m.fails("forebay fs mount update /m --read-only=false", "always read-only")
	m.fails("forebay fs mount update /m -O commit="+second, "keeps its commit")
	m.fails("forebay fs mount update /m --unset commit", "keeps its commit")
	m.ok("forebay fs mount update /m --accept-store --unset server_auth -O token_env=HF_TOKEN")

	must(t, cluster.Process.Kill())
	cluster.wait()
	m.start(up, "Forebay is up")
	m.ok("forebay fs cat /m/config /m/weights/a.bin", "old-configold-weights")
	m.fails("grep -r -e " + hubfake.Token + " -e " + hubfake.Signature + " cluster")

	// Another commit shares the unchanged file, and its pin outlasts that of the first.
	m.ok("forebay fs load /m; forebay fs mount /n hf://datasets/o/n -O server_auth=true; forebay fs cat /n/config")
	hub.TakeRequests()
	m.ok("forebay fs pin /m/weights/same.bin; forebay fs pin /n/weights/same.bin; forebay fs unpin /m/weights/same.bin")
	m.ok("forebay fs free /m/weights/same.bin; forebay fs cat /n/weights/same.bin", "unchanged")
	if got := hub.TakeRequests(); got["resolve"]+got["signed"] > 0 {
		t.Errorf("reading an unchanged file of another commit sent %v", got)
	}

	m.ok("forebay fs cat /n/config /n/weights/a.bin /m/weights/a.bin", "new-confignew-weightsold-weights")
	m.ok("forebay fs rm -r --cache-only /n/weights; forebay fs cat /n/weights/a.bin", "new-weights")
	m.ok("forebay fs unmount /n")

	// A store that can change must not inherit the sync interval of a commit.
	m.ok("mkdir copy; forebay fs migrate /m $PWD/copy --read-only=false; forebay fs mounts | grep '^/m .*auto'")
}
