package csi

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/nodetest"
	"github.com/forebay/forebay/system/testenv"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func capability(options ...string) *spec.VolumeCapability {
	return &spec.VolumeCapability{
		AccessType: &spec.VolumeCapability_Mount{Mount: &spec.VolumeCapability_MountVolume{MountFlags: options}},
		AccessMode: &spec.VolumeCapability_AccessMode{Mode: spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER},
	}
}

func createRequest(name string, bytes int64, parameters map[string]string) *spec.CreateVolumeRequest {
	return &spec.CreateVolumeRequest{
		Name: name, Parameters: parameters, CapacityRange: &spec.CapacityRange{RequiredBytes: bytes},
		VolumeCapabilities: []*spec.VolumeCapability{capability()},
	}
}

// fixture is a controller with a cluster of its own.
type fixture struct {
	*Controller
	t     *testing.T
	c     *client.Client
	under string // the local directory that is mounted at /
}

func (f *fixture) createVolume(name string) (id string) {
	f.t.Helper()
	r, err := f.CreateVolume(f.t.Context(), createRequest(name, 1<<20, nil))
	must(f.t, err)
	return r.Volume.VolumeId
}

func (f *fixture) deleteVolume(id string) error {
	_, err := f.DeleteVolume(f.t.Context(), &spec.DeleteVolumeRequest{VolumeId: id})
	return err
}

func (f *fixture) expandVolume(id string, bytes int64) (int64, error) {
	r, err := f.ControllerExpandVolume(f.t.Context(), &spec.ControllerExpandVolumeRequest{
		VolumeId: id, CapacityRange: &spec.CapacityRange{RequiredBytes: bytes},
	})
	return r.GetCapacityBytes(), err
}

// survives checks that deleting the volume id fails, and leaves the local file in place.
func (f *fixture) survives(id, file string) {
	f.t.Helper()
	if err := f.deleteVolume(id); err == nil {
		f.t.Errorf("deleting %s succeeded", id)
	}
	_, err := os.Stat(file)
	must(f.t, err)
}

// writeBehind writes a file directly to the under store, and returns its local path.
func (f *fixture) writeBehind(path string) string {
	f.t.Helper()
	file := filepath.Join(f.under, path)
	must(f.t, os.MkdirAll(filepath.Dir(file), 0o755))
	must(f.t, os.WriteFile(file, []byte("another program's"), 0o644))
	return file
}

// TestController checks that the controller changes and removes only what it has created.
func TestController(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *fixture){
		"life cycle": testLifeCycle,
		"parameters, after an interrupted attempt": testParametersAfterInterruption,
		"hostile requests":                         testHostileRequests,
		"another program's directory":              testForeignDirectory,
		"another program's file in a volume":       testForeignFile,
		"a moved volume, and a link to it":         testMovedVolume,
		"an unmounted under store":                 testUnmountedStore,
		"an under store in a volume":               testStoreInVolume,
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			c, under := nodetest.Embedded(t)
			test(t, &fixture{NewController(c), t, c, under})
		})
	}
}

func testLifeCycle(t *testing.T, f *fixture) {
	ctx := t.Context()
	id := f.createVolume("a")
	must(t, f.c.WriteFile(ctx, id+"/dir/file", []byte("data"), client.WithParents()))

	for _, bytes := range []int64{3 << 20, 2 << 20} {
		if got, err := f.expandVolume(id, bytes); err != nil || got != 3<<20 {
			t.Errorf("expanding to %d gave %d, %v", bytes, got, err)
		}
	}

	must(t, f.deleteVolume(id))
	must(t, f.deleteVolume(id))
	if left, err := os.ReadDir(filepath.Join(f.under, "volumes")); err != nil || len(left) > 0 {
		t.Errorf("the under store has %v, %v", left, err)
	}
}

func testParametersAfterInterruption(t *testing.T, f *fixture) {
	ctx := t.Context()
	must(t, f.c.Mkdir(ctx, string(pendingPath("/team/b")), client.WithParents()))
	must(t, f.c.SetAttr(ctx, "/team", client.Attributes{Mode: new(uint32(0o2755))}))

	parameters := map[string]string{
		"parent": "/team", "mode": "2770", "owner": "4321", "group": "8765", "inodes": "9",
	}
	for range 2 {
		_, err := f.CreateVolume(ctx, createRequest("b", 5, parameters))
		must(t, err)
	}

	s, err := f.c.Stat(ctx, "/team/b", client.WithSyncInterval(0))
	must(t, err)
	u, err := admin.For(f.c).KnownUsage(ctx, "/team/b")
	must(t, err)
	if s.Mode != 0o2770 || s.Owner != "4321" || s.Group != "8765" || u.QuotaInodes != 9 || u.QuotaBytes != 5 {
		t.Errorf("the volume has mode %o, owner %s:%s and usage %v", s.Mode, s.Owner, s.Group, u)
	}

	parameters["mode"] = "777"
	_, err = f.CreateVolume(ctx, createRequest("b", 5, parameters))
	if !dfs.IsKind(err, dfs.AlreadyExists) {
		t.Errorf("creating it with another mode gave %v", err)
	}
}

func testHostileRequests(t *testing.T, f *fixture) {
	ctx := t.Context()
	for _, name := range []string{"..", "../x", "a/b", pendingPrefix + "a"} {
		if id := dfs.MustPath(f.createVolume(name)); id.Parent() != "/volumes" || id.Name() == name {
			t.Errorf("the name %q became %s", name, id)
		}
	}

	for _, p := range []map[string]string{
		{"parent": "/volumes/../etc"}, {"parent": "relative"}, {"parent": "/unmounted/volumes"}, {"mode": "17777"},
		{"inodes": "-1"}, {"typo": "1"},
	} {
		if _, err := f.CreateVolume(ctx, createRequest("c", 1, p)); err == nil {
			t.Errorf("the parameters %v were accepted", p)
		}
	}
}

func testForeignDirectory(t *testing.T, f *fixture) {
	ctx := t.Context()
	file := f.writeBehind("/volumes/theirs/file")
	_, err := f.CreateVolume(ctx, createRequest("theirs", 1, nil))
	if !dfs.IsKind(err, dfs.AlreadyExists) {
		t.Errorf("creating a volume there gave %v", err)
	}

	if _, err := f.expandVolume("/volumes/theirs", 1); err == nil {
		t.Error("expanding it succeeded")
	}

	for _, id := range []string{"/volumes/theirs", "/volumes/theirs/file", "/volumes", "/"} {
		f.survives(id, file)
	}

	must(t, f.deleteVolume(f.createVolume("d")+"/../theirs")) // No volume has this ID.
	f.survives("/volumes/theirs", file)
}

func testForeignFile(t *testing.T, f *fixture) {
	id := f.createVolume("e")
	file := f.writeBehind(id + "/theirs")
	f.survives(id, file)
	f.survives(id, file) // The first attempt must not have made the file part of the volume.
}

func testMovedVolume(t *testing.T, f *fixture) {
	ctx := t.Context()
	id := f.createVolume("f")
	must(t, f.c.WriteFile(ctx, id+"/file", []byte("data")))
	must(t, f.c.Rename(ctx, id, "/kept"))
	must(t, f.c.Symlink(ctx, "/kept", id))
	f.survives("/kept", filepath.Join(f.under, "kept/file"))
	f.survives(id, filepath.Join(f.under, "kept/file"))
}

func testUnmountedStore(t *testing.T, f *fixture) {
	ctx := t.Context()
	a := admin.For(f.c)
	store := admin.Mount{Path: "/store", URI: t.TempDir(), SyncInterval: -1}
	must(t, a.Mount(ctx, store))

	var ids []string
	for _, name := range []string{"deleted", "h"} {
		r, err := f.CreateVolume(ctx, createRequest(name, 9, map[string]string{"parent": "/store/v"}))
		must(t, err)
		ids = append(ids, r.Volume.VolumeId)
	}

	must(t, f.deleteVolume(ids[0]))
	must(t, f.deleteVolume(ids[0]))
	id := ids[1]
	file := filepath.Join(store.URI, "v/h/file")
	dir, err := directoryOf(id, nil)
	must(t, err)
	must(t, f.c.WriteFile(ctx, string(dir.Join("file")), []byte("data")))

	must(t, a.Unmount(ctx, store.Path))
	f.survives(id, file)
	must(t, f.deleteVolume("/unknown/volume"))
	must(t, a.Mount(ctx, admin.Mount{Path: store.Path, URI: t.TempDir()}))
	must(t, f.c.Mkdir(ctx, "/store/v"))
	f.survives(id, file) // Another store at the same path proves nothing.
	_, err = f.CreateVolume(ctx, createRequest("h", 9, map[string]string{"parent": "/store/v"}))
	must(t, err)
	f.survives(id, file) // The ID must not delete that store's volume of the same name.
	must(t, a.Unmount(ctx, store.Path))

	must(t, a.Mount(ctx, store))
	f.survives(id, file) // The mark was lost.
	must(t, f.c.Remove(ctx, string(dir), client.RemoveOptions{Recursive: true, Force: true}))
	must(t, f.deleteVolume(id))
}

func testStoreInVolume(t *testing.T, f *fixture) {
	ctx := t.Context()
	id := f.createVolume("g")
	store := t.TempDir()
	must(t, os.WriteFile(filepath.Join(store, "file"), nil, 0o644))
	must(t, admin.For(f.c).Mount(ctx, admin.Mount{Path: dfs.MustPath(id + "/store"), URI: store}))
	f.survives(id, filepath.Join(store, "file"))
}

// TestVolumeOf checks how the node service reads a volume's handle, attributes and mount options.
func TestVolumeOf(t *testing.T) {
	for _, c := range []struct {
		id         string
		attributes map[string]string
		options    []string
		want       dfs.Path // empty if the request is invalid
	}{
		{"/data//set/", nil, []string{"ro,noexec", "profile=dataset", "metadata_size=64MiB"}, "/data/set"},
		{"../any name", map[string]string{"path": "/data", "csi.storage.k8s.io/pod.name": "p"}, nil, "/data"},
		{"name", nil, nil, ""},
		{"/data/../etc", nil, nil, ""},
		{"name", map[string]string{"path": "/data/../etc"}, nil, ""},
		{"name", map[string]string{"path": "--root=/"}, nil, ""},
		{"/data", map[string]string{"path": ""}, nil, ""},
		{"/data", map[string]string{"Path": "/other"}, nil, ""},
		{"/data", nil, []string{"root=/"}, ""},
		{"/data", nil, []string{"ro,staging-dir=/etc"}, ""},
		{"/data", nil, []string{"suid"}, ""},
		{"/data", nil, []string{"ro=false"}, ""},
		{"/data", nil, []string{"profile"}, ""},
		{"/data", nil, []string{"profile=dataset --user=root"}, ""},
	} {
		v, err := volumeOf(&spec.NodeStageVolumeRequest{
			VolumeId: c.id, StagingTargetPath: "/staging", VolumeContext: c.attributes,
			VolumeCapability: capability(c.options...),
		})
		if (err == nil) != (c.want != "") ||
			(err == nil && (v.Directory != c.want || !slices.Equal(v.Options, c.options))) {
			t.Errorf("%+v: got %+v, %v", c, v, err)
		}
	}
}

// TestDeleteVolumeKeepsSnapshots deletes volumes that are in a dataset snapshot, or have one.
func TestDeleteVolumeKeepsSnapshots(t *testing.T) {
	testenv.Virtual(t, testDeleteVolumeKeepsSnapshots)
}

func testDeleteVolumeKeepsSnapshots(t *testing.T) {
	c, _ := nodetest.Embedded(t)
	ctx := t.Context()
	controller := NewController(c)
	created, err := controller.CreateVolume(ctx, createRequest("set", 1<<20, nil))
	must(t, err)

	dir := created.Volume.VolumeId
	must(t, c.WriteFile(ctx, dir+"/train/a", []byte("a"), client.WithParents()))
	_, err = admin.For(c).CreateSnapshot(ctx, dfs.Path(dir), "v1", admin.SnapshotOptions{})
	must(t, err)

	for _, id := range []string{dir + "/.snapshot/v1/train", dir + "/.snapshot/v1", dir + "/.snapshot", dir} {
		if _, err := controller.DeleteVolume(ctx, &spec.DeleteVolumeRequest{VolumeId: id}); err == nil {
			t.Errorf("deleting %s succeeded", id)
		}
	}

	_, err = c.Stat(ctx, dir+"/train/a", client.WithSyncInterval(0))
	must(t, err)
}
