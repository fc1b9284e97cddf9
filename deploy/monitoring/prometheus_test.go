//go:build e2e

package monitoring

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/client"
)

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	return string(text)
}

// TestRunbooks checks that each alert links to a runbook that exists.
func TestRunbooks(t *testing.T) {
	rules, runbooks := readFile(t, "alerts.yaml"), readFile(t, "../../docs/guide/runbooks.md")
	alerts := regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(rules, -1)
	if n := strings.Count(runbooks, "\n## "); n != len(alerts) || n == 0 {
		t.Errorf("%d alerts have %d runbooks", len(alerts), n)
	}

	for _, alert := range alerts {
		if !strings.Contains(runbooks, "\n## "+alert[1]+"\n") ||
			!strings.Contains(rules, "runbooks.md#"+strings.ToLower(alert[1])+"\n") {
			t.Errorf("%s has no runbook", alert[1])
		}
	}
}

// startLoad reads and writes through every interface until the result is called. point is a FUSE
// mount, or empty.
func (c *cluster) startLoad(t *testing.T, point string) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	data, base := make([]byte, 100<<10), "http://"+c.gateway.REST
	round := func(i int) error {
		cold := fmt.Sprint("/bucket/cold-", i)
		err := os.WriteFile(c.under+cold, data, 0o644)
		if err == nil {
			_, err = c.client.Stat(ctx, cold, client.WithSyncInterval(0))
		}
		if err != nil {
			return err
		}

		_, readErr := c.client.ReadFile(ctx, cold)
		_, s3Err := c.s3.PutObject(ctx, "bucket", "put", bytes.NewReader(data), int64(len(data)),
			minio.PutObjectOptions{})
		_, restErr := get(ctx, base+"/api/v1/entries?path=/", "Authorization", "Bearer "+c.token)
		_, hdfsErr := get(ctx, base+"/webhdfs/v1/?op=LISTSTATUS", "Authorization", "Bearer "+c.token)
		if point != "" {
			_, err = os.ReadFile(point + cold)
		}
		return errors.Join(readErr, s3Err, restErr, hdfsErr, err)
	}

	var running sync.WaitGroup
	running.Go(func() {
		ticker := time.NewTicker(100 * time.Millisecond)
		defer ticker.Stop()
		for i := 0; ctx.Err() == nil; i++ {
			if err := round(i); err != nil && ctx.Err() == nil {
				t.Errorf("load: %v", err)
				return
			}
			<-ticker.C
		}
	})

	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return stop
}

// dashboardQueries returns the dashboard's queries, with Grafana's variables replaced.
func dashboardQueries(t *testing.T, withFUSE bool) (queries []string) {
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	must(t, json.Unmarshal([]byte(readFile(t, "dashboard.json")), &dashboard))

	variables := strings.NewReplacer("$job", "forebay", "$__rate_interval", "10s")
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			if withFUSE || !strings.Contains(target.Expr, "forebay_fuse_") {
				queries = append(queries, variables.Replace(target.Expr))
			}
		}
	}

	if len(queries) == 0 {
		t.Fatal("the dashboard has no queries")
	}
	return queries
}

// start runs a program until the test ends.
func start(t *testing.T, program string, args ...string) {
	var output bytes.Buffer
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stdout, cmd.Stderr = &output, &output
	must(t, cmd.Start())
	t.Cleanup(func() {
		if _ = cmd.Wait(); t.Failed() {
			t.Logf("%s:\n%s", program, output.Bytes()[max(output.Len()-1000, 0):])
		}
	})
}

func promtool(t *testing.T, tools string, input []byte, args ...string) {
	t.Helper()
	cmd := exec.Command(filepath.Join(tools, "promtool"), args...)
	cmd.Stdin = bytes.NewReader(input)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool %v: %v\n%s", args, err, out)
	}
}

// prometheus is the address of a running server.
type prometheus string

func startPrometheus(t *testing.T, tools string, targets []string) prometheus {
	dir := t.TempDir()
	address := freeAddress(t)
	rules, err := filepath.Abs("alerts.yaml")
	must(t, err)
	config := filepath.Join(dir, "prometheus.yml")
	must(t, os.WriteFile(config, fmt.Appendf(nil, `global: {scrape_interval: 2s, evaluation_interval: 2s}
rule_files: [%q]
scrape_configs: [{job_name: forebay, static_configs: [{targets: ["%s"]}]}]
`, rules, strings.Join(targets, `", "`)), 0o600))
	start(t, filepath.Join(tools, "prometheus"), "--config.file", config, "--storage.tsdb.path", dir,
		"--web.listen-address", address)
	return prometheus(address)
}

// sample is one element of a query's result.
type sample struct {
	Metric map[string]string
	Value  [2]any // the time, and the value as a string
}

func (p prometheus) query(t *testing.T, q string) ([]sample, error) {
	body, err := get(t.Context(), "http://"+string(p)+"/api/v1/query?query="+url.QueryEscape(q))
	if err != nil {
		return nil, err
	}
	var response struct{ Data struct{ Result []sample } }
	err = json.Unmarshal(body, &response)
	return response.Data.Result, err
}

// returnsData returns an error unless the result of q has a finite value.
func (p prometheus) returnsData(t *testing.T, q string) error {
	samples, err := p.query(t, q)
	for _, s := range samples {
		if v, err := strconv.ParseFloat(fmt.Sprint(s.Value[1]), 64); err == nil && !math.IsNaN(v) && !math.IsInf(v, 0) {
			return nil
		}
	}
	return errors.Join(fmt.Errorf("no data for %s", q), err)
}

// alerts returns the sorted names of the alerts whose state matches the given expression.
func (p prometheus) alerts(t *testing.T, state string) (names []string) {
	samples, err := p.query(t, fmt.Sprintf("count by (alertname) (ALERTS{alertstate=~%q})", state))
	must(t, err)
	for _, s := range samples {
		names = append(names, s.Metric["alertname"])
	}
	slices.Sort(names)
	return names
}
