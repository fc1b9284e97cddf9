package training

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/node/nodetest"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

// python returns the path of a shell script that stands in for the Python interpreter. Run as
// data.py, the script creates a data set of one file. Run as a training script, it appends a line
// to its checkpoint, runs the shell code in change, and prints a report. The report's digest is the
// checksum of the data file, and its loss is the checksum of the checkpoint.
func python(t *testing.T, change string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "python")
	script := `#!/bin/sh
script=$(basename "$1"); shift
if [ "$script" = data.py ]; then mkdir -p "$1" && exec echo picture >"$1/a"; fi
if [ "$1" = --records ]; then script=records; shift; fi
case $1 in http://*/data) digest=$(echo picture | cksum) ;; *) digest=$(cksum <"$1/a") ;; esac
echo "epoch $4" >>"$2/$script"
loss=$(cksum <"$2/$script")
` + change + `
echo '{"samples": 1, "seconds": 2, "cpu": 0.5, "busy": 1.5, "digest": "'$digest'", "loss": "'$loss'"}'
`
	if err := os.WriteFile(path, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestRun checks that every training script runs on every storage setup with separate checkpoints,
// and that nothing stays mounted.
func TestRun(t *testing.T) {
	if f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0); err != nil {
		t.Skipf("cannot mount FUSE file systems: %v", err)
	} else {
		_ = f.Close()
	}
	gateway := s3server.Find()
	if gateway == "" {
		t.Skip("versitygw was not found: 'make versitygw' installs it in .bin")
	}
	rec := record.New("training", io.Discard)
	with := python(t, "")
	if err := Run(t.Context(),
		Config{
			Binary: nodetest.Binary(t), S3Server: gateway, Torch: with, TensorFlow: with, Samples: 1,
			Epochs: 2, Rec: rec,
		}); err != nil {
		t.Fatal(err)
	}
	for _, l := range loops {
		for _, target := range []string{"local disk", "S3", "general", "dataset"} {
			for _, name := range []string{l.name + ", " + target, l.name + ", " + target + ", first epoch"} {
				row, ok := rec.Median(name)
				if !ok || row.Ops != 1 || row.Wall != seconds(2) || row.ClientCPU != seconds(0.5) {
					t.Errorf("%s: %+v", name, row)
				}
			}
		}
	}
	if mounts, err := os.ReadFile("/proc/self/mounts"); err != nil ||
		bytes.Contains(mounts, []byte("forebay-training-")) {
		t.Errorf("a FUSE mount was left behind: %v", err)
	}
}

// TestDifferences checks that an epoch fails if two storage setups yield different data or a
// different loss, if the training script fails, or if it prints no report.
func TestDifferences(t *testing.T) {
	for change, want := range map[string]string{
		"":                                  "",
		`case $2 in */b) loss=0.7 ;; esac`:  "b gave 1 samples",
		`case $2 in */b) digest=0 ;; esac`:  "b gave 1 samples 0",
		`echo "no such tensor" >&2; exit 1`: "a: clicks_torch.py: exit status 1: no such tensor",
		`echo "nothing to learn"; exit`:     `a: the loop printed "nothing to learn\n", want a report`,
		`echo '{"samples": 0}'; exit`:       "want a report",
	} {
		dir := t.TempDir()
		r := &run{
			cfg: Config{Torch: python(t, change), Rec: record.New("training", io.Discard)}, c: &testcluster.Cluster{},
			busy: map[string][]float64{},
		}
		for _, name := range []string{"a", "b"} {
			checkpoints := filepath.Join(dir, name)
			if err := os.Mkdir(checkpoints, 0o755); err != nil {
				t.Fatal(err)
			}
			r.targets = append(r.targets, target{name, filepath.Join(dir, "data"), checkpoints})
		}
		_, err := r.script(t.Context(), r.cfg.Torch, "data.py", filepath.Join(dir, "data"))
		if err == nil {
			err = r.epoch(t.Context(), loops[len(loops)-1], 0)
		}
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", change, err, want)
		}
	}
}
