package remotestore

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/versity/versitygw/backend/meta"
	"github.com/versity/versitygw/backend/posix"
	"github.com/versity/versitygw/embedgw"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
)

// The credentials and region of the embedded S3 server.
const (
	AccessKey = "forebay-lab"
	SecretKey = "forebay-lab-secret"
	Region    = "us-east-1"
)

// RunServer starts the embedded S3 server on a loopback port, and returns its URL once it accepts
// connections. The server keeps its buckets below dir, and runs until ctx ends. It changes the
// working directory of the process, and a process can run only one.
func RunServer(ctx context.Context, dir string) (url string, err error) {
	dir, err = filepath.Abs(dir)
	if err != nil {
		return "", err
	}

	buckets := filepath.Join(dir, "buckets")
	if err := os.MkdirAll(buckets, 0o755); err != nil {
		return "", err
	}

	opts := posix.PosixOpts{Concurrency: 5000, CopyObjectThreshold: 5 << 30}
	var attributes meta.MetadataStorer = meta.XattrMeta{}
	if (meta.XattrMeta{}).Test(buckets) != nil { // Without extended attributes, use separate files.
		opts.SideCarDir = filepath.Join(dir, "attributes")
		if err = os.MkdirAll(opts.SideCarDir, 0o755); err == nil {
			attributes, err = meta.NewSideCar(opts.SideCarDir)
		}
		if err != nil {
			return "", err
		}
	}

	backend, err := posix.New(buckets, attributes, opts)
	if err != nil {
		return "", err
	}

	port, err := hosttest.FreePorts(1)
	if err != nil {
		return "", err
	}

	address := fmt.Sprintf("127.0.0.1:%d", port)
	stopped := make(chan error, 1)
	go func() {
		stopped <- embedgw.RunVersityGW(ctx, backend, &embedgw.Config{
			RootUserAccess: AccessKey, RootUserSecret: SecretKey, Region: Region, Ports: []string{address},
			MaxConnections: 100_000, MaxRequests: 100_000, MultipartMaxParts: 10_000, Quiet: true, KeepAlive: true,
		})
	}()

	for {
		if conn, err := net.Dial("tcp", address); err == nil {
			return "http://" + address, conn.Close()
		}
		if err := host.NewReal().Sleep(ctx, 5*time.Millisecond); err != nil {
			return "", err
		}
		if len(stopped) > 0 {
			return "", fmt.Errorf("the S3 server stopped: %w", <-stopped)
		}
	}
}

// Serve serves handler on the listener until ctx ends.
func Serve(ctx context.Context, l net.Listener, handler http.Handler) error {
	server := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()
	if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
