//go:build e2e

// Package monitoring has no code. Its tests check the alerts, the dashboard and the traces against
// real processes.
package monitoring

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
)

// cluster is a real cluster with one worker and a gateway.
type cluster struct {
	*testcluster.Cluster
	binary, dir, under string
	env                []string
	client             *client.Client
	gateway            *testcluster.Gateway
	s3                 *minio.Client
	token              string
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startCluster(t *testing.T, masters int, env ...string) *cluster {
	t.Helper()
	c := &cluster{binary: testenv.Forebay(t), dir: t.TempDir(), env: env}
	c.under = filepath.Join(c.dir, "under")
	must(t, os.MkdirAll(filepath.Join(c.under, "bucket"), 0o755))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	var err error
	c.Cluster, err = testcluster.Start(testcluster.Config{
		Binary: c.binary, Dir: c.dir, Masters: masters, Workers: 1, Capacity: "64MiB", RootURI: c.under,
		Metrics: true, Env: env,
	})
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })

	must(t, c.Ready(ctx))
	c.client, err = c.Client(func(cfg *hostclient.Config) { cfg.Timeout = 10 * time.Second })
	must(t, err)
	t.Cleanup(func() { _ = c.client.Close() })

	c.gateway, err = c.Gateway(ctx, "gateway")
	must(t, err)
	user := client.CurrentUser().User
	key, err := auth.NewStore(c.client).Create(ctx, auth.Credential{Kind: auth.Key, User: user})
	must(t, err)
	token, err := auth.NewStore(c.client).Create(ctx, auth.Credential{Kind: auth.Token, User: user})
	must(t, err)
	c.token = token.Secret
	c.s3, err = minio.New(c.gateway.S3, &minio.Options{
		Creds: credentials.NewStaticV4(key.ID, key.Secret, ""), Region: "us-east-1",
	})
	must(t, err)
	return c
}

// command runs forebay against the cluster.
func (c *cluster) command(t *testing.T, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), c.binary, append(args, "-m", strings.Join(c.Masters(), ","))...)
	cmd.Env = append(os.Environ(), c.env...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("forebay %v: %v\n%.2000s", args, err, out)
	}
}

// get returns the body of a successful response. header holds pairs of names and values.
func get(ctx context.Context, url string, header ...string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}

	for i := 0; i < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}

	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("GET %s: %s: %.300s", url, response.Status, body)
	}
	return body, err
}

func freeAddress(t *testing.T) string {
	t.Helper()
	port, err := hosttest.FreePorts(1)
	must(t, err)
	return fmt.Sprint("127.0.0.1:", port)
}
