package hdfs

import (
	"context"
	"errors"
	"math"
	"net"
	"os"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/colinmarc/hdfs/v2"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// A client of the library sends one request at a time, and renews its leases every second even if
// it has none. So a pool opens up to maxClients, and closes those that stay unused for idleTimeout.
const (
	maxClients  = 16
	idleTimeout = 10 * time.Second
)

// pool shares connections to the NameNode. It is safe for concurrent use.
type pool struct {
	options hdfs.ClientOptions
	// oldNameNode is set once a NameNode has refused getLocatedFileInfo, which Hadoop 3.1 added.
	oldNameNode atomic.Bool

	mu      sync.Mutex
	clients []*client // those that may be acquired
	// first is the index in options.Addresses of the NameNode that a new client tries first.
	first int
}

// client is a connection to the NameNode. Its methods take absolute names, and return the errors of
// the library.
type client struct {
	*hdfs.Client
	pool     *pool
	connect  func() error // returns the same result every time
	defaults hdfs.ServerDefaults
	namenode nameNodeConnection
	address  *atomic.Pointer[string] // of the NameNode that was dialed last

	// These are guarded by pool.mu.
	users int
	idle  *time.Timer // nil while there are users
}

// acquire returns the client with the fewest users, or a new one. The caller must release it.
func (p *pool) acquire() (*client, error) {
	p.mu.Lock()
	var c *client
	if len(p.clients) > 0 {
		c = slices.MinFunc(p.clients, func(a, b *client) int { return a.users - b.users })
	}

	if c == nil || (c.users > 0 && len(p.clients) < maxClients) {
		c = &client{pool: p}
		c.connect = sync.OnceValue(c.dial)
		p.clients = append(p.clients, c)
	}

	c.users++
	if c.idle != nil {
		c.idle.Stop()
		c.idle = nil
	}
	p.mu.Unlock()

	if err := c.connect(); err != nil {
		c.retire()
		c.release()
		return nil, err
	}
	return c, nil
}

// use calls f with a client, which it retires if f fails with Unavailable.
func (p *pool) use(f func(*client) error) error {
	c, err := p.acquire()
	if err != nil {
		return err
	}
	defer c.release()
	return c.retireIfUnavailable(f(c))
}

// call is client.call on any client.
func (p *pool) call(method, message string, values fields) (response protoreflect.Message, err error) {
	err = p.use(func(c *client) (err error) {
		response, err = c.call(method, message, values)
		return err
	})
	return response, err
}

// dial connects to the active NameNode. The library skips a NameNode that is a standby or refuses
// connections, but gives up at one that hangs. So dial tries again, beginning after that one.
func (c *client) dial() (err error) {
	for range c.pool.options.Addresses {
		if c.Client != nil {
			go c.Client.Close() // It waits for a renewal of leases, which may hang too.
		}
		if err = c.dialOnce(); !errors.Is(err, os.ErrDeadlineExceeded) {
			break
		}
	}
	return err
}

// dialOnce tries the NameNodes in turn, beginning with the one that was active last.
func (c *client) dialOnce() (err error) {
	p := c.pool
	options := p.options
	p.mu.Lock()
	options.Addresses = slices.Concat(options.Addresses[p.first:], options.Addresses[:p.first])
	p.mu.Unlock()

	dialed := new(atomic.Pointer[string])
	c.address = dialed
	options.NamenodeDialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		dialed.Store(&address)
		return dial(ctx, network, address)
	}

	c.Client, err = hdfs.NewClient(options)
	if err != nil {
		return err
	}
	c.namenode = connectionOf(c.Client)
	c.defaults, err = c.ServerDefaults()

	p.mu.Lock()
	defer p.mu.Unlock()
	p.first = slices.Index(p.options.Addresses, c.nameNodeAddress())
	if err != nil {
		p.first = (p.first + 1) % len(p.options.Addresses)
	}
	return err
}

// nameNodeAddress returns the address of the NameNode that has received the last request.
func (c *client) nameNodeAddress() string { return *c.address.Load() }

// retireIfUnavailable returns err, and retires the client if err is Unavailable. Otherwise the
// library would skip the failed NameNode for five seconds, even if that NameNode has just become
// active.
func (c *client) retireIfUnavailable(err error) error {
	if kindOf(err) == dfs.Unavailable {
		c.retire()
	}
	return err
}

// retire removes c from the pool. Its last user closes it.
func (c *client) retire() {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	c.retireLocked()
}

func (c *client) retireLocked() {
	if i := slices.Index(c.pool.clients, c); i >= 0 {
		c.pool.clients = slices.Delete(c.pool.clients, i, i+1)
		c.closeIfUnused()
	}
}

func (c *client) closeIfUnused() {
	if c.users == 0 && c.Client != nil {
		go func() { _ = c.Close() }() // It waits for a request in progress.
	}
}

// retain adds a user to a client that the caller is using. That user must release it.
func (c *client) retain() {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	c.users++
}

func (c *client) release() {
	p := c.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	c.users--
	if !slices.Contains(p.clients, c) {
		c.closeIfUnused()
	} else if c.users == 0 {
		c.idle = time.AfterFunc(idleTimeout, c.retire)
	}
}

func (p *pool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.clients) > 0 {
		p.clients[0].retireLocked()
	}
}

// call sends an RPC to the NameNode. message is the common prefix of the names of the request and
// response types, such as "GetFileInfo".
func (c *client) call(method, message string, values fields) (protoreflect.Message, error) {
	request := newMessage(message+"RequestProto", values)
	response := newMessage(message+"ResponseProto", nil)
	return response, c.namenode.Execute(method, request.Interface(), response.Interface())
}

// stat returns the status of name, with block locations if it is a file. Unlike the library's Stat,
// it keeps the NameNode's message if permission is denied.
func (c *client) stat(name string) (*hdfs.FileStatus, error) {
	if !c.pool.oldNameNode.Load() {
		st, err := c.fileInfo("getLocatedFileInfo", name)
		if !isException(err, "RpcNoSuchMethodException") {
			return st, err
		}
		c.pool.oldNameNode.Store(true)
	}

	st, err := c.fileInfo("getFileInfo", name)
	if err != nil || isDir(st) {
		return st, err
	}

	page, _, err := c.list(name, "") // The listing of a file has the file itself, without a name.
	if err != nil {
		return nil, err
	}
	if len(page) != 1 || len(page[0].GetPath()) > 0 {
		return nil, dfs.Errorf(dfs.Unavailable, "", "", "the file was replaced by a directory: try again")
	}
	return page[0], nil
}

// fileInfo sends getFileInfo or getLocatedFileInfo, whose messages have the same encoding.
func (c *client) fileInfo(method, name string) (*hdfs.FileStatus, error) {
	response, err := c.call(method, "GetFileInfo", fields{"src": name})
	if err != nil {
		return nil, err
	} else if st := field(response, "fs").Message(); st.IsValid() {
		return st.Interface().(*hdfs.FileStatus), nil
	}
	return nil, os.ErrNotExist
}

// list returns one page of a directory, and whether there are more. It asks for block locations,
// because only those show which files are open.
func (c *client) list(name, after string) (page []*hdfs.FileStatus, more bool, err error) {
	response, err := c.call("getListing", "GetListing",
		fields{"src": name, "startAfter": []byte(after), "needLocation": true})
	if err != nil {
		return nil, false, err
	}

	listing := field(response, "dirList").Message()
	if !listing.IsValid() {
		return nil, false, os.ErrNotExist
	}

	entries := field(listing, "partialListing").List()
	for i := range entries.Len() {
		page = append(page, entries.Get(i).Message().Interface().(*hdfs.FileStatus))
	}
	return page, field(listing, "remainingEntries").Uint() > 0, nil
}

func (c *client) rename(from, to string, replace bool) error {
	_, err := c.call("rename2", "Rename2", fields{"src": from, "dst": to, "overwriteDest": replace})
	return err
}

func (c *client) setModTime(name string, t time.Time) error {
	const unchanged = uint64(math.MaxUint64)
	_, err := c.call("setTimes", "SetTimes",
		fields{"src": name, "mtime": uint64(max(t.UnixMilli(), 0)), "atime": unchanged})
	return err
}

// removeTemporaries empties a directory that contains only Forebay's temporary files, and reports
// whether it succeeded.
func (c *client) removeTemporaries(dir string) bool {
	page, more, err := c.list(dir, "")
	if err != nil || more ||
		slices.ContainsFunc(page, func(st *hdfs.FileStatus) bool { return !ufs.IsTemporary(string(st.GetPath())) }) {
		return false
	}

	for _, st := range page {
		if c.Remove(path.Join(dir, string(st.GetPath()))) != nil {
			return false
		}
	}
	return true
}

// chownIfPermitted sets the owner and the group, or else only the group. A refusal is not an error.
func (c *client) chownIfPermitted(name, owner, group string) (err error) {
	if owner != "" {
		err = c.Chown(name, owner, group)
	}
	if group != "" && (owner == "" || kindOf(err) == dfs.PermissionDenied) {
		err = c.Chown(name, "", group)
	}
	return ignorePermissionDenied(err)
}

// ignorePermissionDenied returns err, unless it is PermissionDenied.
func ignorePermissionDenied(err error) error {
	if kindOf(err) == dfs.PermissionDenied {
		return nil
	}
	return err
}

// keepAttributes copies the extended attributes, ACL, mode and owner of the file old to the file
// that will replace it, as far as that is permitted.
func (c *client) keepAttributes(old string, st *hdfs.FileStatus, replacement string) error {
	xattrs, err := c.GetXAttrs(old)
	for name, value := range xattrs {
		if ignorePermissionDenied(err) == nil {
			err = c.SetXAttr(replacement, name, value)
		}
	}

	if kindOf(err) == dfs.Unavailable { // Ignore other errors: extended attributes may be disabled.
		return err
	}

	if err := c.keepACL(old, st, replacement); err != nil {
		return err // Without the ACL, the mode would give the rights of its mask to the group.
	}

	if err := c.Chmod(replacement, os.FileMode(st.GetPermission().GetPerm()&permissionBits)); err != nil {
		return err
	}
	return c.chownIfPermitted(replacement, st.GetOwner(), st.GetGroup())
}
