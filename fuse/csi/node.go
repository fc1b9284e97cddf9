package csi

import (
	"context"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/fuse/csi/mounter"
)

// Node implements the CSI node service. Staging a volume creates one FUSE mount, and publishing it
// binds that mount into a pod. The mounter does both, so this service needs no privileges and no
// credentials.
type Node struct {
	spec.UnimplementedNodeServer
	ID      string // the name of the Kubernetes node
	Mounter *mounter.Client
}

// NodeGetInfo implements spec.NodeServer.
func (n *Node) NodeGetInfo(context.Context, *spec.NodeGetInfoRequest) (*spec.NodeGetInfoResponse, error) {
	return &spec.NodeGetInfoResponse{NodeId: n.ID}, nil
}

// NodeGetCapabilities implements spec.NodeServer.
func (*Node) NodeGetCapabilities(
	context.Context, *spec.NodeGetCapabilitiesRequest,
) (*spec.NodeGetCapabilitiesResponse, error) {
	response := &spec.NodeGetCapabilitiesResponse{}
	for _, t := range []spec.NodeServiceCapability_RPC_Type{
		spec.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME, spec.NodeServiceCapability_RPC_GET_VOLUME_STATS,
		spec.NodeServiceCapability_RPC_VOLUME_MOUNT_GROUP,
	} {
		response.Capabilities = append(response.Capabilities, &spec.NodeServiceCapability{
			Type: &spec.NodeServiceCapability_Rpc{Rpc: &spec.NodeServiceCapability_RPC{Type: t}},
		})
	}
	return response, nil
}

// volumeRequest is a request to stage or to publish a volume.
type volumeRequest interface {
	GetVolumeId() string
	GetStagingTargetPath() string
	GetVolumeCapability() *spec.VolumeCapability
	GetVolumeContext() map[string]string
}

// volumeOf validates a request and returns the volume that it describes.
func volumeOf(r volumeRequest) (v mounter.Volume, err error) {
	capability := r.GetVolumeCapability()
	switch {
	case r.GetVolumeId() == "":
		return v, missing("volume ID")
	case capability == nil:
		return v, missing("volume capability")
	}

	if err := checkCapabilities(capability); err != nil {
		return v, err
	}
	if r.GetStagingTargetPath() == "" {
		return v, status.Error(codes.FailedPrecondition, "the request has no staging path: stage the volume first")
	}

	v = mounter.Volume{
		ID: r.GetVolumeId(), Point: r.GetStagingTargetPath(), Options: capability.GetMount().GetMountFlags(),
	}
	v.Directory, err = directoryOf(v.ID, r.GetVolumeContext())
	return v, err
}

// NodeStageVolume implements spec.NodeServer.
func (n *Node) NodeStageVolume(
	ctx context.Context, r *spec.NodeStageVolumeRequest,
) (*spec.NodeStageVolumeResponse, error) {
	if r.StagingTargetPath == "" {
		return nil, missing("staging path")
	}
	v, err := volumeOf(r)
	if err != nil {
		return nil, err
	}
	return &spec.NodeStageVolumeResponse{}, n.Mounter.Mount(ctx, v)
}

// NodePublishVolume implements spec.NodeServer.
func (n *Node) NodePublishVolume(
	ctx context.Context, r *spec.NodePublishVolumeRequest,
) (*spec.NodePublishVolumeResponse, error) {
	if r.TargetPath == "" {
		return nil, missing("target path")
	}
	v, err := volumeOf(r)
	if err != nil {
		return nil, err
	}
	target := mounter.Target{Path: r.TargetPath, ReadOnly: r.Readonly || readsOnly(r.VolumeCapability)}
	target.Group, err = groupOf(r.VolumeCapability)
	if err != nil {
		return nil, err
	}
	return &spec.NodePublishVolumeResponse{}, n.Mounter.Bind(ctx, v, target)
}

// NodeUnpublishVolume implements spec.NodeServer.
func (n *Node) NodeUnpublishVolume(
	ctx context.Context, r *spec.NodeUnpublishVolumeRequest,
) (*spec.NodeUnpublishVolumeResponse, error) {
	switch {
	case r.VolumeId == "":
		return nil, missing("volume ID")
	case r.TargetPath == "":
		return nil, missing("target path")
	}
	return &spec.NodeUnpublishVolumeResponse{}, n.Mounter.Unbind(ctx, r.VolumeId, r.TargetPath)
}

// NodeUnstageVolume implements spec.NodeServer.
func (n *Node) NodeUnstageVolume(
	ctx context.Context, r *spec.NodeUnstageVolumeRequest,
) (*spec.NodeUnstageVolumeResponse, error) {
	switch {
	case r.VolumeId == "":
		return nil, missing("volume ID")
	case r.StagingTargetPath == "":
		return nil, missing("staging path")
	}
	return &spec.NodeUnstageVolumeResponse{}, n.Mounter.Unmount(ctx, r.VolumeId, r.StagingTargetPath)
}

// NodeGetVolumeStats reports what df would: the tightest quota at or above the volume, or else the
// capacity of the cache.
func (n *Node) NodeGetVolumeStats(
	ctx context.Context, r *spec.NodeGetVolumeStatsRequest,
) (*spec.NodeGetVolumeStatsResponse, error) {
	switch {
	case r.VolumeId == "":
		return nil, missing("volume ID")
	case r.VolumePath == "":
		return nil, missing("volume path")
	}

	u, err := n.Mounter.Usage(ctx, r.VolumeId, r.VolumePath)
	if err != nil {
		return nil, err
	}

	return &spec.NodeGetVolumeStatsResponse{Usage: []*spec.VolumeUsage{
		{Unit: spec.VolumeUsage_BYTES, Total: u.Bytes.Total, Used: u.Bytes.Used, Available: u.Bytes.Available},
		{Unit: spec.VolumeUsage_INODES, Total: u.Inodes.Total, Used: u.Inodes.Used, Available: u.Inodes.Available},
	}}, nil
}
