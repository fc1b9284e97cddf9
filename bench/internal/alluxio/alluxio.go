// Package alluxio starts and drives Alluxio 2.9.6, so that benchmarks can compare Forebay with it.
// It runs one master, one worker, FUSE daemons, and clients that use the native Java API. It never
// downloads anything: .ci/install/alluxio installs the JDK and the jars.
//
// Alluxio's Raft port binds 0.0.0.0 whatever is configured, so the caller must run in a network
// namespace that has only loopback:
//
//	.ci/install/alluxio .bin/alluxio
//	export FOREBAY_ALLUXIO=$PWD/.bin/alluxio
//	unshare -n sh -c 'ip link set lo up; go test -tags integration ./bench/internal/alluxio'
package alluxio

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/forebay/forebay/system/host/hosttest"
)

// Version is the version of Alluxio in pom.xml.
const Version = "2.9.6"

//go:embed *.java
var drivers embed.FS

// Check returns the reason why the installation in the directory install cannot run, or nil.
func Check(install string) error {
	// The install script writes lib/pom.xml last.
	for _, name := range []string{"jdk/bin/java", "jdk/bin/javac", "lib/pom.xml"} {
		if _, err := os.Stat(filepath.Join(install, name)); err != nil {
			return fmt.Errorf("alluxio is not installed in %q: run .ci/install/alluxio: %w", install, err)
		}
	}

	interfaces, err := net.Interfaces()
	if err != nil {
		return err
	}

	const advice = "run under unshare -n sh -c 'ip link set lo up; COMMAND'"
	for _, i := range interfaces {
		// Allow interfaces that are down, because some kernels add tunnels to every namespace.
		switch up, loopback := i.Flags&net.FlagUp != 0, i.Flags&net.FlagLoopback != 0; {
		case up && !loopback:
			return fmt.Errorf("alluxio would expose its Raft port on interface %s: %s", i.Name, advice)
		case loopback && !up:
			return fmt.Errorf("alluxio needs the loopback interface, which is down: %s", advice)
		}
	}
	return nil
}

// Config describes a cluster.
type Config struct {
	// Install is the directory that the install script filled. Dir receives the cluster's state and
	// logs, and the under store of /. It must not hold an earlier cluster.
	Install, Dir string
	// CacheBytes is the capacity of the worker's only tier.
	CacheBytes int64
	// Bucket is mounted at /data, unless it is empty. Endpoint has the form
	// "http://127.0.0.1:port", and is addressed in path style.
	Endpoint, Bucket, AccessKey, SecretKey string
	// JVMFlags are added to the flags of every JVM.
	JVMFlags []string
}

// Cluster is a running master and worker. Its methods are safe for concurrent use.
type Cluster struct {
	config         Config
	master, worker *process

	mu        sync.Mutex
	processes []*process // every process that was started, including clients
	closed    bool
}

// Start starts a cluster, and returns when the worker is registered and the bucket is mounted. ctx
// limits only the start. The processes run until Close, or until the calling process dies.
func Start(ctx context.Context, config Config) (_ *Cluster, err error) {
	if err := Check(config.Install); err != nil {
		return nil, err
	}
	if config.Dir == "" || config.CacheBytes <= 0 {
		return nil, errors.New("alluxio: Config needs Dir and a positive CacheBytes")
	}

	for _, path := range []*string{&config.Install, &config.Dir} {
		*path, err = filepath.Abs(*path)
		if err != nil {
			return nil, err
		}
	}

	c := &Cluster{config: config}
	if err := c.start(ctx); err != nil {
		_ = c.Close()
		return nil, fmt.Errorf("start alluxio: %w", err)
	}
	return c, nil
}

func (c *Cluster) start(ctx context.Context) error {
	if err := c.writeFiles(); err != nil {
		return err
	}

	var err error
	c.master, err = c.spawn("master", c.java(masterFlags, "alluxio.master.AlluxioMaster"))
	if err != nil {
		return err
	}

	c.worker, err = c.spawn("worker", c.java(workerFlags, "alluxio.worker.AlluxioWorker"))
	if err != nil {
		return err
	}

	// Compiling separately keeps the compiler out of the clients' memory and CPU time.
	if err := c.runTool(ctx, "javac", c.jdk("javac", "-proc:none", c.path("conf", "AlluxioDriver.java"))); err != nil {
		return err
	}

	setup := []string{"setup"}
	if c.config.Bucket != "" {
		setup = append(setup, "/data", "s3://"+c.config.Bucket+"/")
	}
	return c.runTool(ctx, "setup", c.java(setupFlags, "AlluxioDriver", setup...))
}

// writeFiles creates the cluster's directories and configuration. An empty directory is a formatted
// embedded journal, so Alluxio's format command is not needed.
func (c *Cluster) writeFiles() error {
	if err := os.MkdirAll(c.config.Dir, 0o755); err != nil {
		return err
	}

	for _, name := range []string{"conf", "logs", "tmp", "journal", "root", "cache"} {
		if err := os.Mkdir(c.path(name), 0o755); err != nil {
			return err
		}
	}

	port, err := hosttest.FreePorts(portCount)
	if err != nil {
		return err
	}

	hostname, err := os.Hostname()
	if err != nil {
		return err
	}

	write := func(name, text string) error { return os.WriteFile(c.path("conf", name), []byte(text), 0o600) }
	return errors.Join(
		write("alluxio-site.properties", c.siteProperties(port)),
		write("log4j.properties", logProperties),
		write("hosts", "127.0.0.1 localhost "+hostname+"\n"),
		os.CopyFS(c.path("conf"), drivers))
}

// runTool runs a command to completion. It fails early if the master or the worker exits.
func (c *Cluster) runTool(ctx context.Context, name string, cmd *exec.Cmd) error {
	p, err := c.spawn(name, cmd)
	if err != nil {
		return err
	}

	select {
	case <-p.done:
		if p.err == nil {
			return nil
		}
		return errors.Join(p.exitError(), c.master.logTail(), c.worker.logTail())
	case <-c.master.done:
		return c.master.exitError()
	case <-c.worker.done:
		return c.worker.exitError()
	case <-ctx.Done():
		return errors.Join(ctx.Err(), p.logTail(), c.master.logTail(), c.worker.logTail())
	}
}

// spawn starts a process that Close kills. Its log is logs/N-name.log in Dir.
func (c *Cluster) spawn(name string, cmd *exec.Cmd) (*process, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.closed {
		return nil, errors.New("the cluster is closed")
	}

	p, err := startProcess(name, cmd, c.path("logs", fmt.Sprintf("%d-%s.log", len(c.processes), name)))
	if err != nil {
		return nil, err
	}

	c.processes = append(c.processes, p)
	return p, nil
}

// java returns the command that runs a main class with the cluster's configuration.
func (c *Cluster) java(flags []string, class string, args ...string) *exec.Cmd {
	return c.jdk("java", slices.Concat(c.commonFlags(), c.config.JVMFlags, flags, []string{class}, args)...)
}

// jdk returns the command that runs a program of the JDK. The environment is minimal, so that
// variables such as JAVA_TOOL_OPTIONS and AWS_PROFILE cannot change a result.
func (c *Cluster) jdk(program string, args ...string) *exec.Cmd {
	classPath := c.path("conf") + ":" + filepath.Join(c.config.Install, "lib", "*")
	cmd := exec.Command(filepath.Join(c.config.Install, "jdk", "bin", program),
		slices.Concat([]string{"-cp", classPath}, args)...)
	cmd.Dir = c.config.Dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C.UTF-8"}
	return cmd
}

func (c *Cluster) path(names ...string) string {
	return filepath.Join(c.config.Dir, filepath.Join(names...))
}

// FUSECommand returns the command that mounts the bucket at point with Alluxio's FUSE daemon, which
// needs libfuse 2. flags are for the JVM. The caller must run the command, and end it before Close.
func (c *Cluster) FUSECommand(point string, flags []string) *exec.Cmd {
	cmd := c.java(slices.Concat(clientFlags, flags), "alluxio.fuse.AlluxioFuse", "-m", point, "-a", "/data")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM, Setpgid: true}
	return cmd
}

// PIDs returns the process IDs of the "master" and the "worker".
func (c *Cluster) PIDs() map[string]int {
	return map[string]int{"master": c.master.pid(), "worker": c.worker.pid()}
}

// Close kills the master, the worker and all clients, and waits for them. It returns an error if
// the master or the worker had already exited. It does not remove Dir.
func (c *Cluster) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.closed {
		return nil
	}

	c.closed = true
	var errs []error
	for _, p := range slices.Backward(c.processes) {
		if (p == c.master || p == c.worker) && p.exited() {
			errs = append(errs, p.exitError())
		}
		p.kill()
	}
	return errors.Join(errs...)
}
