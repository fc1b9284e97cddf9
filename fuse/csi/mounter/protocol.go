package mounter

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"syscall"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/trust"
)

// The protocol is JSON over HTTP: each call posts a request to /v1/METHOD and gets a response. A
// mounter is replaced much less often than the node plugin that calls it, so never change the
// meaning of a field.

// maxMessageBytes limits the size of a request or response.
const maxMessageBytes = 4 << 20

// Volume describes the FUSE mount of a volume on this node.
type Volume struct {
	ID        string   `json:"id"`
	Directory dfs.Path `json:"directory"` // in the namespace
	Point     string   `json:"point"`     // the local mount point, which CSI calls the staging path
	Options   []string `json:"options"`   // see CheckOptions
}

// Target describes a bind mount of a volume for one pod.
type Target struct {
	Path     string `json:"path"`
	ReadOnly bool   `json:"readOnly"`
	Group    int    `json:"-"` // the pod's fsGroup, or 0; see UnclaimedMode
}

// Status describes a volume and the bind mounts that it should have.
type Status struct {
	Volume
	Targets []Target `json:"targets"`
	Problem string   `json:"problem,omitempty"` // why a pod cannot use the volume
}

// Usage is the result of statfs(2) for a volume.
type Usage struct {
	Bytes  Amount `json:"bytes"`
	Inodes Amount `json:"inodes"`
}

// Amount is the size and usage of a resource.
type Amount struct {
	Total     int64 `json:"total"`
	Used      int64 `json:"used"`
	Available int64 `json:"available"`
}

type request struct {
	Volume Volume `json:"volume"`
	Target Target `json:"target"`
	Group  int    `json:"group,omitempty"` // Target.Group, which is not part of a volume's record
}

type response struct {
	Error   *failure `json:"error,omitempty"`
	Usage   Usage    `json:"usage,omitzero"`
	Volumes []Status `json:"volumes,omitempty"`
}

type failure struct {
	Kind   dfs.Kind `json:"kind"`
	Op     string   `json:"op"`
	Path   string   `json:"path"`
	Detail string   `json:"detail"`
}

// Listen listens on a Unix socket that only this user can connect to. It replaces the socket of a
// process that has died, but not a socket in use or any other file.
func Listen(path string) (net.Listener, error) {
	if err := trust.CheckPath(path); err != nil {
		return nil, dfs.Errorf(dfs.Unavailable, "listen on", path, "%v", err)
	}

	if info, err := os.Lstat(path); err == nil && info.Mode().Type() == os.ModeSocket {
		conn, err := net.DialTimeout("unix", path, time.Second)
		if err == nil {
			_ = conn.Close()
		} else if errors.Is(err, syscall.ECONNREFUSED) {
			_ = os.Remove(path) // If this fails, so does net.Listen.
		}
	}

	umask := syscall.Umask(0o077)
	l, err := net.Listen("unix", path)
	syscall.Umask(umask)
	if err != nil {
		return nil, dfs.Errorf(dfs.Unavailable, "listen on", path,
			"%v: check that the directory exists, and that no other process uses the socket", err)
	}
	return l, nil
}

// handler returns the server's side of the protocol.
func (m *Mounter) handler() http.Handler {
	mux := http.NewServeMux()
	handle := func(method string, do func(context.Context, request, *response) error) {
		mux.HandleFunc("POST /v1/"+method, func(w http.ResponseWriter, r *http.Request) {
			var in request
			var out response
			err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxMessageBytes)).Decode(&in)
			if err == nil {
				err = do(r.Context(), in, &out)
			}

			if e, ok := errors.AsType[*dfs.Error](err); ok {
				out.Error = &failure{e.Kind, e.Op, e.Path, dfs.DetailOf(e)}
			} else if err != nil {
				out.Error = &failure{dfs.KindOf(err), method + " volume", in.Volume.ID, err.Error()}
			}
			_ = json.NewEncoder(w).Encode(out) // If the caller has gone, it will retry.
		})
	}

	handle("mount", func(ctx context.Context, r request, _ *response) error { return m.mount(ctx, r.Volume, nil) })
	handle("bind", func(ctx context.Context, r request, _ *response) error {
		if err := m.mount(ctx, r.Volume, &r.Target); err != nil {
			return err
		}
		return m.claimForGroup(ctx, r)
	})
	handle("unbind", func(ctx context.Context, r request, _ *response) error {
		return m.unbind(ctx, r.Volume.ID, r.Target.Path)
	})
	handle("unmount", func(ctx context.Context, r request, _ *response) error {
		return m.unmount(ctx, r.Volume.ID, r.Volume.Point)
	})
	handle("usage", func(ctx context.Context, r request, out *response) (err error) {
		out.Usage, err = m.usage(ctx, r.Volume.ID, r.Target.Path)
		return err
	})

	handle("list", func(ctx context.Context, _ request, out *response) (err error) {
		out.Volumes, err = m.list(ctx)
		return err
	})
	return mux
}

// Client calls a mounter. It is safe for concurrent use, and all of its methods are idempotent.
type Client struct {
	socket string
	http   http.Client
}

// NewClient returns a client of the mounter that listens on socket. It connects for each call.
func NewClient(socket string) *Client {
	return &Client{socket: socket, http: http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			if err := trust.CheckPath(socket); err != nil {
				return nil, err
			}
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
	}}}
}

// Mount creates the FUSE mount of v. It returns AlreadyExists if v is mounted with other settings.
func (c *Client) Mount(ctx context.Context, v Volume) error {
	_, err := c.call(ctx, "mount", request{Volume: v})
	return err
}

// Bind is like Mount, but also creates the directory t.Path and binds the FUSE mount there.
func (c *Client) Bind(ctx context.Context, v Volume, t Target) error {
	_, err := c.call(ctx, "bind", request{v, t, t.Group})
	return err
}

// Unbind undoes Bind for one target. It returns Conflict if that mount is in use, or if the
// directory under it is not empty.
func (c *Client) Unbind(ctx context.Context, id, target string) error {
	_, err := c.call(ctx, "unbind", request{Volume: Volume{ID: id}, Target: Target{Path: target}})
	return err
}

// Unmount undoes Mount. It returns Conflict if the volume has targets or is in use.
func (c *Client) Unmount(ctx context.Context, id, point string) error {
	_, err := c.call(ctx, "unmount", request{Volume: Volume{ID: id, Point: point}})
	return err
}

// Usage returns the usage of a volume, or NotFound unless path is its mount point or a target.
func (c *Client) Usage(ctx context.Context, id, path string) (Usage, error) {
	out, err := c.call(ctx, "usage", request{Volume: Volume{ID: id}, Target: Target{Path: path}})
	return out.Usage, err
}

// List probes all volumes, which takes up to ten seconds, and returns them sorted by ID.
func (c *Client) List(ctx context.Context) ([]Status, error) {
	out, err := c.call(ctx, "list", request{})
	return out.Volumes, err
}

func (c *Client) call(ctx context.Context, method string, in request) (out response, err error) {
	body, err := json.Marshal(in)
	if err != nil {
		return out, err
	}

	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://mounter/v1/"+method, bytes.NewReader(body))
	if err != nil {
		return out, err
	}

	reply, err := c.http.Do(r)
	if err == nil {
		defer reply.Body.Close()
		err = json.NewDecoder(io.LimitReader(reply.Body, maxMessageBytes)).Decode(&out)
	}

	switch e := out.Error; {
	case err != nil && ctx.Err() != nil:
		return out, dfs.Wrap(ctx.Err(), method+" volume", in.Volume.ID)
	case err != nil:
		return out, dfs.Errorf(dfs.Unavailable, "call the mounter at", c.socket,
			"%v: check that the mounter's pod is running on this node", err)
	case e != nil:
		return out, dfs.Errorf(e.Kind, e.Op, e.Path, "%s", e.Detail)
	}
	return out, nil
}
