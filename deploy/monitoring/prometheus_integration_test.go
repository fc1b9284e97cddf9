//go:build integration

package monitoring

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestPrometheus has a real Prometheus scrape a cluster under load, with the rules as they are
// shipped. It runs every query of the dashboard, and then breaks the cluster in three ways.
func TestPrometheus(t *testing.T) {
	tools := os.Getenv("FOREBAY_PROMETHEUS")
	if tools == "" {
		testenv.Missing(t, "needs Prometheus: run make test-metrics")
	}

	c := startCluster(t, 3)
	targets := []string{c.gateway.Address}
	for _, n := range append(c.Nodes("master"), c.Nodes("worker")...) {
		targets = append(targets, n.HTTP)
	}

	point := ""
	if device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0); err != nil {
		t.Logf("SKIPPED the metrics of FUSE mounts: %v", err)
	} else {
		must(t, device.Close())
		mount, err := c.Mount(t.Context(), "mount")
		must(t, err)
		t.Cleanup(mount.Stop)
		point = mount.Point()
		targets = append(targets, mount.HTTP)
	}

	jobWorkerHTTP := freeAddress(t)
	start(t, c.binary, "job-worker", "-m", strings.Join(c.Masters(), ","), "--set",
		"executor.http.address="+jobWorkerHTTP)
	targets = append(targets, jobWorkerHTTP)
	remote := filepath.Join(c.dir, "remote")
	must(t, os.Mkdir(remote, 0o755))
	c.command(t, "fs", "mount", "/remote", remote)

	p := startPrometheus(t, tools, targets)
	stopLoad := c.startLoad(t, point)
	queries := dashboardQueries(t, point != "")
	testenv.EventuallyWithin(t, time.Minute, "all queries return data", func() (err error) {
		for _, q := range queries {
			err = errors.Join(err, p.returnsData(t, q))
		}
		return err
	})

	t.Logf("all %d queries of the dashboard return data", len(queries))
	stopLoad()

	promtool(t, tools, nil, "check", "rules", "alerts.yaml")
	promtool(t, tools, nil, "test", "rules", "testdata/alerts_test.yaml")

	var exported []byte
	for _, target := range targets {
		text, err := get(t.Context(), "http://"+target+"/metrics")
		must(t, err)
		promtool(t, tools, text, "check", "metrics")
		exported = append(exported, text...)
	}

	for _, name := range regexp.MustCompile(`forebay_\w+`).FindAllString(readFile(t, "alerts.yaml"), -1) {
		if !bytes.Contains(exported, []byte("\n"+name)) {
			t.Errorf("an alert uses %s, which no process exports", name)
		}
	}

	if alerts := p.alerts(t, "pending|firing"); len(alerts) > 0 {
		t.Fatalf("a healthy cluster has the alerts %v", alerts)
	}

	for i, err := 0, error(nil); err == nil; i++ { // Fill the tier with data that cannot be evicted.
		err = c.client.WriteFile(t.Context(), fmt.Sprint("/fill-", i), make([]byte, 1<<20),
			client.WithWriteType(dfs.WriteMustCache))
	}

	c.Leader(t.Context()).Kill()
	must(t, os.Rename(remote, remote+".gone"))

	want := []string{"ForebayMasterDown", "ForebayStoreFailing", "ForebayTierFull"}
	testenv.EventuallyWithin(t, 3*time.Minute, "the alerts fire", func() error {
		err := c.client.Mkdir(t.Context(), fmt.Sprint("/remote/", time.Now().UnixNano()))
		if got := p.alerts(t, "firing"); !slices.Equal(got, want) {
			return fmt.Errorf("%v are firing, want %v; the store's last error is %v", got, want, err)
		}
		return nil
	})
	t.Logf("%v are firing", want)
}
