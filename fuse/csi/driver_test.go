//go:build integration && linux

package csi

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/moby/sys/mountinfo"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/fuse/csi/mounter"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
)

// driver is a cluster with TLS and the three processes of the CSI driver. The test plays the
// kubelet. As in a container, the mounter has its own mount namespace, and shares only the mounts
// below the kubelet's directory.
type driver struct {
	binary, dir, kubelet string
	cluster              *testcluster.Cluster
	client               *client.Client
	processes            map[string]*exec.Cmd // by subcommand
	spec.ControllerClient
	spec.NodeClient
}

func wantCode(t *testing.T, what string, err error, want codes.Code) {
	t.Helper()
	if status.Code(err) != want {
		t.Errorf("%s: got %v, want %v", what, err, want)
	}
}

func random(n int) []byte {
	data := make([]byte, n)
	rand.Read(data)
	return data
}

func startDriver(t *testing.T) *driver {
	if os.Getenv("FOREBAY_CSI_SANITY") == "" {
		testenv.Missing(t, "needs root and csi-sanity: run make test-csi")
	}

	d := &driver{binary: testenv.Forebay(t), dir: t.TempDir(), processes: map[string]*exec.Cmd{}}
	must(t, os.Chmod(filepath.Dir(d.dir), 0o755))
	d.kubelet = d.path("kubelet")
	must(t, errors.Join(os.Mkdir(d.kubelet, 0o755), os.Mkdir(d.path("under"), 0o755)))
	must(t, syscall.Mount(d.kubelet, d.kubelet, "", syscall.MS_BIND, ""))
	t.Cleanup(func() { syscall.Unmount(d.kubelet, syscall.MNT_DETACH) })

	must(t, syscall.Mount("", d.kubelet, "", syscall.MS_SHARED, ""))
	var err error
	d.cluster, err = testcluster.Start(testcluster.Config{
		Binary: d.binary, Dir: d.dir, Masters: 1, Workers: 1, Capacity: "1GiB", RootURI: d.path("under"), TLS: true,
	})
	must(t, err)
	t.Cleanup(func() { d.cluster.Close() })

	must(t, d.cluster.Ready(t.Context()))
	d.client, err = d.cluster.Client(nil)
	must(t, err)
	t.Cleanup(func() {
		d.client.Close()
		for name := range d.processes {
			d.kill(name)
			if t.Failed() {
				log, _ := os.ReadFile(d.path(name + ".log"))
				t.Logf("the end of the %s's log:\n%s", name, log[max(0, len(log)-4000):])
			}
		}
	})

	dial := func(name string) *grpc.ClientConn {
		d.start(t, name)
		conn, err := grpc.NewClient("unix://"+d.path(name+".sock"),
			grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
		must(t, err)
		t.Cleanup(func() { conn.Close() })
		return conn
	}

	d.start(t, "mounter")
	d.ControllerClient, d.NodeClient = spec.NewControllerClient(dial("controller")), spec.NewNodeClient(dial("node"))
	return d
}

func (d *driver) path(name string) string { return filepath.Join(d.dir, name) }

// start starts 'forebay csi NAME' in a new session, and waits until it serves.
func (d *driver) start(t *testing.T, name string) {
	t.Helper()
	certs, err := d.cluster.Certs("gateway/csi")
	must(t, err)

	cluster := []string{"--master", d.cluster.Masters()[0], "--certs", certs}
	cmd := exec.Command(d.binary, append([]string{"csi", name}, map[string][]string{
		"controller": append(cluster, "--endpoint", d.path("controller.sock")),
		"node":       {"--endpoint", "unix://" + d.path("node.sock"), "--socket", d.path("mounter.sock")},
		"mounter": append(cluster,
			"--socket", d.path("mounter.sock"), "--state-dir", d.path("state"), "--kubelet-dir", d.kubelet),
	}[name]...)...)

	log, err := os.OpenFile(d.path(name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(t, err)
	defer log.Close()

	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if name == "mounter" {
		cmd.SysProcAttr.Cloneflags = syscall.CLONE_NEWNS
	}

	starts := d.count(name, " is up")
	must(t, cmd.Start())
	d.processes[name] = cmd
	d.waitForLog(t, name, " is up", starts)
}

func (d *driver) count(name, text string) int {
	log, _ := os.ReadFile(d.path(name + ".log"))
	return strings.Count(string(log), text)
}

// waitForLog waits until the log of a process contains text more than n times.
func (d *driver) waitForLog(t *testing.T, name, text string, n int) {
	t.Helper()
	testenv.EventuallyWithin(t, time.Minute, "the "+name, func() error {
		if d.count(name, text) <= n {
			return fmt.Errorf("its log lacks %q", text)
		}
		return nil
	})
}

// descendants returns pid and its descendants, with each parent before its children.
func descendants(pid int) []int {
	all := []int{pid}
	files, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, file := range files {
		if text, _ := os.ReadFile(file); bytes.Contains(text, fmt.Appendf(nil, "\nPPid:\t%d\n", pid)) {
			child, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			all = append(all, descendants(child)...)
		}
	}
	return all
}

// kill does what happens to a container: it kills the process group and every descendant at once.
func (d *driver) kill(name string) {
	cmd := d.processes[name]
	all := descendants(cmd.Process.Pid)
	for _, signal := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL} {
		for _, pid := range append(all, -cmd.Process.Pid) {
			syscall.Kill(pid, signal)
		}
	}
	cmd.Wait()
	delete(d.processes, name)
}

// volume is a volume on the test's node.
type volume struct {
	*driver
	t       *testing.T
	request *spec.NodeStageVolumeRequest
}

// static returns a volume that is not staged yet. An empty path leaves out the attribute.
func (d *driver) static(t *testing.T, id, path string, options ...string) volume {
	staging, err := os.MkdirTemp(d.kubelet, "staging")
	must(t, err)
	r := &spec.NodeStageVolumeRequest{
		VolumeId: id, StagingTargetPath: staging, VolumeCapability: capability(options...),
	}
	if path != "" {
		r.VolumeContext = map[string]string{"path": path}
	}
	return volume{d, t, r}
}

// dynamic creates and stages a volume.
func (d *driver) dynamic(t *testing.T, bytes int64, parameters map[string]string, options ...string) volume {
	t.Helper()
	r, err := d.CreateVolume(t.Context(), createRequest("pvc-"+rand.Text(), bytes, parameters))
	must(t, err)
	v := d.static(t, r.Volume.VolumeId, "", options...)
	must(t, v.stage())
	return v
}

func (v volume) stage() error {
	_, err := v.NodeStageVolume(v.t.Context(), v.request)
	return err
}

func (v volume) publishAt(target string, readOnly bool) error {
	r := v.request
	_, err := v.NodePublishVolume(v.t.Context(), &spec.NodePublishVolumeRequest{
		VolumeId: r.VolumeId, StagingTargetPath: r.StagingTargetPath, VolumeCapability: r.VolumeCapability,
		VolumeContext: r.VolumeContext, TargetPath: target, Readonly: readOnly,
	})
	return err
}

func (v volume) publish(readOnly bool) (target string) {
	v.t.Helper()
	target = filepath.Join(v.kubelet, "pod "+rand.Text())
	must(v.t, v.publishAt(target, readOnly))
	return target
}

func (v volume) unpublish(target string) error {
	_, err := v.NodeUnpublishVolume(v.t.Context(),
		&spec.NodeUnpublishVolumeRequest{VolumeId: v.request.VolumeId, TargetPath: target})
	return err
}

func (v volume) unstage() error {
	_, err := v.NodeUnstageVolume(v.t.Context(),
		&spec.NodeUnstageVolumeRequest{VolumeId: v.request.VolumeId, StagingTargetPath: v.request.StagingTargetPath})
	return err
}

// remove unpublishes and unstages the volume, and checks that no mount or process is left.
func (v volume) remove(targets ...string) {
	v.t.Helper()
	for _, target := range targets {
		must(v.t, v.unpublish(target))
	}
	must(v.t, v.unstage())
	v.checkIdle(v.t)
}

func (d *driver) checkIdle(t *testing.T) {
	t.Helper()
	mounts, err := mountinfo.GetMounts(mountinfo.FSTypeFilter("fuse.forebay"))
	must(t, err)
	records, _ := filepath.Glob(d.path("state/[bv]*/*"))
	if children := descendants(d.processes["mounter"].Process.Pid)[1:]; len(mounts)+len(records)+len(children) > 0 {
		t.Errorf("%d mounts, the files %q and the processes %v are left", len(mounts), records, children)
	}
}

// stored checks the content of a volume's file in the under store.
func (v volume) stored(name string, want []byte) {
	v.t.Helper()
	got, err := os.ReadFile(filepath.Join(v.path("under"), v.request.VolumeId, name))
	if err != nil || !bytes.Equal(got, want) {
		v.t.Errorf("the under store has %d bytes of %s (%v), want the %d that were written",
			len(got), name, err, len(want))
	}
}

// TestDriver runs the driver's real processes, with real FUSE mounts.
func TestDriver(t *testing.T) {
	d := startDriver(t)
	for _, c := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"sanity", d.testSanity}, {"quota", d.testQuota}, {"static", d.testStatic}, {"identity", d.testIdentity},
		{"fsGroup", d.testFSGroup},
		{"mount points", d.testMountPoints}, {"plugin killed", d.testPluginKilled}, {"pod killed", d.testPodKilled},
		{"unsent files", d.testUnsent}, {"small disk", d.testSmallDisk}, {"daemon hangs", d.testDaemonHangs},
		{"mounter killed", d.testMounterKilled}, {"mounter stopped", d.testMounterStopped},
	} {
		if !t.Run(c.name, c.run) {
			return // The next case would find this one's mounts.
		}
	}
}

func (d *driver) testSanity(t *testing.T) {
	out, err := exec.Command(os.Getenv("FOREBAY_CSI_SANITY"), "--ginkgo.no-color",
		"--csi.endpoint", d.path("node.sock"), "--csi.controllerendpoint", d.path("controller.sock"),
		"--csi.mountdir", d.kubelet+"/sanity", "--csi.stagingdir", d.kubelet+"/sanity-staging").CombinedOutput()
	summary := regexp.MustCompile(`SUCCESS! -- [1-9]\d+ Passed.*`).Find(out)
	if err != nil || summary == nil {
		t.Fatalf("csi-sanity: %v\n%s", err, out)
	}
	t.Logf("csi-sanity: %s", summary)
	d.checkIdle(t)
}

// testQuota checks that a volume's capacity is enforced, reported and expanded.
func (d *driver) testQuota(t *testing.T) {
	v := d.dynamic(t, 1<<20, nil)
	target := v.publish(false)
	data := random(768 << 10)
	must(t, os.WriteFile(target+"/first", data, 0o644))
	if err := os.WriteFile(target+"/second", data, 0o644); !errors.Is(err, syscall.EDQUOT) {
		t.Fatalf("exceeding the quota gave %v", err)
	}

	stats, err := d.NodeGetVolumeStats(t.Context(),
		&spec.NodeGetVolumeStatsRequest{VolumeId: v.request.VolumeId, VolumePath: target})
	must(t, err)
	if u := stats.Usage[0]; u.Total != 1<<20 || u.Used != 768<<10 || u.Available != 256<<10 {
		t.Errorf("the usage is %v", u)
	}

	_, err = d.ControllerExpandVolume(t.Context(), &spec.ControllerExpandVolumeRequest{
		VolumeId: v.request.VolumeId, CapacityRange: &spec.CapacityRange{RequiredBytes: 4 << 20},
	})
	must(t, err)
	must(t, os.WriteFile(target+"/second", data, 0o644))
	v.remove(target)
	v.stored("second", data)
	_, err = d.DeleteVolume(t.Context(), &spec.DeleteVolumeRequest{VolumeId: v.request.VolumeId})
	must(t, err)
	if _, err := os.Stat(d.path("under") + v.request.VolumeId); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("after the deletion, the under store gives %v", err)
	}
}

// exceedQuota writes files of 1 MiB that exceed the volume's quota, until one fails with ENOSPC. It
// returns the number of files before that one.
func (v volume) exceedQuota(target string) int {
	v.t.Helper()
	for n := range 20 {
		err := os.WriteFile(target+"/"+rand.Text(), random(1<<20), 0o644)
		if errors.Is(err, syscall.ENOSPC) {
			return n
		} else if !errors.Is(err, syscall.EDQUOT) {
			v.t.Fatalf("exceeding the quota gave %v", err)
		}
	}

	v.t.Fatal("the volume still accepts writes that it cannot upload")
	return 0
}

// removeUnsent removes the unsent files of all volumes, and returns their total length.
func (d *driver) removeUnsent(t *testing.T) (total int64) {
	t.Helper()
	files, _ := filepath.Glob(d.path("state/staging/*/unsent-*"))
	for _, file := range files {
		s, err := os.Stat(file)
		must(t, errors.Join(err, os.Remove(file)))
		total += s.Size()
	}
	return total
}

// testUnsent checks that failed uploads count against a volume's staging space, also after the
// volume has been mounted again, until they are removed.
func (d *driver) testUnsent(t *testing.T) {
	d.removeUnsent(t)
	v := d.dynamic(t, 10, nil, "staging-size=3MiB")
	target := v.publish(false)
	v.exceedQuota(target)
	v.remove(target)
	target = v.publish(false)
	v.exceedQuota(target)
	if total := d.removeUnsent(t); total != 3<<20 {
		t.Errorf("the unsent files have %d bytes, want 3 MiB", total)
	}

	must(t, os.WriteFile(target+"/file", []byte("fits"), 0o644))
	v.remove(target)
}

// testSmallDisk checks that failed uploads cannot fill a disk that is smaller than the staging
// space, either through one volume or through a series of them.
func (d *driver) testSmallDisk(t *testing.T) {
	inMounter := func(args ...string) {
		pid := strconv.Itoa(d.processes["mounter"].Process.Pid)
		must(t, exec.Command("nsenter", append([]string{"--mount", "--target", pid}, args...)...).Run())
	}
	inMounter("mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", d.path("state/staging"))
	defer inMounter("umount", "-l", d.path("state/staging"))

	v := d.dynamic(t, 10, nil)
	target := v.publish(false)

	// The kernel sends RELEASE asynchronously, so the last files may be counted late.
	if n := v.exceedQuota(target); n < 8 || n > 13 {
		t.Errorf("%d MiB were accepted, want about half of the disk", n)
	}

	v.remove(target)
	wantCode(t, "staging a writable volume", d.static(t, "/volumes", "").stage(), codes.ResourceExhausted)
	v = d.static(t, "/volumes", "", "ro")
	must(t, v.stage())
	v.remove()
}

// testStatic checks a volume for an existing directory, with a read-only and a writable target.
func (d *driver) testStatic(t *testing.T) {
	must(t, d.client.WriteFile(t.Context(), "/data/set/run", []byte("#!/bin/sh\n"), client.WithParents(),
		client.WithMode(0o755)))
	v := d.static(t, "any handle", "/data/set", "noexec", "write-type=THROUGH")
	must(t, v.stage())
	reader, writer := v.publish(true), v.publish(false)
	if err := os.WriteFile(reader+"/new", nil, 0o644); !errors.Is(err, syscall.EROFS) {
		t.Errorf("writing to the read-only target gave %v", err)
	}

	must(t, os.WriteFile(writer+"/new", []byte("new"), 0o644))
	if s, err := d.client.Stat(t.Context(), "/data/set/new", client.WithLocations()); err != nil || s.CachedBytes != 0 {
		t.Errorf("a file written with THROUGH has the status %+v, %v", s, err)
	}
	if got, err := os.ReadFile(reader + "/new"); string(got) != "new" {
		t.Errorf("the read-only target has %q, %v", got, err)
	}

	for _, target := range []string{reader, writer} {
		if err := exec.Command(target + "/run").Run(); !errors.Is(err, syscall.EACCES) {
			t.Errorf("executing a file despite noexec gave %v", err)
		}
	}

	wantCode(t, "publishing a read-only target as writable", v.publishAt(reader, false), codes.AlreadyExists)
	wantCode(t, "the same handle for another path", d.static(t, "any handle", "/data").stage(), codes.AlreadyExists)
	wantCode(t, "unstaging a published volume", v.unstage(), codes.FailedPrecondition)
	v.remove(reader, writer)

	v = d.static(t, "/data/set", "", "profile=dataset", "metadata-size=64MiB")
	reader = v.publish(false)
	if err := os.Remove(reader + "/new"); !errors.Is(err, syscall.EROFS) {
		t.Errorf("removing a file with the dataset profile gave %v", err)
	}
	v.remove(reader)

	_, err := admin.For(d.client).CreateSnapshot(t.Context(), "/data", "v1", admin.SnapshotOptions{})
	must(t, err)

	v = d.static(t, "snapshot", "/data/.snapshot/v1/set")
	reader = v.publish(false)
	const writable = 2 // W_OK
	if got, err := os.ReadFile(reader + "/new"); string(got) != "new" || syscall.Access(reader, writable) == nil {
		t.Errorf("a volume in a dataset snapshot is writable, or has %q, %v", got, err)
	}
	v.remove(reader)

	must(t, d.client.Symlink(t.Context(), "/data", "/link"))
	wantCode(t, "a missing directory", d.static(t, "/missing", "").stage(), codes.NotFound)
	wantCode(t, "a link", d.static(t, "/link", "").stage(), codes.FailedPrecondition)
	wantCode(t, "a path through a link", d.static(t, "/link/set", "").stage(), codes.FailedPrecondition)
	wantCode(t, "too little memory", d.static(t, "/data", "", "metadata-size=1KiB").stage(), codes.InvalidArgument)
	d.checkIdle(t)
}

// testIdentity checks that processes act with their own user and supplementary groups, through
// which Kubernetes applies fsGroup.
func (d *driver) testIdentity(t *testing.T) {
	v := d.dynamic(t, 1<<20, map[string]string{"mode": "2770", "group": "5000"})
	target := v.publish(false)
	write := func(groups ...uint32) error {
		cmd := exec.Command("sh", "-c", `echo hello >"$0/file"`, target)
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 4321, Gid: 4321, Groups: groups}}
		return cmd.Run()
	}
	if write() == nil {
		t.Error("a user outside the group could write")
	}

	must(t, write(5000))
	if s, err := d.client.Stat(t.Context(), v.request.VolumeId+"/file"); err != nil || s.Owner != "4321" ||
		s.Group != "5000" {
		t.Errorf("the file has the status %+v, %v", s, err)
	}
	v.remove(target)
}

// testFSGroup checks that a new volume is closed to others, and goes to the first pod's fsGroup.
func (d *driver) testFSGroup(t *testing.T) {
	v := d.dynamic(t, 1<<20, nil)
	publish := func(group string, readOnly bool) string {
		v.request.VolumeCapability.GetMount().VolumeMountGroup = group
		return v.publish(readOnly)
	}
	write := func(target string, group uint32) error {
		cmd := exec.Command("sh", "-c", `echo hello >>"$0/file"`, target)
		credential := &syscall.Credential{Uid: 4321, Gid: 4321, Groups: []uint32{group}}
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: credential}
		return cmd.Run()
	}

	plain, reader := publish("", false), publish("4000", true)
	if write(plain, 4000) == nil {
		t.Error("any user could write to a new volume")
	}

	first, second := publish("5000", false), publish("6000", false)
	must(t, write(first, 5000))
	if write(second, 6000) == nil {
		t.Error("a second group has taken the volume over")
	}
	v.remove(plain, reader, first, second)
}

// testMountPoints checks that requests cannot mount outside the kubelet's directory, unmount other
// file systems, or remove local files.
func (d *driver) testMountPoints(t *testing.T) {
	v := d.dynamic(t, 1<<20, nil)
	must(t, os.Symlink(d.path("under"), d.kubelet+"/link"))

	for _, target := range []string{
		d.path("outside"), d.kubelet, d.kubelet + "/../outside", d.kubelet + "/link", d.kubelet + "/link/x", "relative",
	} {
		wantCode(t, "publishing at "+target, v.publishAt(target, false), codes.InvalidArgument)
		wantCode(t, "unpublishing "+target, v.unpublish(target), codes.InvalidArgument)
	}

	other := d.kubelet + "/other"
	must(t, errors.Join(os.Mkdir(other, 0o755), os.WriteFile(other+"/file", nil, 0o644)))
	wantCode(t, "unpublishing a directory with a file", v.unpublish(other), codes.FailedPrecondition)
	must(t, syscall.Mount("tmpfs", other, "tmpfs", 0, ""))
	wantCode(t, "unpublishing another file system", v.unpublish(other), codes.FailedPrecondition)
	must(t, syscall.Unmount(other, 0))
	must(t, os.Remove(other+"/file"))
	v.remove()
}

// testPluginKilled checks that open files survive the death of the node plugin and the controller,
// and then that of the FUSE daemon.
func (d *driver) testPluginKilled(t *testing.T) {
	v := d.dynamic(t, 1<<30, nil, "passthrough=off")
	data := random(32 << 20)
	target := v.publish(false)
	must(t, d.client.WriteFile(t.Context(), v.request.VolumeId+"/in", data))

	// With O_DIRECT, each read needs the FUSE daemon.
	in, err := os.OpenFile(target+"/in", os.O_RDONLY|syscall.O_DIRECT, 0)
	must(t, err)
	defer in.Close()

	out, err := os.Create(target + "/out")
	must(t, err)
	defer out.Close()

	copyQuarter := func() {
		t.Helper()
		_, err := io.CopyN(out, in, int64(len(data)/4))
		must(t, err)
	}

	copyQuarter()
	d.kill("node")
	d.kill("controller")
	copyQuarter()
	d.start(t, "node")
	d.start(t, "controller")
	must(t, errors.Join(v.stage(), v.publishAt(target, false))) // The kubelet may repeat these.
	copyQuarter()
	if kernelResumesMounts() {
		all := descendants(d.processes["mounter"].Process.Pid)
		must(t, syscall.Kill(all[len(all)-1], syscall.SIGKILL))
	}

	copyQuarter()
	wantCode(t, "unpublishing a volume with open files", v.unpublish(target), codes.FailedPrecondition)
	must(t, errors.Join(in.Close(), out.Close()))
	v.remove(target)
	v.stored("out", data)
}

// testDaemonHangs checks that the readiness probe fails while a FUSE daemon does not answer.
func (d *driver) testDaemonHangs(t *testing.T) {
	probe := func() ([]byte, error) {
		return exec.Command(d.binary, "csi", "volumes", "--socket", d.path("mounter.sock")).CombinedOutput()
	}

	v := d.dynamic(t, 1<<20, nil)
	all := descendants(d.processes["mounter"].Process.Pid)
	daemon := all[len(all)-1]
	must(t, syscall.Kill(daemon, syscall.SIGSTOP))
	if out, err := probe(); err == nil || !bytes.Contains(out, []byte("has not answered")) {
		t.Errorf("with a stopped daemon, the probe gave %v: %s", err, out)
	}

	must(t, syscall.Kill(daemon, syscall.SIGCONT))
	if out, err := probe(); err != nil {
		t.Errorf("after the daemon continued, the probe gave %v: %s", err, out)
	}
	v.remove()
}

// kernelResumesMounts reports whether open files survive the death of a FUSE daemon (Linux 6.9).
func kernelResumesMounts() bool {
	release, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	version := []int{0, 0}
	fmt.Sscanf(string(release), "%d.%d", &version[0], &version[1])
	return slices.Compare(version, []int{6, 9}) >= 0
}

// container starts a shell script in a new mount namespace, in which "$0" is target with
// HostToContainer propagation. It returns once the script has printed a line.
func (d *driver) container(t *testing.T, target, script string) (cmd *exec.Cmd, volume string) {
	t.Helper()
	volume, err := os.MkdirTemp(d.dir, "container")
	must(t, err)
	cmd = exec.Command("unshare", "--mount", "--propagation", "slave", "sh", "-ec",
		`mount --rbind "$1" "$0"; umount -l "$2"; `+script, volume, target, d.kubelet)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })

	_, err = out.Read(make([]byte, 100))
	must(t, err)
	return cmd, fmt.Sprintf("/proc/%d/root%s", cmd.Process.Pid, volume)
}

// testPodKilled checks that writes which a pod has not flushed reach the under store, even if the
// pod is killed and its volume unmounted while the cluster does not respond.
func (d *driver) testPodKilled(t *testing.T) {
	v := d.dynamic(t, 1<<30, nil)
	target := v.publish(false)
	worker := d.cluster.Nodes("worker")[0]

	// Closing any copy of the descriptor would flush, so the script reports through its trace.
	pod, _ := d.container(t, target, `exec 2>&1 >"$0/file"; printf %01000000d 7; set -x; kill -STOP $$`)
	worker.Pause()
	defer worker.Resume()

	pod.Process.Kill()
	pod.Wait()
	must(t, v.unpublish(target))
	unstaged := make(chan error, 1)
	go func() { unstaged <- v.unstage() }()

	testenv.EventuallyWithin(t, time.Minute, "the unmount", func() error {
		if mounts, _ := mountinfo.GetMounts(mountinfo.FSTypeFilter("fuse.forebay")); len(mounts) > 0 {
			return errors.New("the volume is mounted")
		}
		return nil
	})

	if s, err := os.Stat(d.path("under") + v.request.VolumeId + "/file"); err == nil && s.Size() > 0 {
		t.Fatal("the file was flushed too early for this test")
	}

	worker.Resume()
	must(t, <-unstaged)
	v.stored("file", fmt.Appendf(nil, "%01000000d", 7))
	d.checkIdle(t)
}

// testMounterKilled checks that a new mounter restores the mounts, also in a running container, and
// keeps the writes that its predecessor had not flushed.
func (d *driver) testMounterKilled(t *testing.T) {
	v := d.dynamic(t, 1<<20, nil)
	writer, reader := v.publish(false), v.publish(true)
	must(t, os.WriteFile(writer+"/file", []byte("flushed"), 0o644))

	pod, inPod := d.container(t, reader, "echo ready; exec sleep 600")
	for range 2 {
		open, err := os.Create(writer + "/open")
		must(t, err)
		defer open.Close()

		_, err = open.WriteString("unflushed")
		must(t, err)
		d.kill("mounter")
		if err := os.WriteFile(writer+"/lost", nil, 0o644); err == nil {
			t.Fatal("a write succeeded without a mounter")
		}

		wantCode(t, "staging without a mounter", v.stage(), codes.Unavailable)
		d.start(t, "mounter")

		for _, dir := range []string{writer, reader, inPod} {
			testenv.EventuallyWithin(t, time.Minute, "the restored mount", func() error {
				got, err := os.ReadFile(dir + "/file")
				if string(got) != "flushed" {
					return fmt.Errorf("%s has %q, %v", dir, got, err)
				}
				return nil
			})
		}

		if err := open.Close(); err == nil {
			t.Error("closing a file with lost writes succeeded")
		}

		must(t, os.WriteFile(writer+"/after", nil, 0o644))
		if err := os.WriteFile(inPod+"/after", nil, 0o644); !errors.Is(err, syscall.EROFS) {
			t.Errorf("writing to the restored read-only target gave %v", err)
		}
		must(t, d.client.Remove(t.Context(), v.request.VolumeId+"/open", client.RemoveOptions{}))
	}

	pod.Process.Kill()
	pod.Wait()
	v.remove(writer, reader)
	files, _ := filepath.Glob(d.path("state/staging/*/*.staged"))
	files = slices.DeleteFunc(files, func(file string) bool {
		text, _ := os.ReadFile(file)
		return string(text) != "unflushed"
	})
	if len(files) != 2 {
		t.Errorf("the unflushed writes are in %q, want two files", files)
	}
}

// testMounterStopped checks that a mounter serves its volumes after SIGTERM, and exits after the
// last.
func (d *driver) testMounterStopped(t *testing.T) {
	v := d.dynamic(t, 1<<20, nil)
	process := d.processes["mounter"]
	target := v.publish(false)
	must(t, process.Process.Signal(syscall.SIGTERM))
	d.waitForLog(t, "mounter", "stopping", 0)
	wantCode(t, "staging another volume", d.static(t, "/volumes", "").stage(), codes.Unavailable)
	must(t, os.WriteFile(target+"/file", []byte("late"), 0o644))
	if list, err := mounter.NewClient(d.path("mounter.sock")).List(t.Context()); err != nil || len(list) != 1 {
		t.Errorf("the mounter lists %v, %v", list, err)
	}

	v.remove(target)
	defer time.AfterFunc(time.Minute, func() { process.Process.Kill() }).Stop()

	must(t, process.Wait())
	delete(d.processes, "mounter")
	v.stored("file", []byte("late"))
}
