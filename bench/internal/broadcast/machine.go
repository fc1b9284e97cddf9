package broadcast

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// machine is a network namespace and a mount namespace. Neither has a name, so the kernel removes
// them, with their interfaces and mounts, when their processes end. Those end with this process.
type machine struct {
	ip        string
	dir       string      // a tmpfs that no other machine sees
	processes []*exec.Cmd // the first only holds the namespaces
	http      *http.Client
}

// start creates the namespaces. The caller must call stop, even after an error.
func (m *machine) start(ctx context.Context) error {
	holder := exec.Command("sleep", "infinity")
	holder.SysProcAttr = &syscall.SysProcAttr{
		Unshareflags: unix.CLONE_NEWNET | unix.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL,
	}
	if err := holder.Start(); err != nil {
		return fmt.Errorf("create namespaces: %w", err)
	}

	m.processes = append(m.processes, holder)
	m.http = &http.Client{Transport: &http.Transport{DialContext: m.dial, DisableKeepAlives: true}}

	// Copies of other programs' FUSE mounts would keep their daemons from exiting.
	return m.shell(ctx, `umount -a -l -c -t fuse.forebay || true
		ip link set lo up; mkdir "$1"; mount -t tmpfs tmpfs "$1"; mkdir "$1/mnt"`, m.dir)
}

// stop kills the machine's processes.
func (m *machine) stop() {
	for _, p := range m.processes {
		_ = p.Process.Kill() // It may have exited.
	}
	for _, p := range m.processes {
		_ = p.Wait()
	}
}

func (m *machine) pid() string { return strconv.Itoa(m.processes[0].Process.Pid) }

// command returns a command for the machine, without the user's settings for Forebay or proxies.
func (m *machine) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"--target", m.pid(), "--net", "--mount"}, args...)...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + m.dir}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// run runs a command to its end. stdout may be nil.
func (m *machine) run(ctx context.Context, stdout io.Writer, args ...string) error {
	var stderr strings.Builder
	cmd := m.command(ctx, args...)
	cmd.Stdout, cmd.Stderr = stdout, &stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("run %q on %s: %w: %s", args, m.ip, err, &stderr)
	}
	return nil
}

func (m *machine) shell(ctx context.Context, script string, args ...string) error {
	return m.run(ctx, nil, append([]string{"sh", "-ec", script, "sh"}, args...)...)
}

// serve starts a server in the machine's directory.
func (m *machine) serve(ctx context.Context, args ...string) error {
	log, err := os.OpenFile(m.dir+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()

	cmd := m.command(context.WithoutCancel(ctx), append([]string{"env", "-C", m.dir}, args...)...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return err
	}

	m.processes = append(m.processes, cmd)
	return nil
}

// log returns the end of what the machine's servers have printed.
func (m *machine) log() []byte {
	text, _ := os.ReadFile(m.dir + ".log") // It is missing if none has started.
	return text[max(len(text)-4000, 0):]
}

// inNetwork calls open in the machine's network namespace, where the sockets that it creates stay.
func (m *machine) inNetwork(open func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	own, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return err
	}
	defer own.Close()

	other, err := os.Open("/proc/" + m.pid() + "/ns/net")
	if err != nil {
		return err
	}
	defer other.Close()

	if err := unix.Setns(int(other.Fd()), unix.CLONE_NEWNET); err != nil {
		return err
	}
	return errors.Join(open(), unix.Setns(int(own.Fd()), unix.CLONE_NEWNET))
}

func (m *machine) dial(ctx context.Context, network, address string) (conn net.Conn, err error) {
	err = m.inNetwork(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

// get makes an HTTP request from the machine, and copies the body to w.
func (m *machine) get(ctx context.Context, w io.Writer, url string, header http.Header) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}

	request.Header = header
	response, err := m.http.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	if response.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("get %s: %s", url, response.Status)
	}
	_, err = io.Copy(w, response.Body)
	return err
}

// connect links the machine to the bridge of hub, with a rate limit in each direction.
func (m *machine) connect(ctx context.Context, hub *machine, bytesPerSecond int64) error {
	limit := fmt.Sprintf("root tbf rate %dbps burst 256kb latency 20ms", bytesPerSecond)
	err := hub.shell(ctx, `ip link add "to$1" type veth peer name eth0 netns "$1"
		ip link set "to$1" master switch up; tc qdisc add dev "to$1" `+limit, m.pid())
	if err != nil {
		return err
	}
	return m.shell(ctx, `ip address add "$1/24" dev eth0; ip link set eth0 up; tc qdisc add dev eth0 `+limit, m.ip)
}

// sentBytes returns what the machine has sent on its link, with headers and retransmissions.
func (m *machine) sentBytes() (int64, error) {
	text, err := os.ReadFile("/proc/" + m.pid() + "/net/dev")
	if err != nil {
		return 0, err
	}

	const column = 8
	_, counters, _ := strings.Cut(string(text), "eth0:")
	fields := strings.Fields(counters)
	if len(fields) <= column {
		return 0, fmt.Errorf("the machine %s has no link", m.ip)
	}
	return strconv.ParseInt(fields[column], 10, 64)
}
