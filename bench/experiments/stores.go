package experiments

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/ufs/ufstest/storeserver"
	"github.com/forebay/forebay/workloads/content"
)

type storesScenario struct {
	Files   int           `yaml:"files"` // of 100 KiB
	Threads int           `yaml:"threads"`
	Latency time.Duration `yaml:"latency"` // of each reply
	Runs    int           `yaml:"runs"`
}

// storeFileBytes is the size of the files of the stores experiment.
const storeFileBytes = 100 << 10

func stores() Experiment {
	return define(Experiment{Name: "stores", Suite: SuiteLong, Question: "How fast is each under-store driver?"},
		storesScenario{80, 8, 30 * time.Millisecond, 3}, storesScenario{16, 8, time.Millisecond, 1},
		func(ctx context.Context, e *env, s storesScenario) (err error) {
			r := &storesRun{env: e, storesScenario: s}
			r.dir, err = e.bed.TempDir("stores")
			if err != nil {
				return err
			}

			r.rclone, err = e.bed.Find("rclone")
			if err != nil {
				e.result.Missing("rclone", err)
			} else {
				e.result.RecordVersion(ctx, "rclone", r.rclone, "version")
			}

			err = r.eachFile("source", func(path string, data []byte) error {
				return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, data, 0o644))
			})
			for _, scheme := range storeserver.Schemes {
				if err == nil {
					err = r.measureStore(ctx, scheme)
				}
			}
			return err
		}, func(r *harness.Result) []plot.Figure {
			var reads, writes []plot.Panel
			for _, store := range r.Cases() {
				if name, isRead := strings.CutSuffix(store, ", read"); isRead {
					reads = append(reads, r.Panel(name, store, 0, "files_per_s"))
					writes = append(writes, r.Panel(name, name+", write", 0, "files_per_s"))
				}
			}
			return withData(bars("reads", "Files of 100 KiB read per second", reads...),
				bars("writes", "Files of 100 KiB written per second", writes...))
		})
}

// storesRun is the state of the stores experiment.
type storesRun struct {
	*env
	storesScenario
	dir, rclone string
	server      *storeserver.Server
	cluster     *testcluster.Cluster
}

// eachFile calls do with the path and the content of each file of the dataset, in the directory
// name.
func (r *storesRun) eachFile(name string, do func(path string, data []byte) error) error {
	for i := range r.Files {
		file := fmt.Sprintf("%06d", i)
		data := make([]byte, storeFileBytes)
		if _, err := io.ReadFull(io.NewSectionReader(content.Of(file, 0), 0, storeFileBytes), data); err != nil {
			return err
		} else if err := do(filepath.Join(r.dir, name, file), data); err != nil {
			return err
		}
	}
	return nil
}

// measureStore starts a server and a cluster, and runs the trials on them.
func (r *storesRun) measureStore(ctx context.Context, scheme string) error {
	dir, err := r.bed.TempDir(scheme)
	if err != nil {
		return err
	}

	r.server, err = storeserver.Start(ctx, storeserver.Config{
		Scheme: scheme, Dir: dir, Settings: map[string]string{"dfs.ls.limit": "1000"},
	})
	if errors.Is(err, storeserver.ErrMissing) {
		r.result.Missing(scheme, err)
		return nil
	} else if err != nil {
		return err
	}
	defer r.server.Close()

	r.server.Proxy.SetLatency(r.Latency)
	r.cluster, err = testcluster.Start(testcluster.Config{
		Binary: r.Binary, Dir: dir + "/cluster", Masters: 1, Workers: 1, Capacity: "1GiB",
	})
	if err != nil {
		return err
	}
	defer r.cluster.Close()

	if err := r.cluster.Ready(ctx); err != nil {
		return err
	}

	trials := []func(int) error{func(run int) error { return r.forebayTrial(ctx, run) }}
	if r.rclone != "" {
		trials = append(trials, func(run int) error { return r.rcloneTrial(ctx, scheme, run) })
	}
	return harness.Repeat(ctx, r.Runs, false, trials...)
}

// measure times a command that copies the dataset. After a read, it verifies and removes the copy.
func (r *storesRun) measure(phase, system string, run int, cmd *exec.Cmd) error {
	m, err := harness.Time("files", harness.ProcessesOf(r.cluster),
		func() (int64, error) { return int64(r.Files), runCommand(cmd) })
	if err == nil && phase == "read" {
		err = r.eachFile("copy", func(path string, want []byte) error {
			if got, err := os.ReadFile(path); err != nil || string(got) != string(want) {
				return errors.Join(err, fmt.Errorf("%s has read wrong data into %s", system, path))
			}
			return nil
		})
	}

	if err == nil {
		r.result.Add(harness.Point{Case: r.server.Name + ", " + phase, System: system}, run, m)
	}
	return errors.Join(err, os.RemoveAll(r.dir+"/copy"))
}

func runCommand(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, out)
	}
	return nil
}

// forebayTrial writes the dataset, mounts the store again, and reads the dataset twice.
func (r *storesRun) forebayTrial(ctx context.Context, run int) error {
	fs := func(args ...string) *exec.Cmd {
		return exec.CommandContext(ctx, r.Binary,
			append([]string{"--master", strings.Join(r.cluster.Masters(), ","), "fs"}, args...)...)
	}
	mount := []string{"mount", "/store", r.server.Root}
	for name, value := range r.server.Options {
		mount = append(mount, "-O", name+"="+value)
	}

	path, threads := fmt.Sprint("/store/forebay-", run), fmt.Sprint("--jobs=", r.Threads)
	for _, step := range []struct {
		phase, system string // empty if the step is not measured
		cmd           *exec.Cmd
	}{
		{cmd: fs(mount...)},
		{"write", "Forebay", fs("put", "-r", threads, r.dir+"/source", path)},
		{cmd: fs("unmount", "/store")},
		{cmd: fs(mount...)},
		{"read", "Forebay, cold", fs("get", "-r", threads, path, r.dir+"/copy")},
		{"read", "Forebay, warm", fs("get", "-r", threads, path, r.dir+"/copy")},
		{cmd: fs("unmount", "/store")},
	} {
		var err error
		if step.phase == "" {
			err = runCommand(step.cmd)
		} else {
			err = r.measure(step.phase, step.system, run, step.cmd)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// rcloneTrial writes the dataset and reads it.
func (r *storesRun) rcloneTrial(ctx context.Context, scheme string, run int) error {
	o, bucket := r.server.Options, "/"+storeserver.Bucket
	// The second NameNode is the active one. The other settings avoid requests that Forebay does
	// not send.
	remote := map[string]string{
		"hdfs":  fmt.Sprintf("hdfs,namenode=%q,username=forebay:", r.server.NameNodes()[1]),
		"swift": fmt.Sprintf("swift,auth=%q,user=%q,key=%q:", o["auth_url"], o["user"], o["password"]) + bucket,
		"s3": fmt.Sprintf("s3,provider=Minio,endpoint=%q,access_key_id=%q,secret_access_key=%q,", o["endpoint"],
			o["access_key"], o["secret_key"]) + "no_check_bucket,no_head,no_head_object:" + bucket,
		"az": fmt.Sprintf("azureblob,endpoint=%q,account=%q,key=%q,no_check_container:", o["endpoint"],
			o["account"], o["account_key"]) + bucket,
		"gs": fmt.Sprintf("gcs,endpoint=%q,anonymous,no_check_bucket:", o["endpoint"]+"/storage/v1/") + bucket,
	}[scheme]

	path := fmt.Sprintf(":%s/rclone-%d", remote, run)
	copyTree := func(from, to string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, r.rclone, "copy", from, to, fmt.Sprint("--transfers=", r.Threads), "--config",
			os.DevNull, "--use-server-modtime", "--ignore-checksum", "--no-check-dest")
		cmd.Env = append(os.Environ(), "AWS_CA_BUNDLE=")
		return cmd
	}

	if err := r.measure("write", "rclone", run, copyTree(r.dir+"/source", path)); err != nil {
		return err
	}
	return r.measure("read", "rclone", run, copyTree(path, r.dir+"/copy"))
}
