package csi

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/forebay/forebay/fuse/csi/mounter"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

// pathAttribute is the volume attribute that names the directory of a static volume.
const pathAttribute = "path"

// volumeID returns the ID of the dynamic volume at path, which is in the under-store mount m. The
// ID is PATH in the root under store, and HASH:PATH in any other. HASH identifies the directory's
// URI, so that DeleteVolume can tell a deleted volume from one whose store is only unmounted.
func volumeID(m admin.Mount, path dfs.Path) string {
	if m.Path.IsRoot() {
		return string(path)
	}
	sum := sha256.Sum256([]byte(strings.TrimRight(m.URI, "/") + "/" + m.Path.Relative(path)))
	return fmt.Sprintf("%x:%s", sum[:8], path)
}

var hashPrefix = regexp.MustCompile(`^[0-9a-f]{16}:`)

// withoutHash returns id without the hash that volumeID may have added.
func withoutHash(id string) string { return hashPrefix.ReplaceAllString(id, "") }

// directoryOf returns the directory of a volume: its path attribute, or else the path in its ID.
func directoryOf(id string, attributes map[string]string) (dfs.Path, error) {
	for _, key := range slices.Sorted(maps.Keys(attributes)) {
		if key != pathAttribute && !addedByKubernetes(key) {
			return "", dfs.Errorf(dfs.InvalidArgument, "read the attributes of volume", id,
				"unknown attribute %q: the only attribute is %q, and other settings are mount options",
				key, pathAttribute)
		}
	}

	if path, ok := attributes[pathAttribute]; ok {
		return dfs.ParsePath(path)
	}
	if !strings.HasPrefix(withoutHash(id), "/") {
		return "", dfs.Errorf(dfs.NotFound, "find volume", id,
			"its handle is not an absolute path: set the volume attribute %q to its directory", pathAttribute)
	}
	return dfs.ParsePath(withoutHash(id))
}

// addedByKubernetes reports whether Kubernetes, and not the user, sets a parameter or attribute.
func addedByKubernetes(key string) bool {
	return strings.HasPrefix(key, "csi.storage.k8s.io/") || strings.HasPrefix(key, "storage.kubernetes.io/")
}

// checkCapabilities returns InvalidArgument unless the driver supports all of the capabilities. It
// supports every access mode.
func checkCapabilities(all ...*spec.VolumeCapability) error {
	for _, c := range all {
		if c.GetMount() == nil {
			return dfs.Errorf(dfs.InvalidArgument, "check the volume's capabilities", "",
				"a volume cannot be a block device: use the volume mode Filesystem")
		}
		if c.GetAccessMode().GetMode() == spec.VolumeCapability_AccessMode_UNKNOWN {
			return dfs.Errorf(dfs.InvalidArgument, "check the volume's capabilities", "", "the access mode is missing")
		}
		if err := mounter.CheckOptions(c.GetMount().GetMountFlags()); err != nil {
			return err
		}
	}
	return nil
}

// readsOnly reports whether the access mode of c forbids writes.
func readsOnly(c *spec.VolumeCapability) bool {
	mode := c.GetAccessMode().GetMode()
	return mode == spec.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY ||
		mode == spec.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
}

// groupOf returns the fsGroup of the pod that c is for, or 0 if it has none.
func groupOf(c *spec.VolumeCapability) (int, error) {
	text := c.GetMount().GetVolumeMountGroup()
	id, err := strconv.ParseUint(cmp.Or(text, "0"), 10, 31)
	if err != nil {
		return 0, dfs.Errorf(dfs.InvalidArgument, "check the volume's capabilities", "",
			"the mount group is %q: want a numeric ID", text)
	}
	return int(id), nil
}
