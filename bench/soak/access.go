package soak

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

const (
	user   = "soak" // an ordinary user, who owns all files
	bucket = "soak" // the top-level directory
)

// access is one way to reach the files. An operation that the interface lacks is nil. read returns
// fs.ErrNotExist for a missing file. write, rename and copy replace their target.
type access struct {
	name   string
	weight int // relative frequency of use
	// partialWrites is set if a failed write may leave a prefix of the new content.
	partialWrites bool

	read         func(ctx context.Context, path string) ([]byte, error)
	write        func(ctx context.Context, path string, data []byte) error
	remove       func(ctx context.Context, path string) error
	rename, copy func(ctx context.Context, source, target string) error
}

// connect creates the user's credentials and returns all interfaces, the Go client first. The Go
// client, REST and WebHDFS use a token, S3 an access key, and the others a certificate.
func (r *run) connect(ctx context.Context) (all []*access, closeAll func(), err error) {
	asAdmin := command(r.cluster.CLI())
	token, err := asAdmin.run(ctx, nil, "auth", "token", "create", user)
	if err != nil {
		return nil, nil, err
	}

	token = bytes.TrimSpace(token)
	key, err := asAdmin.run(ctx, nil, "auth", "key", "create", user)
	if err != nil {
		return nil, nil, err
	}

	var id, secret string
	if _, err := fmt.Sscanf(string(key), "AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s", &id, &secret); err != nil {
		return nil, nil, fmt.Errorf("parse the access key: %w", err)
	}

	certs, err := r.cluster.Certs("user/" + user)
	if err != nil {
		return nil, nil, err
	}

	ca, err := os.ReadFile(filepath.Join(certs, "ca.crt"))
	if err != nil {
		return nil, nil, err
	}

	onlyCA := filepath.Join(r.dir, "certs", "token")
	err = errors.Join(os.Mkdir(onlyCA, 0o700), os.WriteFile(filepath.Join(onlyCA, "ca.crt"), ca, 0o600))
	if err != nil {
		return nil, nil, err
	}

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, MaxIdleConnsPerHost: r.writers()}

	asUser := command{r.Binary, "--master", strings.Join(r.cluster.Masters(), ","), "--certs", certs}
	all = append(all, asUser.files(), asUser.jobs())
	for _, g := range r.gateways {
		s3, err := minio.NewCore(g.S3, &minio.Options{
			Creds: credentials.NewStaticV4(id, secret, ""), Secure: true, Transport: transport, Region: "us-east-1",
			MaxRetries: 1,
		})
		if err != nil {
			return nil, nil, err
		}
		h := httpClient{&http.Client{Transport: transport}, "https://" + g.REST, string(token)}
		all = append(all, s3Access(s3), h.rest(), h.webHDFS())
	}

	for _, m := range r.mounts {
		all = append(all, fuseAccess(m.Point()))
	}

	c, err := client.New(client.Config{
		Masters: r.cluster.Masters(), Credentials: client.Credentials{Dir: onlyCA, Token: string(token)},
	})
	if err != nil {
		return nil, nil, err
	}

	return append([]*access{goAccess(c, persistentTypes...)}, all...), func() {
		transport.CloseIdleConnections()
		_ = c.Close() // No write is in progress.
	}, nil
}

func isIncomplete(err error) bool { return dfs.IsKind(err, dfs.Incomplete) }

// persistentTypes lists the write types that reach the under store.
var persistentTypes = []dfs.WriteType{dfs.WriteCacheThrough, dfs.WriteAsyncThrough, dfs.WriteThrough}

// goAccess returns the interface of the Go client, which writes with each of the types.
func goAccess(c *client.Client, types ...dfs.WriteType) *access {
	return &access{
		name: "Go client", weight: 40,
		read: func(ctx context.Context, path string) ([]byte, error) { return c.ReadFile(ctx, path) },
		write: func(ctx context.Context, path string, data []byte) error {
			return c.WriteFile(ctx, path, data, client.WithOverwrite(), client.WithParents(),
				client.WithWriteType(types[len(data)%len(types)]))
		},
		remove: func(ctx context.Context, path string) error { return c.Remove(ctx, path, client.RemoveOptions{}) },
		rename: func(ctx context.Context, source, target string) error { return c.Rename(ctx, source, target) },
		copy: func(ctx context.Context, source, target string) error {
			return c.Copy(ctx, source, target, client.WithOverwrite())
		},
	}
}

// command is the beginning of a command line of forebay.
type command []string

// run returns the standard output of the command with more arguments.
func (c command) run(ctx context.Context, input []byte, args ...string) ([]byte, error) {
	const exitNotFound = 3
	cmd := exec.CommandContext(ctx, c[0], slices.Concat(c[1:], args)...)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "FOREBAY_") })
	cmd.Stdin = bytes.NewReader(input)
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		if exit.ExitCode() == exitNotFound {
			err = fs.ErrNotExist
		}
		return nil, fmt.Errorf("forebay %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(exit.Stderr))
	}
	return out, err
}

func (c command) do(ctx context.Context, args ...string) error {
	_, err := c.run(ctx, nil, args...)
	return err
}

// files returns the interface of forebay fs. It is used rarely, because starting a process costs
// much more than the operation.
func (c command) files() *access {
	return &access{
		name: "command line", weight: 3,
		read: func(ctx context.Context, path string) ([]byte, error) { return c.run(ctx, nil, "fs", "cat", path) },
		write: func(ctx context.Context, path string, data []byte) error {
			_, err := c.run(ctx, data, "fs", "put", "-f", "-", path)
			return err
		},
		remove: func(ctx context.Context, path string) error { return c.do(ctx, "fs", "rm", path) },
		rename: func(ctx context.Context, from, to string) error { return c.do(ctx, "fs", "mv", "-f", from, to) },
		copy:   func(ctx context.Context, from, to string) error { return c.do(ctx, "fs", "cp", "-f", from, to) },
	}
}

// jobs returns an interface that submits a job for each operation and waits for it.
func (c command) jobs() *access {
	submit := func(ctx context.Context, args ...string) error {
		id, err := c.run(ctx, nil, slices.Concat([]string{"fs"}, args, []string{"--background"})...)
		if err != nil {
			return err
		}
		return c.do(ctx, "job", "watch", string(bytes.TrimSpace(id)))
	}

	return &access{
		name: "jobs", weight: 6,
		remove: func(ctx context.Context, path string) error { return submit(ctx, "rm", "-r", path) },
		rename: func(ctx context.Context, from, to string) error { return submit(ctx, "mv", "-f", from, to) },
		copy: func(ctx context.Context, from, to string) error {
			if err := submit(ctx, "cp", "-f", from, to); err != nil {
				return err
			}
			return submit(ctx, "load", to)
		},
	}
}

func fuseAccess(point string) *access {
	return &access{
		name: "FUSE", weight: 20, partialWrites: true,
		read: func(_ context.Context, path string) ([]byte, error) { return os.ReadFile(point + path) },
		write: func(_ context.Context, path string, data []byte) error {
			return os.WriteFile(point+path, data, 0o644)
		},
		remove: func(_ context.Context, path string) error { return os.Remove(point + path) },
		rename: func(_ context.Context, source, target string) error { return os.Rename(point+source, point+target) },
	}
}

func s3Access(c *minio.Core) *access {
	key := func(path string) string { return strings.TrimPrefix(path, "/"+bucket+"/") }
	return &access{
		name: "S3", weight: 12,
		read: func(ctx context.Context, path string) ([]byte, error) {
			body, _, _, err := c.GetObject(ctx, bucket, key(path), minio.GetObjectOptions{})
			if minio.ToErrorResponse(err).Code == minio.NoSuchKey {
				return nil, fs.ErrNotExist
			} else if err != nil {
				return nil, err
			}
			defer body.Close()
			return io.ReadAll(body)
		},
		write: func(ctx context.Context, path string, data []byte) error {
			_, err := c.Client.PutObject(ctx, bucket, key(path), bytes.NewReader(data), int64(len(data)),
				minio.PutObjectOptions{PartSize: 5 << 20})
			return err
		},
		remove: func(ctx context.Context, path string) error {
			return c.RemoveObject(ctx, bucket, key(path), minio.RemoveObjectOptions{})
		},
		copy: func(ctx context.Context, source, target string) error {
			_, err := c.Client.CopyObject(ctx, minio.CopyDestOptions{Bucket: bucket, Object: key(target)},
				minio.CopySrcOptions{Bucket: bucket, Object: key(source)})
			return err
		},
	}
}

// httpClient sends requests with a bearer token to one gateway.
type httpClient struct {
	client      *http.Client
	base, token string
}

// call returns the body of a successful response.
func (h httpClient) call(ctx context.Context, method, target string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, h.base+target, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}

	request.Header.Set("Authorization", "Bearer "+h.token)
	response, err := h.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	data, err := io.ReadAll(response.Body)
	if response.StatusCode == http.StatusNotFound {
		return nil, fmt.Errorf("%w: %s", fs.ErrNotExist, data)
	} else if response.StatusCode/100 != 2 {
		return nil, fmt.Errorf("%s: %s", response.Status, data)
	}
	return data, err
}

// do is like call for a change. WebHDFS reports some failures only in the body.
func (h httpClient) do(ctx context.Context, method, target string, body []byte) error {
	data, err := h.call(ctx, method, target, body)
	if bytes.Contains(data, []byte(`"boolean":false`)) {
		return fmt.Errorf("%s %s returned false", method, target)
	}
	return err
}

func (h httpClient) rest() *access {
	files := func(path string) string { return "/api/v1/files?path=" + url.QueryEscape(path) }
	return &access{
		name: "REST", weight: 10,
		read: func(ctx context.Context, path string) ([]byte, error) {
			return h.call(ctx, http.MethodGet, files(path), nil)
		},
		write: func(ctx context.Context, path string, data []byte) error {
			return h.do(ctx, http.MethodPut, files(path), data)
		},
		remove: func(ctx context.Context, path string) error { return h.do(ctx, http.MethodDelete, files(path), nil) },
		rename: func(ctx context.Context, source, target string) error {
			query := url.Values{"path": {source}, "target": {target}, "replace": {"true"}}
			return h.do(ctx, http.MethodPost, "/api/v1/rename?"+query.Encode(), nil)
		},
	}
}

func (h httpClient) webHDFS() *access {
	op := func(path, query string) string { return "/webhdfs/v1" + path + "?op=" + query }
	return &access{
		name: "WebHDFS", weight: 10,
		read: func(ctx context.Context, path string) ([]byte, error) {
			return h.call(ctx, http.MethodGet, op(path, "OPEN"), nil)
		},
		write: func(ctx context.Context, path string, data []byte) error {
			return h.do(ctx, http.MethodPut, op(path, "CREATE&overwrite=true&data=true"), data)
		},
		remove: func(ctx context.Context, path string) error {
			return h.do(ctx, http.MethodDelete, op(path, "DELETE"), nil)
		},
		rename: func(ctx context.Context, source, target string) error {
			return h.do(ctx, http.MethodPut,
				op(source, "RENAME&renameoptions=OVERWRITE&destination="+url.QueryEscape(target)), nil)
		},
	}
}
