package csi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"sync"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/fuse/csi/mounter"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
)

const (
	// markXattr holds the settings of a directory that the controller has created. A FUSE mount
	// offers only the prefixes "user." and "trusted.", so pods cannot change it.
	markXattr = "forebay.csi.volume"
	// pendingPrefix starts the name of the directory in which a volume is prepared.
	pendingPrefix = ".csi-pending-"
)

// Controller implements the CSI controller service. A dynamic volume is a directory with a quota,
// and its ID contains its path; see volumeID.
//
// The controller expands and deletes only a directory whose mark names that directory's own path.
// It never marks a directory that already exists. To make creation atomic, it prepares the
// directory under another name and then renames it.
type Controller struct {
	spec.UnimplementedControllerServer
	client *client.Client
	busy   sync.Map // the paths of the volumes that a request is changing
}

// NewController returns a controller that acts as root, which quotas require. The credential of c
// needs the role gateway or admin.
func NewController(c *client.Client) *Controller {
	return &Controller{client: hostclient.NoFollow(c).As(dfs.Identity{User: "root", Groups: []string{"root"}})}
}

// settings are the properties of a dynamic volume that never change. They are stored as its mark.
type settings struct {
	Path   dfs.Path `json:"path"`
	Mode   uint32   `json:"mode"`
	Owner  string   `json:"owner"`
	Group  string   `json:"group"`
	Inodes int64    `json:"inodes,omitempty"`
}

// plainName matches the volume names that are used as directory names. Kubernetes generates only
// such names. Others are hashed, into names that cannot match because of their underscore.
var plainName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9.-]{0,127}$`)

// parseParameters returns the settings of a new volume from the parameters of its storage class.
func parseParameters(name string, parameters map[string]string) (settings, error) {
	s := settings{Mode: mounter.UnclaimedMode, Owner: "root", Group: "root"}
	parent := dfs.Path("/volumes")
	for _, key := range slices.Sorted(maps.Keys(parameters)) {
		var err error
		var n uint64
		value, want := parameters[key], ""
		switch key {
		case "parent":
			parent, err = dfs.ParsePath(value)
			want = "an absolute path without . or .."
		case "mode":
			n, err = strconv.ParseUint(value, 8, 12)
			s.Mode, want = uint32(n), "an octal mode such as 2770"
		case "inodes":
			n, err = strconv.ParseUint(value, 10, 63)
			s.Inodes, want = int64(n), "a number of files and directories"
		case "owner":
			s.Owner = cmp.Or(value, s.Owner)
		case "group":
			s.Group = cmp.Or(value, s.Group)
		default:
			if !addedByKubernetes(key) {
				return s, dfs.Errorf(dfs.InvalidArgument, "read the storage class parameter", key,
					"unknown parameter: use parent, mode, owner, group or inodes")
			}
		}

		if err != nil {
			return s, dfs.Errorf(dfs.InvalidArgument, "read the storage class parameter", key, "want %s, not %q",
				want, value)
		}
	}

	if !plainName.MatchString(name) {
		name = fmt.Sprintf("volume_%x", sha256.Sum256([]byte(name)))
	}

	s.Path = parent.Join(name)
	return s, nil
}

// markOf returns the settings of the directory at path, and whether the controller created it
// there. The controller records the path in an extended attribute, so a directory that was copied
// or renamed from a volume is not taken for one.
func markOf(path dfs.Path, dir *dfs.FileStatus) (s settings, ok bool) {
	ok = dir.IsDir() && !dir.MountPoint && json.Unmarshal(dir.Xattr[markXattr], &s) == nil && s.Path == path
	return s, ok
}

// quotaFor returns the quota for a requested capacity. A result of 0 means no limit.
func quotaFor(r *spec.CapacityRange) (int64, error) {
	required := r.GetRequiredBytes()
	limit := r.GetLimitBytes()
	if required < 0 || limit < 0 || (limit > 0 && required > limit) {
		return 0, status.Errorf(codes.InvalidArgument, "invalid capacity range from %d to %d bytes", required, limit)
	}
	return cmp.Or(required, limit), nil
}

// satisfies reports whether a quota is within r.
func satisfies(quota int64, r *spec.CapacityRange) bool {
	if quota == 0 {
		return r.GetLimitBytes() == 0
	}
	return quota >= r.GetRequiredBytes() && (r.GetLimitBytes() == 0 || quota <= r.GetLimitBytes())
}

// lock reserves a volume for one request. It returns Aborted, which callers retry, if another
// request has reserved it.
func (c *Controller) lock(path dfs.Path) (unlock func(), err error) {
	if _, busy := c.busy.LoadOrStore(path, nil); busy {
		return nil, status.Errorf(codes.Aborted, "another request is changing volume %s: try again", path)
	}
	return func() { c.busy.Delete(path) }, nil
}

// ControllerGetCapabilities implements spec.ControllerServer.
func (*Controller) ControllerGetCapabilities(
	context.Context, *spec.ControllerGetCapabilitiesRequest,
) (*spec.ControllerGetCapabilitiesResponse, error) {
	response := &spec.ControllerGetCapabilitiesResponse{}
	for _, t := range []spec.ControllerServiceCapability_RPC_Type{
		spec.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME, spec.ControllerServiceCapability_RPC_EXPAND_VOLUME,
	} {
		response.Capabilities = append(response.Capabilities, &spec.ControllerServiceCapability{
			Type: &spec.ControllerServiceCapability_Rpc{Rpc: &spec.ControllerServiceCapability_RPC{Type: t}},
		})
	}
	return response, nil
}

// CreateVolume implements spec.ControllerServer.
func (c *Controller) CreateVolume(
	ctx context.Context, r *spec.CreateVolumeRequest,
) (*spec.CreateVolumeResponse, error) {
	switch {
	case r.Name == "":
		return nil, missing("name")
	case len(r.VolumeCapabilities) == 0:
		return nil, missing("volume capabilities")
	case r.VolumeContentSource != nil || len(r.MutableParameters) > 0:
		return nil, status.Error(codes.InvalidArgument, "snapshots, clones and mutable parameters are not supported")
	}

	want, parametersErr := parseParameters(r.Name, r.Parameters)
	quota, quotaErr := quotaFor(r.CapacityRange)
	if err := cmp.Or(checkCapabilities(r.VolumeCapabilities...), parametersErr, quotaErr); err != nil {
		return nil, err
	}

	unlock, err := c.lock(want.Path)
	if err != nil {
		return nil, err
	}
	defer unlock()

	mount, err := c.mountOf(ctx, want.Path)
	if err != nil {
		return nil, err
	}

	if err := c.removePending(ctx, want.Path); err != nil {
		return nil, err
	}

	dir, err := c.client.Stat(ctx, string(want.Path))
	if dfs.IsKind(err, dfs.NotFound) {
		err = c.create(ctx, want, quota)
	} else if err == nil {
		quota, err = c.checkExisting(ctx, dir, want, r.CapacityRange)
	}

	if err != nil {
		return nil, err
	}
	if err := c.checkSameMount(ctx, want.Path, mount); err != nil {
		return nil, err
	}

	id := volumeID(mount, want.Path)
	return &spec.CreateVolumeResponse{Volume: &spec.Volume{VolumeId: id, CapacityBytes: quota}}, nil
}

// mountOf returns the under-store mount that contains path, which need not exist.
func (c *Controller) mountOf(ctx context.Context, path dfs.Path) (admin.Mount, error) {
	mounts, err := admin.For(c.client).Mounts(ctx)
	deepest := admin.Mount{Path: dfs.Root}
	for _, m := range mounts {
		if m.Path.Contains(path) && deepest.Path.Contains(m.Path) {
			deepest = m
		}
	}
	return deepest, err
}

// checkSameMount returns Aborted, which callers retry, if path is no longer in the given mount.
func (c *Controller) checkSameMount(ctx context.Context, path dfs.Path, before admin.Mount) error {
	now, err := c.mountOf(ctx, path)
	if err == nil && now.ID != before.ID {
		return status.Errorf(codes.Aborted, "the under store of volume %s has changed: try again", path)
	}
	return err
}

// checkExisting returns the quota of dir if an earlier attempt of the same request created it, and
// otherwise AlreadyExists.
func (c *Controller) checkExisting(
	ctx context.Context, dir *dfs.FileStatus, want settings, capacity *spec.CapacityRange,
) (quota int64, err error) {
	have, ok := markOf(want.Path, dir)
	if !ok || dir.Owner != have.Owner { // Any user can put a mark on a directory of their own.
		return 0, dfs.Errorf(dfs.AlreadyExists, "create volume", string(want.Path),
			"the path exists, and the driver did not create it: rename it, or use it as a static volume")
	}

	usage, err := admin.For(c.client).KnownUsage(ctx, want.Path)
	if err == nil && (have != want || !satisfies(usage.QuotaBytes, capacity)) {
		err = dfs.Errorf(dfs.AlreadyExists, "create volume", string(want.Path),
			"the volume exists with another capacity or other parameters: choose another name")
	}
	return usage.GetQuotaBytes(), err
}

// create prepares a volume's directory under a temporary name, and then renames it into place. An
// error can leave the temporary directory behind, so call removePending before a retry.
func (c *Controller) create(ctx context.Context, s settings, quota int64) error {
	// Do not create the parent's ancestors. A missing one is probably an under store that is not
	// mounted yet, and the volume would end up in another store.
	parent := s.Path.Parent()
	_, err := c.client.Stat(ctx, string(parent))
	if dfs.IsKind(err, dfs.NotFound) {
		err = c.client.Mkdir(ctx, string(parent), client.WithMode(0o711))
	}

	if dfs.IsKind(err, dfs.NotFound) {
		return dfs.Errorf(dfs.Conflict, "create volume", string(s.Path),
			"%s does not exist: create it, or mount an under store there", parent.Parent())
	} else if err != nil && !dfs.IsKind(err, dfs.AlreadyExists) {
		return err
	}

	// The owner creates the directory, because a change of owner fails in a directory store unless
	// the servers run as root. The parent must therefore be writable by every user.
	dir := pendingPath(s.Path)
	owner := dfs.Identity{User: s.Owner, Groups: []string{s.Group}}
	if err := c.client.Mkdir(ctx, string(dir.Parent()), client.WithMode(0o700)); err != nil {
		return err
	}

	// This also clears an inherited setgid bit, which would override the group.
	if err := c.client.SetAttr(ctx, string(dir.Parent()), client.Attributes{Mode: new(uint32(0o1733))}); err != nil {
		return err
	}
	if err := c.client.As(owner).Mkdir(ctx, string(dir), client.WithMode(s.Mode)); err != nil {
		return err
	}

	mark, err := json.Marshal(s)
	if err != nil {
		return err
	}

	if err := c.client.SetXattr(ctx, string(dir), markXattr, mark, client.XattrAny); err != nil {
		return err
	}
	if err := admin.For(c.client).SetQuota(ctx, dir, &s.Inodes, &quota); err != nil {
		return err
	}
	if err := c.client.Rename(ctx, string(dir), string(s.Path), client.WithNoReplace()); err != nil {
		_ = c.removePending(ctx, s.Path) // Report the first error.
		return err
	}
	return c.removePending(ctx, s.Path)
}

// pendingPath returns the path at which the volume at path is prepared.
func pendingPath(path dfs.Path) dfs.Path {
	return path.Parent().Join(pendingPrefix + path.Name()).Join("volume")
}

// removePending removes the directories in which a volume was prepared, which must be empty.
func (c *Controller) removePending(ctx context.Context, path dfs.Path) error {
	for _, dir := range []dfs.Path{pendingPath(path), pendingPath(path).Parent()} {
		err := c.client.Remove(ctx, string(dir), client.RemoveOptions{DirectoryOnly: true})
		if err != nil && !dfs.IsKind(err, dfs.NotFound) {
			return err
		}
	}
	return nil
}

// find returns the directory of a dynamic volume, and locks the volume. It returns NotFound if
// nothing has that ID, and Conflict for a path that the controller did not create or that is now in
// another under store.
func (c *Controller) find(ctx context.Context, op, id string) (dir *dfs.FileStatus, unlock func(), err error) {
	path, err := dfs.ParsePath(withoutHash(id))
	if err != nil {
		return nil, nil, dfs.Errorf(dfs.NotFound, op, id, "the ID is not that of a dynamic volume")
	}

	unlock, err = c.lock(path)
	if err != nil {
		return nil, nil, err
	}

	dir, err = c.client.Stat(ctx, string(path))
	if err == nil {
		_, err = c.checkStore(ctx, op, id, path)
	}

	if err == nil {
		if _, ok := markOf(path, dir); ok {
			return dir, unlock, nil
		}
		err = dfs.Errorf(dfs.Conflict, op, id, "the path lacks the driver's mark, so it may belong to another "+
			"program: change it with 'forebay fs', and give its PersistentVolume the reclaim policy Retain")
	}

	unlock()
	return nil, nil, err
}

// DeleteVolume removes a dynamic volume with its contents, also from the under store. It also
// succeeds for an unknown ID, and if the volume's under store shows that the directory is gone.
func (c *Controller) DeleteVolume(
	ctx context.Context, r *spec.DeleteVolumeRequest,
) (*spec.DeleteVolumeResponse, error) {
	if r.VolumeId == "" {
		return nil, missing("volume ID")
	}

	dir, unlock, err := c.find(ctx, "delete volume", r.VolumeId)
	if err == nil {
		defer unlock()
		// Without Force, this fails if the under store has entries that Forebay has not seen.
		err = c.client.Remove(ctx, withoutHash(r.VolumeId), client.RemoveOptions{Recursive: true, Only: dir.File()})
	}

	if dfs.IsKind(err, dfs.NotFound) {
		err = c.checkGone(ctx, r.VolumeId)
	}
	if err != nil {
		return nil, err
	}
	return &spec.DeleteVolumeResponse{}, nil
}

// checkGone returns nil only if a volume that is missing from the namespace is also missing from
// the under store in which it was created.
func (c *Controller) checkGone(ctx context.Context, id string) error {
	const op = "delete volume"
	path, err := dfs.ParsePath(withoutHash(id))
	if err != nil {
		return nil // No volume has ever had this ID.
	}

	mount, err := c.checkStore(ctx, op, id, path)
	if err != nil {
		return err
	}

	switch _, err := c.client.Stat(ctx, string(path), client.WithSyncInterval(0)); {
	case err == nil:
		return dfs.Errorf(dfs.Conflict, op, id,
			"its directory is still in the under store: remove it with 'forebay fs rm -r'")
	case !dfs.IsKind(err, dfs.NotFound):
		return err
	}
	return c.checkSameMount(ctx, path, mount)
}

// checkStore returns the under-store mount that contains a volume's path. It returns Conflict if
// the volume's ID names another store.
func (c *Controller) checkStore(ctx context.Context, op, id string, path dfs.Path) (admin.Mount, error) {
	mount, err := c.mountOf(ctx, path)
	if err == nil && hashPrefix.MatchString(id) && id != volumeID(mount, path) {
		err = dfs.Errorf(dfs.Conflict, op, id, "its under store is not mounted, and may still hold its files: "+
			"mount the store at its former path, or give the PersistentVolume the reclaim policy Retain")
	}
	return mount, err
}

// ControllerExpandVolume raises the quota of a dynamic volume. It never lowers it.
func (c *Controller) ControllerExpandVolume(
	ctx context.Context, r *spec.ControllerExpandVolumeRequest,
) (*spec.ControllerExpandVolumeResponse, error) {
	quota, err := quotaFor(r.CapacityRange)
	switch {
	case r.VolumeId == "":
		return nil, missing("volume ID")
	case err != nil:
		return nil, err
	case quota == 0:
		return nil, missing("capacity range")
	}

	dir, unlock, err := c.find(ctx, "expand volume", r.VolumeId)
	if err != nil {
		return nil, err
	}
	defer unlock()

	usage, err := admin.For(c.client).KnownUsage(ctx, dir.Path)
	switch {
	case err != nil:
	case satisfies(usage.QuotaBytes, r.CapacityRange):
		quota = max(quota, usage.QuotaBytes)
	case usage.QuotaBytes == 0 || usage.QuotaBytes > quota:
		err = status.Errorf(codes.OutOfRange, "volume %s is already larger than %d bytes, and cannot shrink",
			dir.Path, r.CapacityRange.LimitBytes)
	default:
		err = admin.For(c.client).SetQuota(ctx, dir.Path, nil, &quota)
	}

	if err != nil {
		return nil, err
	}
	return &spec.ControllerExpandVolumeResponse{CapacityBytes: quota}, nil
}

// ValidateVolumeCapabilities implements spec.ControllerServer, for static and dynamic volumes.
func (c *Controller) ValidateVolumeCapabilities(
	ctx context.Context, r *spec.ValidateVolumeCapabilitiesRequest,
) (*spec.ValidateVolumeCapabilitiesResponse, error) {
	switch {
	case r.VolumeId == "":
		return nil, missing("volume ID")
	case len(r.VolumeCapabilities) == 0:
		return nil, missing("volume capabilities")
	}

	path, err := directoryOf(r.VolumeId, r.VolumeContext)
	if err == nil {
		_, err = c.client.Stat(ctx, string(path))
	}
	if err != nil {
		return nil, err
	}
	if err := checkCapabilities(r.VolumeCapabilities...); err != nil {
		return &spec.ValidateVolumeCapabilitiesResponse{Message: err.Error()}, nil
	}

	return &spec.ValidateVolumeCapabilitiesResponse{Confirmed: &spec.ValidateVolumeCapabilitiesResponse_Confirmed{
		VolumeContext: r.VolumeContext, VolumeCapabilities: r.VolumeCapabilities,
	}}, nil
}
