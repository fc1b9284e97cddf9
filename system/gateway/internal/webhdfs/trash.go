package webhdfs

import (
	"slices"
	"strings"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/internal/object"
)

// Hadoop's client moves a file to the trash by renaming it, which cannot cross under-store mounts.
// A user therefore has a trash in each mount. The Java client's TrashRoots must choose the same
// directories as this file.

// trashMode keeps the files in a trash as private as any directory that they may have come from.
const trashMode = 0o700

// homeTrash returns Hadoop's default trash.
func (r *request) homeTrash() string { return r.home() + "/.Trash" }

// trashIn returns the path of the caller's trash in dir.
func (r *request) trashIn(dir dfs.Path) string {
	return string(dir.Join(".Trash-" + strings.ReplaceAll(r.c.Identity().User, "/", "_")))
}

// trashRoot returns the trash for the request's path, or Hadoop's default if the caller can have
// none in its mount. It creates the directory, so that no other user can take the name before the
// client uses it.
func (r *request) trashRoot() (fields, error) {
	if r.c.Anonymous {
		return fields{"Path": r.homeTrash()}, nil
	}

	candidates, err := r.trashCandidates()
	if err != nil {
		return nil, err
	}

	for _, trash := range candidates {
		if err := r.c.Mkdir(r.ctx, trash, client.WithMode(trashMode)); err != nil && !isUnusable(err) {
			return nil, err
		}
		if s, err := r.ownTrash(trash); s != nil || err != nil {
			return fields{"Path": trash}, err
		}
	}
	return fields{"Path": r.homeTrash()}, nil
}

// trashCandidates returns the possible trashes in the mount of the request's path, in the order of
// preference: in the home directory, and then in the path's ancestors from the top down.
func (r *request) trashCandidates() (candidates []string, err error) {
	start := r.path.Parent()
	if s, err := r.c.Stat(r.ctx, string(r.path)); err == nil && s.MountPoint {
		start = r.path
	}

	dirs, err := r.ancestorsInMount(start)
	if err != nil || len(dirs) == 0 {
		return nil, err
	}

	// A failure of the home directory's store must not affect the trashes of other stores.
	if home, err := r.c.Resolve(r.ctx, r.home()); err == nil && home.MountID == dirs[0].MountID {
		candidates = append(candidates, r.homeTrash())
	}

	for _, dir := range slices.Backward(dirs) {
		candidates = append(candidates, r.trashIn(dir.Path))
	}
	return candidates, nil
}

// ancestorsInMount returns dir and its ancestors up to their mount point, as far as they exist.
func (r *request) ancestorsInMount(dir dfs.Path) (dirs []*dfs.FileStatus, _ error) {
	for ; ; dir = dir.Parent() {
		s, err := r.c.Resolve(r.ctx, string(dir))
		if err == nil {
			dirs = append(dirs, s)
			dir = s.Path
		} else if !isUnusable(err) {
			return nil, err
		}

		if dir.IsRoot() || (err == nil && s.MountPoint) {
			return dirs, nil
		}
	}
}

// ownTrash returns the status of trash, or nil unless that is a private directory of the caller.
func (r *request) ownTrash(trash string) (*dfs.FileStatus, error) {
	s, err := r.c.Stat(r.ctx, trash)
	if isUnusable(err) {
		return nil, nil
	}
	if err != nil || !s.IsDir() || s.Owner != r.c.Identity().User || s.Mode&0o777 != trashMode {
		return nil, err
	}
	return s, nil
}

// isUnusable reports whether err rules out a path, as opposed to being a failure of the cluster.
func isUnusable(err error) bool {
	kinds := []dfs.Kind{dfs.AlreadyExists, dfs.PermissionDenied, dfs.ReadOnly}
	return object.IsAbsent(err) || slices.Contains(kinds, dfs.KindOf(err))
}

// wellKnownDirectories returns the root, the top-level directories, and the mount points that the
// caller may list, sorted by path.
func (r *request) wellKnownDirectories() ([]dfs.Path, error) {
	mounts, err := admin.For(r.c.Client).Mounts(r.ctx)
	if err != nil {
		return nil, err
	}

	dirs := []dfs.Path{dfs.Root}
	for _, mount := range mounts {
		dirs = append(dirs, mount.Path)
	}

	for s, err := range r.c.List(r.ctx, "/") {
		if err != nil {
			return nil, err
		}
		if s.IsDir() {
			dirs = append(dirs, s.Path)
		}
	}

	slices.Sort(dirs)
	return slices.Compact(dirs), nil
}

// trashRoots returns the caller's trashes in the home directory and the well-known directories,
// which "hadoop fs -expunge" empties.
func (r *request) trashRoots() (fields, error) {
	if r.flag("allusers", false) {
		r.refuse("allusers", "false, because each user must empty their own trash")
	}
	if r.invalid != nil {
		return nil, r.invalid
	}

	dirs, err := r.wellKnownDirectories()
	if err != nil {
		return nil, err
	}

	candidates := []string{r.homeTrash()}
	for _, dir := range dirs {
		candidates = append(candidates, r.trashIn(dir))
	}

	roots := []fields{}
	for _, trash := range candidates {
		s, err := r.ownTrash(trash)
		if err != nil {
			return nil, err
		}
		if s != nil {
			roots = append(roots, fields{
				"path": trash, "isdir": true, "owner": s.Owner, "group": s.Group, "permission": permission(s),
				"modification_time": s.ModTime.UnixMilli(),
			})
		}
	}
	return fields{"Paths": roots}, nil
}
