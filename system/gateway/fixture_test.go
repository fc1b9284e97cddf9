//go:build e2e

package gateway_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"

	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
)

// The tests of this package run real processes, and talk to them with real clients.

func TestMain(m *testing.M) {
	remotestore.RunIfChild()
	os.Exit(m.Run())
}

// fixture is a cluster with a gateway, whose bucket "data" anyone may write to.
type fixture struct {
	*testing.T
	ctx     context.Context
	cluster *testcluster.Cluster
	root    *client.Client
	store   auth.Store
	under   string // the directory that is mounted at /
	gateway *testcluster.Gateway
	alice   user
}

// user holds the credentials of one user.
type user struct{ key, token auth.Credential }

const bucket = "data"

// start returns a fixture whose gateway has the given settings.
func start(t *testing.T, masters int, settings ...string) *fixture {
	t.Helper()
	size := testcluster.Config{Masters: masters, Workers: 1, Capacity: "512MiB"}
	return startCluster(t, 10*time.Minute, size, settings...)
}

// startCluster is like start, for a cluster of the size that cfg gives.
func startCluster(t *testing.T, timeout time.Duration, cfg testcluster.Config, settings ...string) *fixture {
	t.Helper()
	cfg.Binary = testenv.Forebay(t)
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	t.Cleanup(cancel)

	dir := t.TempDir()
	f := &fixture{T: t, ctx: ctx, under: filepath.Join(dir, "under")}
	f.ok(os.Mkdir(f.under, 0o755))
	var err error
	cfg.Dir = dir
	cfg.RootURI = f.under
	cfg.TLS = true
	cfg.Env = append(cfg.Env, "FOREBAY_SECURITY_MOUNTS="+os.TempDir()+",s3://,http://,synthetic://")
	f.cluster, err = testcluster.Start(cfg)
	f.ok(err)
	t.Cleanup(func() {
		for _, n := range f.cluster.Nodes("") {
			if log := n.Log(10_000); strings.Contains(log, "panic") || (t.Failed() && n.Role == "gateway") {
				t.Errorf("the log of %s:\n%s", n.Name, n.Log(60))
			}
		}
		f.ok(f.cluster.Close())
	})

	f.ok(f.cluster.Ready(ctx))
	f.root, err = f.cluster.Client(nil)
	f.ok(err)
	t.Cleanup(func() { _ = f.root.Close() })

	f.ok(f.root.Mkdir(ctx, "/"+bucket, client.WithMode(0o777)))
	f.store = auth.NewStore(f.root)
	f.gateway, f.alice = f.addGateway("g1", settings...), f.newUser("alice")
	return f
}

func (f *fixture) ok(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) addGateway(name string, settings ...string) *testcluster.Gateway {
	g, err := f.cluster.Gateway(f.ctx, name, settings...)
	f.ok(err)
	return g
}

func (f *fixture) newUser(name string) (u user) {
	var errKey, errToken error
	u.key, errKey = f.store.Create(f.ctx, auth.Credential{Kind: auth.Key, User: name, Groups: []string{name}})
	u.token, errToken = f.store.Create(f.ctx, auth.Credential{Kind: auth.Token, User: name, Groups: []string{name}})
	f.ok(errors.Join(errKey, errToken))
	return u
}

// mountS3 mounts a bucket of a real S3 server as the bucket "remote".
func (f *fixture) mountS3() *remotestore.Store { return f.mountS3WithSync(time.Minute) }

// mountS3WithSync is like mountS3 with another sync interval.
func (f *fixture) mountS3WithSync(interval time.Duration) *remotestore.Store {
	store, err := remotestore.Start(f.TempDir())
	f.ok(err)
	f.Cleanup(store.Close)

	_, err = s3Client(store.Endpoint, remotestore.AccessKey, remotestore.SecretKey).CreateBucket(f.ctx,
		&s3.CreateBucketInput{Bucket: new("remote")})
	f.ok(err)

	f.ok(admin.For(f.root).Mount(f.ctx, admin.Mount{
		Path: "/remote", URI: "s3://remote", Shared: true, SyncInterval: interval, Options: map[string]string{
			"endpoint": store.Endpoint, "access_key": remotestore.AccessKey, "secret_key": remotestore.SecretKey,
			"path_style": "true", "region": remotestore.Region,
		},
	}))

	f.ok(f.root.SetAttr(f.ctx, "/remote", client.Attributes{Mode: new(uint32(0o777))}))
	return store
}

// s3Client returns a client of aws-sdk-go-v2 that never retries.
func s3Client(endpoint, id, secret string, more ...func(*s3.Options)) *s3.Client {
	return s3.New(s3.Options{
		BaseEndpoint: &endpoint, Region: "us-east-1", UsePathStyle: true, Retryer: aws.NopRetryer{},
		Credentials:                credentials.NewStaticCredentialsProvider(id, secret, ""),
		RequestChecksumCalculation: aws.RequestChecksumCalculationWhenSupported,
	}, more...)
}

func (u user) s3(g *testcluster.Gateway, more ...func(*s3.Options)) *s3.Client {
	return s3Client("http://"+g.S3, u.key.ID, u.key.Secret, more...)
}

// put writes an object to the bucket "data" as alice, and returns its ETag.
func (f *fixture) put(key string, data []byte) string {
	f.Helper()
	out, err := f.alice.s3(f.gateway).PutObject(f.ctx,
		&s3.PutObjectInput{Bucket: new(bucket), Key: &key, Body: bytes.NewReader(data)})
	f.ok(err)
	return *out.ETag
}

// get returns the data of an object.
func get(ctx context.Context, c *s3.Client, bucket, key string) ([]byte, error) {
	out, err := c.GetObject(ctx, &s3.GetObjectInput{Bucket: &bucket, Key: &key})
	if err != nil {
		return nil, err
	}
	defer out.Body.Close()
	return io.ReadAll(out.Body)
}

// holds fails the test unless the file at path has the given content.
func (f *fixture) holds(path string, want []byte) {
	f.Helper()
	if got, err := f.root.ReadFile(f.ctx, path); err != nil || !bytes.Equal(got, want) {
		f.Errorf("%s has %d bytes (%.20q), want %d (%.20q): %v", path, len(got), got, len(want), want, err)
	}
}

// codeOf returns the S3 error code of err, its text if it has none, or "" for nil.
func codeOf(err error) string {
	if api, ok := errors.AsType[smithy.APIError](err); ok {
		return api.ErrorCode()
	} else if err != nil {
		return err.Error()
	}
	return ""
}

// fails fails the test unless err has the S3 error code want.
func (f *fixture) fails(want string, err error) {
	f.Helper()
	if codeOf(err) != want {
		f.Errorf("want the error %s, got %v", want, err)
	}
}

// errorOf drops the result of a call.
func errorOf[T any](_ T, err error) error { return err }

// response is an HTTP response with its body.
type response struct {
	*http.Response
	body string
}

// send sends a request with pairs of header names and values, and follows redirects.
func (f *fixture) send(method, url string, body []byte, headers ...string) response {
	f.Helper()
	request, err := http.NewRequestWithContext(f.ctx, method, url, bytes.NewReader(body))
	f.ok(err)

	for i := 0; i < len(headers); i += 2 {
		request.Header.Set(headers[i], headers[i+1])
	}

	r, err := http.DefaultClient.Do(request)
	f.ok(err)
	defer r.Body.Close()

	text, err := io.ReadAll(r.Body)
	f.ok(err)
	return response{r, string(text)}
}

// call sends a request such as "GET /api/v1/status?path=/" to the REST address, as u. The zero user
// is anonymous.
func (f *fixture) call(u user, line string, body []byte, headers ...string) response {
	f.Helper()
	if u.token.Secret != "" {
		headers = append(headers, "Authorization", "Bearer "+u.token.Secret)
	}
	method, path, _ := strings.Cut(line, " ")
	return f.send(method, "http://"+f.gateway.REST+path, body, headers...)
}

// expect fails the test unless r has the status, and its body contains all of the parts.
func (f *fixture) expect(r response, status int, parts ...string) response {
	f.Helper()
	good := r.StatusCode == status
	for _, part := range parts {
		good = good && strings.Contains(r.body, part)
	}
	if !good {
		f.Errorf("%s %s: got %d %.400s\nwant %d with %q",
			r.Request.Method, r.Request.URL.RequestURI(), r.StatusCode, r.body, status, parts)
	}
	return r
}

// stored returns the names in a directory of the root's under store.
func (f *fixture) stored(dir string) (names []string) {
	entries, err := os.ReadDir(filepath.Join(f.under, dir))
	f.ok(err)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// random returns n pseudo-random bytes that depend on seed.
func random(seed byte, n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}
