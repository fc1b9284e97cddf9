package remote

import (
	"context"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/nodetest"
)

// serving is the environment variable that makes TestServe act as the baseline server.
const serving = "FOREBAY_TEST_SERVE"

// TestServe checks that Serve stops with its context. In a subprocess of TestRun it acts as the
// baseline server.
func TestServe(t *testing.T) {
	if os.Getenv(serving) != "" {
		_ = Serve(context.Background(), os.Stdout)
		return
	}
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(50*time.Millisecond, cancel)
	var out strings.Builder
	if err := Serve(ctx, &out); err != nil || !strings.HasPrefix(out.String(), "127.0.0.1:") {
		t.Errorf("%q, %v", out.String(), err)
	}
}

// TestRun checks on real processes that every measurement reads the whole file, and is compared
// with the baseline below the table.
func TestRun(t *testing.T) {
	t.Setenv(serving, "1")
	rec := record.New("remote", io.Discard)
	err := Run(t.Context(),
		Config{
			Binary: nodetest.Binary(t), Bare: []string{os.Args[0], "-test.run=^TestServe$"},
			Bytes: 8 * dfs.PageSizeBytes, Runs: 2, Rec: rec,
		})
	if err != nil {
		t.Fatal(err)
	}
	Note(rec)
	for _, name := range []string{bareStream, checksummedStream, workerStream, wholeFile, localFile, localTogether} {
		runs := rec.Runs(name)
		if len(runs) != 2 || runs[0].Bytes != 8*dfs.PageSizeBytes || runs[0].ServerCPU <= 0 {
			t.Errorf("%s: %+v", name, runs)
		}
		if !strings.Contains(rec.Table(), name+": ") {
			t.Errorf("no note of %s:\n%s", name, rec.Table())
		}
	}
	if !strings.Contains(rec.Table(), bareStream+": 1.00 of") {
		t.Errorf("the bare stream's ratio is not 1:\n%s", rec.Table())
	}
}

// TestErrors checks that an invalid configuration and a baseline server that fails to start are
// errors.
func TestErrors(t *testing.T) {
	for _, cfg := range []Config{{Runs: 0, Bytes: dfs.PageSizeBytes}, {Runs: 1}, {Runs: 1, Bytes: 1000}} {
		if err := Run(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "want at least 1") {
			t.Errorf("%+v: %v", cfg, err)
		}
	}
	if _, err := startBare([]string{"true"}); err == nil || !strings.Contains(err.Error(), "printed no address") {
		t.Error(err)
	}
	if _, err := startBare([]string{"/does/not/exist"}); err == nil {
		t.Error("a server that does not exist was started")
	}
}

// TestMedian checks that median returns the upper middle value and does not modify its input.
func TestMedian(t *testing.T) {
	values := []float64{3, 1, 2, 10}
	if got := median(values); got != 3 || values[0] != 3 || values[3] != 10 {
		t.Errorf("%v of %v", got, values)
	}
}
