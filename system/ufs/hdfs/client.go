package hdfs

import (
	"math"
	"os"
	"path"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/colinmarc/hdfs/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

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
}

// client is a connection to the NameNode. Its methods take absolute names, and return the errors of
// the library.
type client struct {
	*hdfs.Client
	pool     *pool
	connect  func() error // returns the same result every time
	defaults hdfs.ServerDefaults
	namenode interface {
		Execute(method string, request, response proto.Message) error
	}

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

// dial connects to the active NameNode.
func (c *client) dial() (err error) {
	c.Client, err = hdfs.NewClient(c.pool.options)
	if err != nil {
		return err
	}
	// The library lacks a no-replace rename, a listing that starts after a name, and millisecond
	// timestamps. Those requests use its unexported connection, obtained by reflection.
	field := reflect.ValueOf(c.Client).Elem().FieldByName("namenode")
	reflect.ValueOf(&c.namenode).Elem().Set(reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem())
	c.defaults, err = c.ServerDefaults()
	return err
}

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

// fields are the fields of a request, by their names in Hadoop's ClientNamenodeProtocol.proto.
type fields map[protoreflect.Name]any

// call sends an RPC to the NameNode. message is the common prefix of the names of the request and
// response types, such as "GetFileInfo".
func (c *client) call(method, message string, values fields) (protoreflect.Message, error) {
	var messages [2]protoreflect.Message
	for i, suffix := range []string{"RequestProto", "ResponseProto"} {
		t, err := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName("hadoop.hdfs." + message + suffix))
		if err != nil {
			return nil, err
		}
		messages[i] = t.New()
	}

	request, response := messages[0], messages[1]
	for name, value := range values {
		request.Set(request.Descriptor().Fields().ByName(name), protoreflect.ValueOf(value))
	}
	return response, c.namenode.Execute(method, request.Interface(), response.Interface())
}

func field(m protoreflect.Message, name protoreflect.Name) protoreflect.Value {
	return m.Get(m.Descriptor().Fields().ByName(name))
}

// stat returns the status of name, with block locations if it is a file. Unlike the library's Stat,
// it keeps the NameNode's message if permission is denied.
func (c *client) stat(name string) (*hdfs.FileStatus, error) {
	if !c.pool.oldNameNode.Load() {
		st, err := c.fileInfo("getLocatedFileInfo", name)
		if !isUnknownMethod(err) {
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
