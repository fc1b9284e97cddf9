package fuse

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/access"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

// Profile is what a mount is for.
type Profile string

// The profiles.
const (
	General Profile = "general" // reading and writing, as on a local disk
	// Reading files that do not change: the kernel believes what it was told for
	// Options.MetadataTTL.
	Dataset Profile = "dataset"
)

// Options say how to mount. Their zero values are the defaults.
type Options struct {
	Root       dfs.Path // the directory of the namespace that is mounted; "": all of it
	Profile    Profile  // "": General
	ReadOnly   bool     // Dataset is always read-only
	NoExec     bool     // no program can be started from the mount
	AllowOther bool     // other users may use the mount, each with the rights that the cluster gives to its name
	ACL        bool     // programs can read and set access control lists, and the kernel goes by them
	// Programs of other mounts are not excluded, and no lock costs a request; Dataset always has
	// it.
	LocalLocks   bool
	StagingDir   string // for files that are being written; "": a folder of this user's among the temporary ones
	StagingBytes int64  // that such files may take together; 0: DefaultStagingBytes
	Log          *slog.Logger

	// NoPassthrough has all reads come to this process. Without it the kernel reads files of
	// workers on this machine by itself, where it can and lets this process say so: large ones, and
	// small ones whose pages it has dropped.
	NoPassthrough bool

	// MetadataTTL is for how long the kernel of a Dataset mount believes names and attributes; 0: a
	// minute. After it each file is looked up again.
	MetadataTTL time.Duration

	// Kept has the mount outlive this process, or go on after one that had the same options; see
	// Keeper.
	Kept *Kept

	// Bytes of the shortest file that the kernel reads by itself when it has read it once.
	minLent int64
	prepare func(*fileSystem, *node, *dfs.FileStatus) // of tests, before it is decided whether a file is lent
	made    func(*fileSystem)
	valid   time.Duration
	told    uint64 // entries of a listing that come with attributes
	views   *views
}

// DefaultStagingBytes bounds what files that are being written take of the staging folder.
const DefaultStagingBytes = 64 << 30

// maxMetadataTTL is so that policies hear of files in use: it is by the kernel's questions that a
// Dataset mount knows of them.
const maxMetadataTTL = access.Interval

// maxTransfer is the largest read or write that the kernel may ask for, and what it reads ahead.
// It is also the size up to which a data set's file is read in one request (readFixed).
const maxTransfer = 1 << 20

// Mounted is a mount that serves.
type Mounted struct {
	server *fuse.Server
	c      *client.Client
	point  string
	f      *fileSystem
	ended  chan struct{}
	asks   error // why the kernel reads no file by itself
}

// withDefaults checks o and fills in what is missing.
func (o Options) withDefaults() (Options, error) {
	if o.Profile == "" {
		o.Profile = General
	}
	if o.Profile != General && o.Profile != Dataset {
		return o, dfs.Errorf(dfs.InvalidArgument, "mount", string(o.Profile), "want a profile of %s or %s",
			General, Dataset)
	}
	if o.MetadataTTL != 0 && (o.Profile != Dataset || o.MetadataTTL < time.Second || o.MetadataTTL > maxMetadataTTL) {
		return o, dfs.Errorf(dfs.InvalidArgument, "mount", "",
			"a metadata TTL of %v: want a second to %v, and the profile %s", o.MetadataTTL, maxMetadataTTL, Dataset)
	}
	if o.Root == "" {
		o.Root = dfs.Root
	}
	if o.StagingBytes <= 0 {
		o.StagingBytes = DefaultStagingBytes
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	o.ReadOnly = o.ReadOnly || o.Profile == Dataset
	// Whose files are opened and closed without a word to this process.
	o.LocalLocks = o.LocalLocks || o.Profile == Dataset
	if o.minLent == 0 {
		o.minLent = minLentBytes
	}
	if o.valid == 0 { // tests set it
		o.valid = cmp.Or(o.MetadataTTL, validFor(o.Profile))
	}
	if o.told == 0 {
		o.told = toldOf(o.Profile)
	}
	o.views = &views{}
	return o, nil
}

// Mount mounts the namespace that c sees at point, a directory that exists. It returns once the
// mount serves; end it with Unmount. Errors: Unavailable where the machine does not let this
// process mount.
//
// The process that serves a mount must not map files of it, nor start programs that lie in it or
// begin there (exec.Cmd.Dir). Such a thread waits for the mount where Go cannot stop it, and once
// the collector wants it to, nothing answers any more.
//
// The order matters where it fails: what can be refused is refused before the kernel knows of the
// mount, since a mount point that nobody serves hangs whoever touches it, until somebody unmounts
// it by hand.
func Mount(c *client.Client, point string, o Options) (*Mounted, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	if o.StagingDir, err = StagingFolder(o.StagingDir); err != nil {
		return nil, err
	}
	if point, err = filepath.Abs(point); err != nil {
		return nil, dfs.Errorf(dfs.NotFound, "mount", "", "find the mount point: %v", err)
	}
	m := &Mounted{point: point, c: c, f: newFileSystem(c, o), ended: make(chan struct{})}
	begin := m.mount
	if o.Kept.Resumes() {
		begin = m.resume
	}
	if err := begin(); err != nil {
		return nil, err
	}
	if m.asks = m.f.lendable(); m.asks != nil {
		o.Log.Debug("large files are read by way of this process, and not by the kernel itself", "why", m.asks)
		return m, nil
	}
	o.Log.Debug("the kernel reads large files by itself that a worker on this machine holds")
	m.f.loans.on.Store(true)
	go m.f.recallLoans(m.ended)
	return m, nil
}

func newFileSystem(c *client.Client, o Options) *fileSystem {
	f := &fileSystem{
		RawFileSystem: fuse.NewDefaultRawFileSystem(), c: fuseclient.For(c).AsGateway(), o: o, tree: newTree(o.Root),
		ids: newIDs(), gone: make(chan struct{}),
		staging: staging{dir: o.StagingDir, limit: o.StagingBytes},
		loans: loans{
			checks: make(map[dfs.FileVersion]*fuseclient.VerifiedSet), refused: make(map[dfs.FileVersion]time.Time),
			lent: make(map[*node]bool),
		},
	}
	if o.made != nil {
		o.made(f)
	}
	if o.Kept != nil {
		f.keepIn(o.Kept.ledger)
	}
	return f
}

// mount makes a new mount, in the place of a dead one if there is one.
func (m *Mounted) mount() (err error) {
	f, o, point := m.f, m.f.o, m.point
	dead, moved := Dead(point), false
	if s, err := os.Stat(point); !dead && (err != nil || !s.IsDir()) {
		return dfs.Errorf(dfs.NotFound, "mount", point, "the mount point must be a directory that exists")
	}
	if dead {
		m.server, moved, err = o.succeed(f, point)
	} else {
		m.server, err = fuse.NewServer(f, point, o.kernel())
	}
	if err != nil {
		return dfs.Errorf(dfs.Unavailable, "mount", point, "%v: it takes /dev/fuse, and root or fusermount3", err)
	}
	if err = m.serve(); err == nil && !moved { // else the server does not know where it is
		err = m.server.WaitMount()
	}
	if err != nil {
		_ = unmountAt(point)
		return dfs.Errorf(dfs.Unavailable, "mount", point, "%v", err)
	}
	m.readAhead()
	if o.Kept == nil {
		return nil
	}
	if why := f.entrust(); why != nil {
		o.Log.Warn("if the mount's process dies, programs have to open their files anew", "why", why)
		return nil
	}
	f.startTrust(m.ended)
	return nil
}

// resume goes on with the mount that the keeper holds. It never touches the mount point, where it
// would wait for itself.
func (m *Mounted) resume() error {
	finish, err := m.f.resume()
	if err != nil {
		m.f.o.Kept.drop(deviceKey) // the next process would do no better
		return dfs.Errorf(dfs.Unavailable, "resume the mount", m.point, "%v: it has to be mounted anew", err)
	}
	m.server = m.f.server
	m.f.startTrust(m.ended)
	if err := m.serve(); err != nil {
		return dfs.Errorf(dfs.Unavailable, "resume the mount", m.point, "%v", err)
	}
	go finish()
	return nil
}

// serve starts what runs until the mount ends.
func (m *Mounted) serve() error {
	f, device := m.f, deviceOf(m.server)
	raw, err := device.SyscallConn()
	if err != nil {
		return fmt.Errorf("find the descriptor that go-fuse has opened: %w", err)
	}
	// The server has answered the kernel's greeting, and is left what the kernel is told unasked.
	// Its part that knows the requests has to hear the greeting too.
	protocol := fuse.NewProtocolServer(f, f.o.kernel())
	protocol.HandleRequest([][]byte{greeting(*m.server.KernelSettings()).message()}, [][]byte{make([]byte, shortBytes)})
	go func() {
		defer close(m.ended)
		newRequests(raw, protocol.HandleRequest, f.o.Log, func() { close(f.gone) }).serve()
		_ = device.Close()
		f.OnUnmount()
	}()
	go f.noteOpen(m.ended)
	return nil
}

// Passthrough tells whether the kernel reads large files by itself: nil, or why not.
func (m *Mounted) Passthrough() error { return m.asks }

// StagingFolder makes the staging folder, or finds it; "" is the default one. Its usual place is
// one where everybody may make a folder of that name first, and who may rename in it can take away
// what was written and not sent: a folder that another user (but root) has made is refused, and so
// is one where others may do more than add files. Nobody can read the files: they are made anew,
// for this user alone.
func StagingFolder(dir string) (string, error) {
	if dir == "" {
		dir = filepath.Join(os.TempDir(), fmt.Sprintf("forebay-staging-%d", os.Getuid()))
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", dfs.Errorf(dfs.Unavailable, "mount", dir, "make the staging folder: %v", err)
	}
	s, err := os.Stat(dir)
	if err != nil {
		return "", dfs.Errorf(dfs.Unavailable, "mount", dir, "look at the staging folder: %v", err)
	}
	owner := int(s.Sys().(*syscall.Stat_t).Uid)
	if owner != os.Geteuid() && owner != 0 || s.Mode().Perm()&0o022 != 0 && s.Mode()&os.ModeSticky == 0 {
		return "", dfs.Errorf(dfs.PermissionDenied, "mount", dir,
			"the staging folder is one where others may rename files (user %d's, with mode %v): choose another "+
				"--staging-dir", owner, s.Mode())
	}
	if err := disk.MakePrivateDir(disk.Real, dir); err != nil {
		return "", dfs.Errorf(dfs.Unavailable, "mount", dir, "make the staging folder private: %v", err)
	}
	return dir, nil
}

// kernel is what the kernel is told of the mount. It checks permissions by itself, from the modes
// that it is shown. Answers lie in memory: by way of a pipe, as go-fuse sends them by default, they
// would be copied once more, and the largest do not fit into one.
//
// With default_permissions the kernel decides from mode, owner and group, and sends no request for
// it: rights cost nothing, and are right for as long as attributes are believed. MaxBackground
// bounds how many requests are under way that the kernel makes of its own accord, reading ahead
// above all.
func (o Options) kernel() *fuse.MountOptions {
	k := &fuse.MountOptions{
		FsName: "forebay:" + string(o.Root), Name: "forebay", AllowOther: o.AllowOther, DirectMount: os.Geteuid() == 0,
		Options: []string{"default_permissions"}, MaxWrite: maxTransfer, MaxReadAhead: maxTransfer, MaxBackground: 64,
		DisableSplice: true,
		EnableLocks:   !o.LocalLocks, // else the kernel keeps them by itself
		// Not CAP_ATOMIC_O_TRUNC: files would be cut before the kernel finds that a program is
		// being run from them. Files that are read past the kernel's pages (content.open) can be
		// mapped all the same. Who writes to a set-id file is the mount's to look after: the kernel
		// would ask for an attribute before each write.
		ExtraCapabilities: fuse.CAP_DIRECT_IO_ALLOW_MMAP | fuse.CAP_HANDLE_KILLPRIV_V2,
	}
	if k.EnableAcl = o.ACL; o.ACL {
		k.ExtraCapabilities |= fuse.CAP_DONT_MASK
	}
	if o.NoExec {
		k.Options = append(k.Options, "noexec")
	}
	if o.ReadOnly {
		k.DirectMountFlags = syscall.MS_NOSUID | syscall.MS_NODEV | syscall.MS_RDONLY
		if !k.DirectMount {
			k.Options = append(k.Options, "ro")
		}
	}
	return k
}

// readAhead has the kernel read a whole transfer ahead of sequential readers, where this process
// may say so. Its own measure of 128 KiB makes eight requests of one.
func (m *Mounted) readAhead() {
	var s syscall.Stat_t
	if syscall.Stat(m.point, &s) != nil {
		return
	}
	device := fmt.Sprintf("/sys/class/bdi/%d:%d/read_ahead_kb", s.Dev>>8&0xfff, s.Dev&0xff|s.Dev>>12&0xfff00)
	_ = os.WriteFile(device, fmt.Append(nil, maxTransfer>>10), 0) // without the right to it reads are smaller
}

// Wait returns when the mount has ended, by Unmount or from outside.
func (m *Mounted) Wait() {
	<-m.ended
	ctx, cancel := context.WithTimeout(context.Background(), farewell)
	defer cancel()
	filelock.For(m.c).ReturnDelegations(ctx)
}

// farewell bounds what a mount that has ended still tells the masters. Without it they would find
// out by themselves, later.
const farewell = 5 * time.Second

// Unmount ends the mount. It fails with Conflict while programs use it, and may then be called
// again.
//
// Files that are open keep it from ending, so that nothing which was written can be left behind by
// it.
func (m *Mounted) Unmount() error {
	select {
	case <-m.f.gone: // whatever is mounted there now is somebody else's
		<-m.ended
		return nil
	default:
	}
	err := unmountAt(m.point)
	// The kernel lets go of a file a moment after its program has ended.
	for pause := 5 * time.Millisecond; err != nil && pause < 100*time.Millisecond; pause *= 2 {
		time.Sleep(pause)
		err = unmountAt(m.point)
	}
	if err != nil {
		return dfs.Errorf(dfs.Conflict, "unmount", m.point,
			"%v: end the programs that use it (`fuser -vm %s` lists them)", err, m.point)
	}
	<-m.ended
	return nil
}
