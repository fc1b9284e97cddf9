// Package storeserver runs a server for each under-store driver, for tests and benchmarks. The
// script named install, in this directory, installs the servers.
package storeserver

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/forebay/forebay/system/host/hosttest"
)

// InstalledEnv names the environment variable that holds the directory of the installed servers.
const InstalledEnv = "FOREBAY_STORES"

// Installed returns the path of a file that the script install creates.
func Installed(name string) string { return filepath.Join(os.Getenv(InstalledEnv), name) }

// Schemes lists the URI schemes for which there is a server.
var Schemes = []string{"hdfs", "swift", "s3", "az", "gs"}

// ErrMissing means that a server is not installed.
var ErrMissing = errors.New("run make test-ufs to install it")

// Config configures a server. Only Scheme and Dir are required.
type Config struct {
	Scheme string
	Dir    string   // an empty directory for the server's data and logs
	Env    []string // added to the environment of MinIO and HDFS
	// Settings are Hadoop properties for the servers and clients of HDFS.
	Settings map[string]string
	// DataNodes is the number of DataNodes of HDFS. The default is 2.
	DataNodes int
	// Keystone makes Swift accept the tokens of a Keystone besides those of TempAuth.
	Keystone bool
}

// Server is a running store with one empty bucket or directory.
type Server struct {
	Name    string            // for tables
	Root    string            // the URI of the bucket or directory
	Options map[string]string // the under-store options for Root
	// WrongSecret has options with which the server refuses all requests. It is nil if the server
	// checks none.
	WrongSecret map[string]string
	// Proxy is between the server and its clients. DataNodes are reached directly.
	Proxy Proxy
	// Outage makes the server fail, and returns when it works again. OutageKind says how it fails.
	Outage     func(context.Context) error
	OutageKind string
	// Command has HDFS run a command of scripts/MiniCluster.java. It is nil for other servers.
	Command func(ctx context.Context, command string) error
	// Memcached is the address of the cache for Swift's tokens, and KeystoneURL is that of its
	// Keystone.
	Memcached, KeystoneURL string

	cfg       Config
	firstPort int
	processes []*Process
}

// portsPerServer is enough for Swift, which needs the most.
const portsPerServer = 8

//go:embed scripts
var scripts embed.FS

// Start starts a server, and waits until it works. It returns ErrMissing if the server is not
// installed. The caller must close the result.
func Start(ctx context.Context, cfg Config) (_ *Server, err error) {
	s := &Server{cfg: cfg}
	kind, known := map[string]struct {
		needs string
		start func(context.Context) error
	}{
		"hdfs":  {Installed("hadoop/mockito-core-4.11.0.jar"), s.startHDFS},
		"swift": {"/usr/lib/python3/dist-packages/keystonemiddleware", s.startSwift},
		"s3":    {Installed("minio/bin/minio"), s.startMinIO},
		"az":    {Installed("node_modules/.bin/azurite-blob"), s.startAzurite},
		"gs":    {Installed("fake-gcs-server"), s.startGCS},
	}[cfg.Scheme]
	if !known {
		return nil, fmt.Errorf("there is no server for %q: want one of %q", cfg.Scheme, Schemes)
	} else if _, err := os.Stat(kind.needs); err != nil {
		return nil, fmt.Errorf("%s is missing: %w", kind.needs, ErrMissing)
	}

	s.firstPort, err = hosttest.FreePorts(portsPerServer)
	if err == nil {
		err = errors.Join(os.CopyFS(cfg.Dir, scripts), os.Mkdir(s.path("data"), 0o755))
	}
	if err == nil {
		err = kind.start(ctx)
	}
	if err != nil {
		s.Close()
		return nil, fmt.Errorf("start the server for %s: %w", cfg.Scheme, err)
	}
	return s, nil
}

// Close kills the server.
func (s *Server) Close() {
	s.Proxy.close()
	for _, p := range s.processes {
		p.Kill()
	}
}

func (s *Server) path(name string) string { return filepath.Join(s.cfg.Dir, name) }
func (s *Server) port(i int) string       { return strconv.Itoa(s.firstPort + i) }
func (s *Server) address(i int) string    { return "127.0.0.1:" + s.port(i) }

// run starts a process of the server, which must listen on the server's port i.
func (s *Server) run(ctx context.Context, i int, env []string, args ...string) (*Process, error) {
	p := &Process{Args: args, Env: env, Address: s.address(i), Log: s.path(s.port(i) + ".log")}
	s.processes = append(s.processes, p)
	return p, p.Start(ctx)
}

// useRestartOutage makes an outage kill and restart p.
func (s *Server) useRestartOutage(p *Process) {
	s.OutageKind = "SIGKILL"
	s.Outage = func(ctx context.Context) error {
		p.Kill()
		return p.Start(ctx)
	}
}

// useDisconnectOutage makes an outage break all connections for a second. It is for a server that
// would lose its data if it were killed.
func (s *Server) useDisconnectOutage() {
	s.OutageKind, s.Outage = "connections cut", func(context.Context) error {
		s.Proxy.SetDown(true)
		time.Sleep(time.Second)
		s.Proxy.SetDown(false)
		return nil
	}
}
