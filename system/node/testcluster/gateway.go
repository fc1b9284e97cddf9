package testcluster

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"time"
)

// Gateway is a gateway process. Its Address is that of its metrics and health checks.
type Gateway struct {
	*Node
	S3, REST string // addresses, as HOST:PORT
}

// Gateway starts a gateway and waits until it serves. settings are additional KEY=VALUE pairs.
// Gateway must not be called concurrently with other methods.
func (c *Cluster) Gateway(ctx context.Context, name string, settings ...string) (*Gateway, error) {
	ports, err := freePorts(3)
	if err != nil {
		return nil, err
	}

	n := &Node{Name: name, Role: "gateway", Address: ports[2], cluster: c, log: filepath.Join(c.cfg.Dir, name+".log")}
	n.args = []string{"gateway", "--master", strings.Join(c.Masters(), ",")}
	for _, setting := range append([]string{
		"gateway.s3.address=" + ports[0], "gateway.rest.address=" + ports[1], "gateway.http.address=" + ports[2],
	}, settings...) {
		n.args = append(n.args, "--set", setting)
	}

	if err := n.Start(); err != nil {
		return nil, err
	}

	c.register(n)
	g := &Gateway{n, ports[0], ports[1]}
	return g, g.Ready(ctx)
}

// Ready waits until the gateway can reach the cluster. It fails at once if the process has exited.
func (g *Gateway) Ready(ctx context.Context) error {
	for {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+g.Address+"/readyz", nil)
		if err != nil {
			return err
		}

		if response, err := http.DefaultClient.Do(request); err == nil {
			if _ = response.Body.Close(); response.StatusCode == http.StatusOK {
				return nil
			}
		}

		if g.exited() {
			return fmt.Errorf("%s exited unexpectedly; its log:\n%s", g.Name, g.Log(20))
		}
		if err := g.cluster.h.Sleep(ctx, 10*time.Millisecond); err != nil {
			return fmt.Errorf("%s does not serve: %w; its log:\n%s", g.Name, err, g.Log(20))
		}
	}
}
