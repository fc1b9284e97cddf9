package csi

import (
	"context"
	"path/filepath"

	"google.golang.org/grpc"
	kubelet "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"github.com/forebay/forebay/fuse/csi/mounter"
	"github.com/forebay/forebay/system/dfs"
)

// register announces the CSI socket at endpoint to the kubelet, until ctx ends or the kubelet
// refuses the plugin.
func (p *Plugin) register(ctx context.Context, endpoint string) error {
	l, err := mounter.Listen(filepath.Join(p.RegistrationDir, p.Name+"-reg.sock"))
	if err != nil {
		return err
	}

	r := &registration{plugin: p, endpoint: endpoint, failed: make(chan error, 1)}
	server := grpc.NewServer()
	kubelet.RegisterRegistrationServer(server, r)
	go func() { r.fail(server.Serve(l)) }()
	defer server.Stop()

	select {
	case <-ctx.Done():
		return nil
	case err := <-r.failed:
		return err
	}
}

// registration implements the service that the kubelet calls when it finds a new socket, and after
// each of its own restarts.
type registration struct {
	kubelet.UnimplementedRegistrationServer
	plugin   *Plugin
	endpoint string
	failed   chan error // holds the first failure
}

func (r *registration) fail(err error) {
	select {
	case r.failed <- err:
	default:
	}
}

func (r *registration) GetInfo(context.Context, *kubelet.InfoRequest) (*kubelet.PluginInfo, error) {
	return &kubelet.PluginInfo{
		Type: kubelet.CSIPlugin, Name: r.plugin.Name, Endpoint: r.endpoint, SupportedVersions: []string{"1.0.0"},
	}, nil
}

func (r *registration) NotifyRegistrationStatus(
	_ context.Context, s *kubelet.RegistrationStatus,
) (*kubelet.RegistrationStatusResponse, error) {
	if s.PluginRegistered {
		r.plugin.Log.Info("registered with the kubelet", "driver", r.plugin.Name)
	} else {
		r.fail(dfs.Errorf(dfs.Unavailable, "register with the kubelet", r.endpoint,
			"%s: check the chart's csi.kubeletDir, and see the kubelet's log", s.Error))
	}
	return &kubelet.RegistrationStatusResponse{}, nil
}
