package testbed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/bench/floor"
	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/target"
)

// rcloneCommand returns an rclone command for which the remote "store:" is the embedded store. It
// ignores the user's configuration file.
func (b *Testbed) rcloneCommand(ctx context.Context, args ...string) (*exec.Cmd, error) {
	program, err := b.Find("rclone")
	if err != nil {
		return nil, err
	}

	b.result.RecordVersion(ctx, "rclone", program, "version")
	cmd := exec.CommandContext(ctx, program, append(args, "--config", os.DevNull, "--s3-no-check-bucket")...)
	cmd.Env = append(os.Environ(), "RCLONE_CONFIG_STORE_TYPE=s3", "RCLONE_CONFIG_STORE_PROVIDER=Other",
		"RCLONE_CONFIG_STORE_ENDPOINT="+b.endpoint, "RCLONE_CONFIG_STORE_REGION="+remotestore.Region,
		"RCLONE_CONFIG_STORE_ACCESS_KEY_ID="+remotestore.AccessKey,
		"RCLONE_CONFIG_STORE_SECRET_ACCESS_KEY="+remotestore.SecretKey, "AWS_CA_BUNDLE=")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM, Setpgid: true}
	return cmd, nil
}

// rcloneMount returns the command that mounts the bucket with rclone.
//
// With its disk cache, rclone uploads a file only after close has returned. The other systems have
// stored a file by then, so rclone runs without that cache for a workload that writes. A workload
// that appends cannot run without the cache, and keeps it.
func (b *Testbed) rcloneMount(ctx context.Context, s System, w *workloads.Workload, point, cache string) (
	*exec.Cmd, error,
) {
	mode := "full"
	if w != nil && w.Appends() {
		b.result.Note("%s: rclone acknowledges writes before they reach the store, unlike the other systems", w.Name)
	} else if w != nil {
		if _, _, written := w.Size(); written > 0 {
			mode = "off"
			b.result.Note("%s: rclone runs without its disk cache, so that close waits for the upload; its "+
				"reads are then not cached either", w.Name)
		}
	}

	return b.rcloneCommand(ctx, append([]string{
		"mount", "store:" + Bucket, point, "--cache-dir", cache, "--vfs-cache-mode", mode, "--vfs-write-back", "0",
		"--vfs-cache-max-size", fmt.Sprintf("%dB", s.cacheBytes(w)), "--vfs-fast-fingerprint",
		"--use-server-modtime", // Without it, rclone sends a HEAD request for each file.
	}, s.RcloneFlags...)...)
}

// s3fsMount returns the command that mounts the bucket with s3fs, which uploads a file in close and
// in fsync.
func (b *Testbed) s3fsMount(ctx context.Context, s System, point, cache string) (*exec.Cmd, error) {
	if s.CacheBytes > 0 {
		b.result.Note("s3fs has no limit on the size of its cache")
	}
	return b.s3fsCommand(ctx, point, "-o", "use_cache="+cache)
}

// s3fsCommand returns an s3fs command with only the options that it needs to use the bucket.
func (b *Testbed) s3fsCommand(ctx context.Context, point string, flags ...string) (*exec.Cmd, error) {
	program, err := b.Find("s3fs")
	if err != nil {
		return nil, err
	}

	b.result.RecordVersion(ctx, "s3fs", program, "--version")
	options := fmt.Sprintf("url=%s,use_path_request_style,uid=%d,gid=%d,umask=022",
		b.endpoint, os.Getuid(), os.Getgid())
	cmd := exec.CommandContext(ctx, program, append([]string{Bucket, point, "-f", "-o", options}, flags...)...)
	cmd.Env = append(os.Environ(), "AWSACCESSKEYID="+remotestore.AccessKey, "AWSSECRETACCESSKEY="+remotestore.SecretKey,
		"AWS_ACCESS_KEY_ID="+remotestore.AccessKey, "AWS_SECRET_ACCESS_KEY="+remotestore.SecretKey)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM, Setpgid: true}
	return cmd, nil
}

// startPeer mounts the bucket in dir with rclone or s3fs, and waits until the FUSE mount serves.
func (b *Testbed) startPeer(ctx context.Context, in *Instance, s System, w *workloads.Workload, dir string) error {
	point, cache := filepath.Join(dir, "mnt"), filepath.Join(dir, "cache")
	for _, d := range []string{point, cache} {
		if err := os.Mkdir(d, 0o755); err != nil {
			return err
		}
	}

	var cmd *exec.Cmd
	var err error
	if s.Kind == Rclone { // The daemon must outlive ctx, until it has been unmounted.
		cmd, err = b.rcloneMount(context.WithoutCancel(ctx), s, w, point, cache)
	} else {
		cmd, err = b.s3fsMount(context.WithoutCancel(ctx), s, point, cache)
	}

	if err != nil {
		return err
	}
	return in.startDaemon(ctx, cmd, string(s.Kind), point)
}

// StartFloor mounts the files with the given paths with package floor. The caller must close the
// instance.
func (b *Testbed) StartFloor(ctx context.Context, paths []string, content func(path string) []byte) (
	*Instance, error,
) {
	dir, err := b.TempDir("floor")
	if err != nil {
		return nil, err
	}

	in := &Instance{Processes: harness.Processes{}}
	in.stops = append(in.stops, func() error { return errors.Join(os.RemoveAll(dir), syncDisk(b.dir)) })
	point := filepath.Join(dir, "mnt")
	cmd, err := floor.Command(dir, point)
	if err = errors.Join(err, os.Mkdir(point, 0o755), floor.Pack(dir, paths, content)); err == nil {
		err = in.startDaemon(ctx, cmd, "the floor", point)
	}

	if err != nil {
		return nil, errors.Join(err, in.Close())
	}
	return in, nil
}

// startDaemon starts a FUSE daemon, and waits until it serves at point. Its log is beside that.
func (in *Instance) startDaemon(ctx context.Context, cmd *exec.Cmd, name, point string) error {
	log, err := os.Create(filepath.Join(filepath.Dir(point), "log"))
	if err != nil {
		return err
	}
	defer log.Close()

	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", name, err)
	}

	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	exited := make(chan struct{})
	go func() { _ = cmd.Wait(); cancel(); close(exited) }()

	in.stops = append(in.stops, func() error {
		if unix.Unmount(point, unix.MNT_DETACH) == unix.EPERM {
			_ = exec.Command("fusermount3", "-uz", point).Run()
		}
		_ = cmd.Process.Kill()
		<-exited
		return nil
	})

	for st := (unix.Statfs_t{}); unix.Statfs(point, &st) != nil || st.Type != unix.FUSE_SUPER_MAGIC; {
		if host.NewReal().Sleep(ctx, 10*time.Millisecond) != nil {
			text, _ := os.ReadFile(log.Name())
			return fmt.Errorf("%s did not mount; its output: %s", name, bytes.TrimSpace(text))
		}
	}

	in.Target = target.Dir{Path: point}
	in.Path = point
	in.Processes["mount"] = []int{cmd.Process.Pid}
	return nil
}
