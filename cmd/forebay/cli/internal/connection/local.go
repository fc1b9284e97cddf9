//go:build linux

package connection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/control"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/sockets"
	"github.com/forebay/forebay/system/security/pki"
)

// resolveTimeout limits the resolution of one local path, whose lookups may wait for a store.
const resolveTimeout = 20 * time.Second

// Mounts resolves local paths, and asks each FUSE mount on the way for its description once. After
// an error, it must not be used again.
type Mounts struct {
	*control.Table
	daemons map[*control.Mount]*control.Daemon
}

// ReadMounts reads the mount table.
func ReadMounts() (*Mounts, error) {
	table, err := control.ReadTable()
	return &Mounts{Table: table, daemons: map[*control.Mount]*control.Daemon{}}, err
}

// MountError reports that the daemon of a FUSE mount cannot be asked.
type MountError struct {
	Mount  *control.Mount
	Reason error // from control.Mount.Daemon
}

func (e MountError) Error() string { return e.Unwrap().Error() }

// Unwrap returns an error that has a kind, and says what to do.
func (e MountError) Unwrap() error {
	kind := dfs.Unavailable
	remedy := "see 'forebay status', and try again"
	switch {
	case errors.Is(e.Reason, control.ErrForeign):
		kind = dfs.PermissionDenied
		remedy = "run the command as that user"
	case errors.Is(e.Reason, control.ErrDead):
		remedy = "mount it again, or run 'forebay umount'"
	case errors.Is(e.Reason, control.ErrUnreachable):
		remedy = "give -m ADDRESS, and paths of the namespace"
	}
	return dfs.Errorf(kind, "use the FUSE mount at", e.Mount.Point, "%v: %s", e.Reason, remedy)
}

// daemon returns the daemon of m, or a MountError.
func (ms *Mounts) daemon(ctx context.Context, m *control.Mount) (*control.Daemon, error) {
	if d := ms.daemons[m]; d != nil {
		return d, nil
	}

	d, err := m.Daemon(ctx)
	if err != nil {
		return nil, cmp.Or(ctx.Err(), error(MountError{m, err}))
	}

	ms.daemons[m] = d
	return d, nil
}

// Resolve is control.Resolver.Resolve with a time limit. It fails at a mount that does not answer.
func (ms *Mounts) Resolve(
	ctx context.Context, path string, follow func(*control.Mount, string) bool,
) (control.Resolved, error) {
	r := control.Resolver{Table: ms.Table, Enter: func(m *control.Mount) error {
		_, err := ms.daemon(ctx, m)
		return err
	}}

	var at control.Resolved
	done := make(chan error, 1)
	go func() { // Nothing can cancel a system call, so this may outlive the method.
		var err error
		at, err = r.Resolve(path, follow)
		done <- err
	}()

	select {
	case err := <-done:
		return at, err
	case <-ctx.Done():
		return control.Resolved{}, ctx.Err()
	case <-time.After(resolveTimeout):
		return control.Resolved{}, dfs.Errorf(dfs.DeadlineExceeded, "resolve", path,
			"a local file system did not answer in %v: see 'forebay status', or give -m and a path of the namespace",
			resolveTimeout)
	}
}

// FollowAll makes Resolve follow every symbolic link.
func FollowAll(*control.Mount, string) bool { return true }

// localPath is a path operand under a FUSE mount.
type localPath struct {
	operand
	control.Resolved
	daemon *control.Daemon
	inside string // the path in the namespace
}

func (d *Dialer) locate(ctx context.Context, paths []operand) error {
	mounts, err := ReadMounts()
	if err != nil { // Without /proc, nothing can have been mounted for this process.
		return nil
	}
	if len(paths) == 0 {
		return d.useImpliedMount(ctx, mounts)
	}

	var local []localPath
	var other string
	for _, p := range paths {
		found, err := mounts.find(ctx, p)
		if err != nil {
			return err
		} else if found != nil {
			local = append(local, *found)
		} else {
			other = *p.text
		}
	}

	if len(local) == 0 {
		return nil
	}
	if len(local) < len(paths) {
		return dfs.Errorf(dfs.InvalidArgument, "resolve", other, "it is not under a FUSE mount, but %s is: give "+
			"only one kind of path; 'forebay fs put' and 'get' copy from and to other local files", *local[0].text)
	}
	return d.useLocal(ctx, local)
}

// find returns nil if p is not a local path under a FUSE mount.
func (ms *Mounts) find(ctx context.Context, p operand) (*localPath, error) {
	text := *p.text
	if len(ms.Mounts) == 0 || text == "" {
		return nil, nil
	}

	// The cluster reads a relative link as the kernel does, so the command decides about those.
	isDir := strings.HasSuffix(text, "/")
	at, err := ms.Resolve(ctx, text, func(in *control.Mount, target string) bool {
		return in == nil || (filepath.IsAbs(target) && (p.role != Target || isDir))
	})
	switch {
	case err != nil:
		return nil, err
	case at.Mount == nil && at.Entrance == "": // as on a machine without FUSE mounts
		return nil, nil
	case at.Mount == nil:
		return nil, dfs.Errorf(dfs.InvalidArgument, "resolve", text,
			"it leads to %s, which is not under a FUSE mount; a path of the namespace begins with /", at.Path)
	case at.Link && p.role == Target && !isDir:
		return nil, dfs.Errorf(dfs.InvalidArgument, "resolve", text,
			"it is a symbolic link outside the FUSE mount: to change what it leads to, name %s", at.Path)
	}

	daemon, err := ms.daemon(ctx, at.Mount)
	if err != nil {
		return nil, err
	}
	if daemon.ReadOnly && p.role == Target {
		return nil, dfs.Errorf(dfs.ReadOnly, "change", text, "the FUSE mount at %s is read-only", at.Mount.Point)
	}

	inside := at.Mount.NamespacePath(daemon.Description, at.Path)
	if isDir && inside != "/" {
		inside += "/"
	}
	return &localPath{operand: p, Resolved: at, daemon: daemon, inside: inside}, nil
}

// useLocal selects the cluster of the paths, and replaces them with paths of its namespace.
func (d *Dialer) useLocal(ctx context.Context, paths []localPath) error {
	first := paths[0]
	for _, p := range paths {
		if !sameMasters(p.daemon.Masters, first.daemon.Masters) || p.daemon.User != first.daemon.User ||
			p.daemon.Certs != first.daemon.Certs {
			return dfs.Errorf(dfs.InvalidArgument, "resolve", *p.text, "the FUSE mounts at %s and %s have "+
				"different stores, clusters or users: run one command for each, or use cp(1) or mv(1)",
				first.Mount.Point, p.Mount.Point)
		}
	}

	if err := d.checkUnambiguous(ctx, paths); err != nil {
		return err
	}

	for _, p := range paths {
		*p.text = p.inside
	}
	return d.useMount(first.Mount, first.daemon)
}

// sameMasters reports whether two lists have a master in common. One may know of later changes.
func sameMasters(a, b []string) bool {
	return slices.ContainsFunc(a, func(address string) bool { return slices.Contains(b, address) })
}

// checkUnambiguous returns an error if an absolute path could also be meant for the configured
// cluster. That is so if the cluster has the part of the path that leads to the FUSE mount.
func (d *Dialer) checkUnambiguous(ctx context.Context, paths []localPath) error {
	loaded, err := d.conf.Load(nil)
	if err != nil {
		return err
	}

	configured := NewDialer(d.con, d.conf, d.h)
	defer configured.Close()

	masters := loaded.Config.Client.Masters
	lookups := map[string]error{}
	for _, p := range paths {
		bothAgree := filepath.Clean(*p.text) == filepath.Clean(p.inside) && sameMasters(masters, p.daemon.Masters)
		if !filepath.IsAbs(*p.text) || bothAgree {
			continue
		}

		err, known := lookups[p.Entrance]
		if !known {
			err = configured.lookUp(ctx, p.Entrance)
			lookups[p.Entrance] = err
		}

		const remedy = "give a relative path for the FUSE mount, or -m for the cluster"
		absent := dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) ||
			dfs.IsKind(err, dfs.InvalidArgument)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil:
			return dfs.Errorf(dfs.InvalidArgument, "resolve", *p.text, "it is under the FUSE mount at %s, but the "+
				"cluster at %s has %s too: "+remedy, p.Mount.Point, strings.Join(masters, ","), p.Entrance)
		case !absent && p.role == Target && d.hasConfiguredCluster():
			return dfs.Errorf(dfs.Unavailable, "resolve", *p.text, "it is under the FUSE mount at %s, but the "+
				"cluster at %s may have it too (%v): "+remedy, p.Mount.Point, strings.Join(masters, ","), err)
		}
	}
	return nil
}

// lookUp returns nil if the configured cluster has path.
func (d *Dialer) lookUp(ctx context.Context, path string) error {
	if !d.isListening(ctx) {
		return errors.New("no master is running there")
	}

	c, err := d.Connect()
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, control.Timeout)
	defer cancel()

	_, err = c.Stat(ctx, path, client.WithoutSync())
	return err
}

// isListening reports whether one of the configured masters accepts a connection.
func (d *Dialer) isListening(ctx context.Context) bool {
	return slices.ContainsFunc(d.conf.Loaded.Config.Client.Masters, func(address string) bool {
		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()

		conn, err := sockets.Dial(ctx, address)
		if err == nil {
			_ = conn.Close() // Nothing was sent.
		}
		return err == nil
	})
}

func (d *Dialer) hasConfiguredCluster() bool { return !d.conf.Loaded.IsDefault("client.masters") }

// useImpliedMount selects the cluster of a FUSE mount for a command without paths, if the user
// cannot have meant another cluster.
func (d *Dialer) useImpliedMount(ctx context.Context, mounts *Mounts) error {
	if _, err := d.conf.Load(nil); err != nil || d.hasConfiguredCluster() {
		return err
	}

	if dir, err := unix.Getwd(); err == nil && mounts.Containing(dir) != nil {
		return d.useMountAt(ctx, dir)
	}

	var points []string
	for _, m := range mounts.Mounts {
		if m.Owner == os.Getuid() {
			points = append(points, m.Point)
		}
	}

	switch {
	case len(points) == 0 || d.isListening(ctx):
		return nil
	case len(points) > 1:
		return dfs.Errorf(dfs.InvalidArgument, "choose a cluster", "",
			"you have FUSE mounts at %s: name one with -m DIR", strings.Join(points, ", "))
	}
	return d.useMountAt(ctx, points[0])
}

// useMountAt selects the cluster of the FUSE mount that has dir.
func (d *Dialer) useMountAt(ctx context.Context, dir string) error {
	mounts, err := ReadMounts()
	if err != nil {
		return err
	}

	at, err := mounts.Resolve(ctx, dir, FollowAll)
	if err != nil {
		return err
	}
	if at.Mount == nil {
		return dfs.Errorf(dfs.InvalidArgument, "use the FUSE mount at", dir,
			"Forebay has none there: see 'forebay status'")
	}

	daemon, err := mounts.daemon(ctx, at.Mount)
	if err != nil {
		return err
	}

	d.conf.Flags.Masters = nil
	return d.useMount(at.Mount, daemon)
}

// useMount changes the loaded configuration, so that it leads to the cluster of m.
func (d *Dialer) useMount(m *control.Mount, daemon *control.Daemon) error {
	mount := daemon.Description
	loaded, err := d.conf.Load(nil)
	if err != nil {
		return err
	}

	// Another user's daemon could name any server, and must not get the caller's credentials.
	own := m.Owner == os.Geteuid()
	if !own && (m.Owner != 0 || mount.Standalone()) {
		return dfs.Errorf(dfs.PermissionDenied, "use the FUSE mount at", m.Point,
			"it belongs to another user: run the command as that user")
	}

	d.MountProblems = func(ctx context.Context) []string {
		if err := daemon.Measure(ctx); err != nil {
			return []string{fmt.Sprintf("the FUSE mount at %s does not answer: %v", m.Point, err)}
		}
		if u := daemon.Usage; u != nil && u.UnsentFiles > 0 { // Only the mount's user and root are told.
			return []string{control.UnsentProblem(mount.StagingDir, u.UnsentFiles)}
		}
		return nil
	}

	cfg := loaded.Config
	cfg.Client.Masters = mount.Masters
	if mount.Standalone() {
		cfg.Security = config.Default().Security
		cfg.Client.User = d.conf.Flags.User
		cfg.Client.Groups = nil
		cfg.Client.Replication.Durable = 1
		return nil
	}

	if d.conf.Flags.Certs == "" && mayUseCredentials(mount) {
		cfg.Security.Certs = mount.Certs
		cfg.Security.Cluster = mount.Cluster
		if mount.Certs == "" || mount.TokenFile != "" || hasKey(mount.Certs) { // The caller's token is not needed.
			cfg.Security.Token = ""
			cfg.Security.TokenFile = mount.TokenFile
		}
	}

	if own && d.conf.Flags.User == "" {
		cfg.Client.User = mount.User
		cfg.Client.Groups = mount.Groups
	}
	return nil
}

// mayUseCredentials reports whether the caller can read all files with a daemon's credentials.
func mayUseCredentials(mount control.Description) bool {
	readable := func(path string) bool { return unix.Access(path, unix.R_OK) == nil }
	switch {
	case mount.TokenFile != "" && !readable(mount.TokenFile):
		return false
	case mount.Certs == "":
		return true
	}

	keyIsSecret := hasKey(mount.Certs) && !readable(filepath.Join(mount.Certs, pki.KeyFile))
	return readable(filepath.Join(mount.Certs, pki.CAFile)) && !keyIsSecret
}

func hasKey(certs string) bool {
	_, err := os.Stat(filepath.Join(certs, pki.KeyFile))
	return err == nil
}

// Limits of AwaitUploads.
const (
	uploadsTimeout = time.Minute
	uploadsPoll    = 200 * time.Millisecond
)

// AwaitUploads waits until the caller's standalone mounts have no pending files that may be below
// the store's URI. It fails if those keep coming or fail, and if such a mount cannot be asked.
func AwaitUploads(ctx context.Context, uri string) error {
	mounts, err := ReadMounts()
	if err != nil { // Without /proc, nothing can have been mounted for this process.
		return nil
	}

	daemons := mounts.Finishing(ctx)
	for _, m := range mounts.Mounts {
		if m.Owner != os.Geteuid() || m.ReadOnly {
			continue
		}

		d, err := mounts.daemon(ctx, m)
		if err == nil {
			daemons = append(daemons, d)
		} else if overlap(uri, m.Source) {
			return err
		}
	}

	for _, d := range daemons {
		if !overlap(uri, d.Source) {
			continue
		}
		if err := awaitDaemonUploads(ctx, d); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// overlap reports whether one of two URIs is at or below the other.
func overlap(a, b string) bool {
	a = strings.TrimSuffix(a, "/") + "/"
	b = strings.TrimSuffix(b, "/") + "/"
	return strings.HasPrefix(a, b) || strings.HasPrefix(b, a)
}

func awaitDaemonUploads(ctx context.Context, d *control.Daemon) error {
	const op = "wait for the uploads of the FUSE mount at"
	for deadline := time.Now().Add(uploadsTimeout); ; time.Sleep(uploadsPoll) {
		err := d.Measure(ctx)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil && d.Unmounted: // It has exited.
			return nil
		case err == nil && d.Usage.Error == "" && d.Usage.PendingUploads == 0:
			return nil
		case d.Usage != nil && d.Usage.UploadError != "":
			return dfs.Errorf(dfs.UnderStore, op, d.Point, "%s: see 'forebay status'", d.Usage.UploadError)
		case time.Now().After(deadline):
			return dfs.Errorf(dfs.UnderStore, op, d.Point,
				"they have not ended in %v: see 'forebay status', or give a path under that mount", uploadsTimeout)
		}
	}
}
