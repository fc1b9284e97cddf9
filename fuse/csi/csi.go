// Package csi implements the Container Storage Interface (CSI), through which Kubernetes gives
// volumes to pods. docs/guide/kubernetes.md describes it for users.
//
// A volume is a directory of the namespace. The [Controller] creates, expands and deletes dynamic
// volumes. The [Node] service validates the kubelet's requests and passes them to package mounter,
// which runs in another process. Neither keeps state, so either can be restarted at any time.
package csi

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"path"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/system/dfs"
)

// DefaultName is the name under which the driver registers with Kubernetes.
const DefaultName = "csi.forebay.github.io"

// Plugin is a CSI plugin with one or both services.
type Plugin struct {
	Name, Version string
	Controller    *Controller
	Node          *Node
	Log           *slog.Logger

	// RegistrationDir is the kubelet's directory plugins_registry, or "" to skip the registration.
	RegistrationDir string
	// KubeletEndpoint is the path at which the kubelet sees the plugin's socket, if that differs.
	KubeletEndpoint string
}

// Serve answers requests on l until ctx ends. It cancels running requests, which the callers retry.
// It returns Unavailable if the kubelet refuses the registration.
func (p *Plugin) Serve(ctx context.Context, l net.Listener) error {
	server := grpc.NewServer(grpc.UnaryInterceptor(p.intercept))
	spec.RegisterIdentityServer(server, identity{plugin: p})
	if p.Controller != nil {
		spec.RegisterControllerServer(server, p.Controller)
	}
	if p.Node != nil {
		spec.RegisterNodeServer(server, p.Node)
	}

	group, ctx := errgroup.WithContext(ctx)
	defer context.AfterFunc(ctx, server.Stop)()

	if p.RegistrationDir != "" {
		group.Go(func() error { return p.register(ctx, cmp.Or(p.KubeletEndpoint, l.Addr().String())) })
	}

	group.Go(func() error {
		if err := server.Serve(l); ctx.Err() == nil {
			return err
		}
		return nil
	})
	return group.Wait()
}

// intercept gives each error a gRPC code, and logs it. It does not log requests, because they can
// contain secrets.
func (p *Plugin) intercept(
	ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler,
) (any, error) {
	response, err := handler(ctx, request)
	if err == nil {
		return response, nil
	}
	p.Log.Warn("a CSI request failed", "method", path.Base(info.FullMethod), "error", err)
	if _, ok := err.(interface{ GRPCStatus() *status.Status }); ok {
		return nil, err
	}
	return nil, status.Error(codeOf(dfs.KindOf(err)), err.Error())
}

// codeOf returns the code that the CSI specification prescribes for a kind of error.
func codeOf(kind dfs.Kind) codes.Code {
	switch kind {
	case dfs.InvalidArgument, dfs.NameTooLong:
		return codes.InvalidArgument
	case dfs.NotFound:
		return codes.NotFound
	case dfs.AlreadyExists:
		return codes.AlreadyExists
	case dfs.PermissionDenied, dfs.Unauthenticated:
		return codes.PermissionDenied
	case dfs.Conflict, dfs.NotEmpty, dfs.NotDirectory, dfs.ReadOnly, dfs.Stale:
		return codes.FailedPrecondition
	case dfs.NoSpace, dfs.QuotaExceeded, dfs.ResourceExhausted:
		return codes.ResourceExhausted
	case dfs.Unavailable, dfs.NotLeader, dfs.SessionExpired, dfs.UnderStore:
		return codes.Unavailable
	case dfs.DeadlineExceeded:
		return codes.DeadlineExceeded
	case dfs.Canceled:
		return codes.Canceled
	}
	return codes.Internal
}

// missing returns the error for a required field that a request lacks.
func missing(field string) error {
	return status.Errorf(codes.InvalidArgument, "the request has no %s", field)
}

// identity implements the CSI identity service.
type identity struct {
	spec.UnimplementedIdentityServer
	plugin *Plugin
}

func (i identity) GetPluginInfo(context.Context, *spec.GetPluginInfoRequest) (*spec.GetPluginInfoResponse, error) {
	return &spec.GetPluginInfoResponse{Name: i.plugin.Name, VendorVersion: i.plugin.Version}, nil
}

// GetPluginCapabilities describes the driver as a whole, as the specification requires, whichever
// services this process runs.
func (identity) GetPluginCapabilities(
	context.Context, *spec.GetPluginCapabilitiesRequest,
) (*spec.GetPluginCapabilitiesResponse, error) {
	return &spec.GetPluginCapabilitiesResponse{Capabilities: []*spec.PluginCapability{
		{Type: &spec.PluginCapability_Service_{
			Service: &spec.PluginCapability_Service{Type: spec.PluginCapability_Service_CONTROLLER_SERVICE},
		}},
		{Type: &spec.PluginCapability_VolumeExpansion_{
			VolumeExpansion: &spec.PluginCapability_VolumeExpansion{Type: spec.PluginCapability_VolumeExpansion_ONLINE},
		}},
	}}, nil
}

// Probe always succeeds, because restarting the plugin would repair neither the cluster nor the
// mounter.
func (identity) Probe(context.Context, *spec.ProbeRequest) (*spec.ProbeResponse, error) {
	return &spec.ProbeResponse{}, nil
}
