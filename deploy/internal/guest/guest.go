//go:build linux

// Package guest runs Debian in QEMU, for tests that need Linux 6.1, systemd as process 1, NFS or a
// container runtime. It needs no KVM. The guest reaches only one directory of the host, and the
// ports that a test forwards. .ci/install/vm builds its disk.
package guest

import (
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

// HostAddress is the address at which the guest reaches the ports in Options.Forward.
const HostAddress = "10.0.2.100"

const (
	timeout      = 20 * time.Minute // for a boot or a script, by the host's clock
	pollInterval = 200 * time.Millisecond

	// Most of these turn off work that is slow under emulation.
	kernelArguments = "console=ttyS0 rw quiet net.ifnames=0 systemd.show_status=1 mitigations=off norandmaps " +
		"nowatchdog no_timer_check tsc=reliable cryptomgr.notests init_on_alloc=0"
)

//go:embed agent.sh
var agent []byte

// Options configures a guest.
type Options struct {
	MemoryMiB int
	Forward   []int // TCP ports on the host's loopback
}

// A Guest is a running virtual machine with one CPU. Run and Try may be called concurrently.
type Guest struct {
	// Share is the host's directory that the guest sees at /share.
	Share string

	options Options
	image   string // the directory that .ci/install/vm has filled
	dir     string
	jobs    atomic.Int64

	qemu   *exec.Cmd
	exited chan struct{}
}

// Boot starts a guest from a fresh copy of the disk in $FOREBAY_VM, and waits until it accepts
// scripts. The guest stops when the test ends.
func Boot(t testing.TB, options Options) *Guest {
	t.Helper()
	image := os.Getenv("FOREBAY_VM")
	if image == "" {
		testenv.Missing(t, "run make test-vm")
	}

	dir := t.TempDir()
	g := &Guest{Share: filepath.Join(dir, "share"), options: options, image: image, dir: dir}
	check(t, os.MkdirAll(g.jobFile(""), 0o755))
	check(t, os.WriteFile(filepath.Join(g.Share, "agent.sh"), agent, 0o644))
	check(t, syscall.Mkfifo(filepath.Join(dir, "agent.in"), 0o600))
	check(t, syscall.Mkfifo(filepath.Join(dir, "agent.out"), 0o600))
	copyFile(t, filepath.Join(image, "disk.img"), dir)

	g.powerOn(t)
	t.Cleanup(func() {
		g.powerOff(t)
		if t.Failed() {
			console, _ := os.ReadFile(filepath.Join(dir, "console.log"))
			t.Logf("the end of the guest's console:\n%s", console[max(len(console)-2000, 0):])
		}
	})

	g.awaitBoot(t)
	return g
}

// Copy copies a file or a directory of the host to the shared directory, and returns its path in
// the guest.
func (g *Guest) Copy(t testing.TB, file string) string {
	t.Helper()
	copyFile(t, file, g.Share)
	return "/share/" + filepath.Base(file)
}

// Run is like Try, but an error fails the test.
func (g *Guest) Run(t testing.TB, script string) string {
	t.Helper()
	out, err := g.Try(script)
	if err != nil {
		t.Fatalf("%v\n%s\nIt printed:\n%s", err, script, out)
	}
	return out
}

// Try runs a bash script as root, and returns its standard output and error. The script stops at
// the first command that fails. It can call the functions of agent.sh.
func (g *Guest) Try(script string) (string, error) {
	job, err := g.submit(script)
	if err != nil {
		return "", err
	}

	var status []byte
	err = g.await(func() bool {
		status, _ = os.ReadFile(job + ".status")
		return len(status) > 0
	})
	if code := strings.TrimSpace(string(status)); err == nil && code != "0" {
		err = fmt.Errorf("the guest's script exited with %s", code)
	}

	out, _ := os.ReadFile(job + ".out")
	return string(out), err
}

// Reboot has systemd stop all units and restart the guest. Units may still be starting when it
// returns.
func (g *Guest) Reboot(t testing.TB) {
	t.Helper()
	_, err := g.submit("systemctl start --no-block --job-mode=replace-irreversibly reboot.target")
	check(t, err)
	g.awaitBoot(t)
}

// PowerCycle cuts the power, which loses the guest's page cache, and boots from the same disk.
func (g *Guest) PowerCycle(t testing.TB) {
	t.Helper()
	g.powerOff(t)
	g.powerOn(t)
	g.awaitBoot(t)
}

func (g *Guest) powerOn(t testing.TB) {
	var network strings.Builder
	network.WriteString("user,model=virtio-net-pci,restrict=on")
	for _, port := range g.options.Forward {
		fmt.Fprintf(&network, ",guestfwd=tcp:%s:%d-cmd:%s/busybox nc 127.0.0.1 %[2]d", HostAddress, port, g.image)
	}

	// With -icount, the guest's clock counts its instructions. So a busy host causes no timeouts
	// in the guest, whose clock falls behind instead.
	qemu := exec.Command("qemu-system-x86_64", "-nodefaults", "-display", "none",
		"-accel", "tcg,tb-size=512", "-icount", "shift=1", "-cpu", "Westmere",
		"-m", strconv.Itoa(g.options.MemoryMiB),
		"-kernel", filepath.Join(g.image, "kernel"), "-initrd", filepath.Join(g.image, "initrd"),
		"-append", kernelArguments,
		"-drive", "file=disk.img,format=raw,if=virtio,cache=unsafe",
		"-virtfs", "local,path=share,mount_tag=share,security_model=mapped-xattr",
		"-nic", network.String(), "-device", "virtio-rng-pci",
		"-serial", "file:console.log", "-serial", "pipe:agent")

	qemu.Dir = g.dir
	qemu.Stderr = os.Stderr
	qemu.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(t, qemu.Start())

	exited := make(chan struct{})
	g.qemu = qemu
	g.exited = exited
	go func() {
		_ = qemu.Wait()
		close(exited)
	}()
}

func (g *Guest) powerOff(t testing.TB) {
	_ = g.qemu.Process.Kill()
	<-g.exited

	state := g.qemu.ProcessState
	t.Logf("the emulator used %s of CPU time", (state.UserTime() + state.SystemTime()).Round(time.Second))
}

func (g *Guest) awaitBoot(t testing.TB) {
	t.Helper()
	check(t, g.await(func() bool { return os.Remove(g.jobFile("ready")) == nil }))
}

// submit starts a script, and returns its path on the host.
func (g *Guest) submit(script string) (string, error) {
	name := strconv.FormatInt(g.jobs.Add(1), 10)
	if err := os.WriteFile(g.jobFile(name), []byte(script), 0o644); err != nil {
		return "", err
	}

	port, err := os.OpenFile(filepath.Join(g.dir, "agent.in"), os.O_WRONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return "", err
	}

	_, err = fmt.Fprintln(port, name)
	return g.jobFile(name), errors.Join(err, port.Close())
}

func (g *Guest) await(done func() bool) error {
	deadline := time.After(timeout)
	for !done() {
		select {
		case <-g.exited:
			return errors.New("the emulator has exited")
		case <-deadline:
			return fmt.Errorf("the guest has not answered in %s", timeout)
		case <-time.After(pollInterval):
		}
	}

	return nil
}

func (g *Guest) jobFile(name string) string { return filepath.Join(g.Share, "jobs", name) }

func copyFile(t testing.TB, from, to string) {
	t.Helper()
	if out, err := exec.Command("cp", "-rL", "--sparse=always", from, to).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
