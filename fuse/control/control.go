// Package control lets commands find the FUSE mounts of this machine, and talk to their daemons.
//
// The kernel's mount table says which mounts exist, and who owns them. Each daemon listens on an
// abstract Unix socket whose name has the owner and the device number of its mount. The socket
// vanishes with its process, and a restarted daemon opens a new one, so nothing can be out of date.
// Unlike a FUSE request, a request on the socket has a deadline, and still works after the unmount.
//
// Any user can choose any abstract name. So a name ends in a random part, clients find it in
// /proc/net/unix, and both sides ask the kernel for the user at the other end.
//
// A client sends one line, the name of its request. The daemon sends each Reply as a line of JSON.
package control

import (
	"errors"
	"fmt"
	"net"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
)

// The requests.
const (
	describe = "describe" // one Reply without Usage, which needs no master
	measure  = "measure"  // one Reply with Usage
	await    = "await"    // one Reply at once, and one with the Outcome when the daemon ends
)

// Description says what a daemon serves, and how it reaches its cluster. It has no secrets.
type Description struct {
	Point    string   `json:"point"`
	Source   string   `json:"source"` // the URI of the store, or the masters and Root
	Root     dfs.Path `json:"root"`   // the directory of the namespace that is mounted
	ReadOnly bool     `json:"readOnly"`
	Offline  bool     `json:"offline"` // it has started without its store
	// CacheDir is set if the daemon runs its own master and worker, as a standalone mount.
	CacheDir   string `json:"cacheDir"`
	StagingDir string `json:"stagingDir"`
	Log        string `json:"log"`        // "" unless the daemon logs to a file
	Supervisor int    `json:"supervisor"` // its process ID, or 0

	Masters []string `json:"masters"` // the configured ones, and those that the daemon has learned

	// These are the daemon's settings of the same names. The paths are absolute.
	Certs     string   `json:"certs"`
	Cluster   string   `json:"cluster"`
	TokenFile string   `json:"tokenFile"`
	User      string   `json:"user"`
	Groups    []string `json:"groups"`
}

// Standalone reports whether the daemon runs its own master and worker.
func (d Description) Standalone() bool { return d.CacheDir != "" }

// UnsentProblem describes the unsent files in a staging directory.
func UnsentProblem(stagingDir string, files int64) string {
	return fmt.Sprintf("%s has %d file(s) with writes that did not reach the store: "+
		"copy what you need, and remove them", stagingDir, files)
}

// Usage describes the cache of a mount, and the files that are not in the store yet.
type Usage struct {
	UsedBytes     int64 `json:"usedBytes"`
	CapacityBytes int64 `json:"capacityBytes"`
	// HitRatio is the fraction of the bytes read that the workers had cached, or nil without reads.
	HitRatio       *float64 `json:"hitRatio"`
	PendingUploads int      `json:"pendingUploads"`
	PendingBytes   int64    `json:"pendingBytes"`
	UnsentFiles    int64    `json:"unsentFiles"`
	// UploadError is the reason why one of the pending uploads has failed, if any has.
	UploadError string `json:"uploadError,omitempty"`
	// StoreError, if set, says why the under store refuses the mount's requests.
	StoreError string `json:"storeError,omitempty"`
	// Error, if set, says why the other fields are incomplete.
	Error string `json:"error,omitempty"`
}

// Outcome is how a daemon has ended. Message is empty if it has reported no error.
type Outcome struct {
	Kind    dfs.Kind `json:"kind"`
	Message string   `json:"message"`
}

// Reply is a daemon's answer to a request.
type Reply struct {
	Description
	// Unmounted means that the kernel has ended the connection, and the daemon is finishing.
	Unmounted bool     `json:"unmounted"`
	Usage     *Usage   `json:"usage"`
	Outcome   *Outcome `json:"outcome"`
}

// userPrefix returns the start of the socket names of a user's daemons.
func userPrefix(uid int) string { return fmt.Sprintf("@forebay-mount/%d/", uid) }

// socketPrefix returns the start of the socket names for m. An earlier mount with the same device
// number may still have a daemon.
func (m *Mount) socketPrefix() string { return userPrefix(m.Owner) + m.device + "/" }

// peerOf returns the process at the other end of conn.
func peerOf(conn *net.UnixConn) (peer *unix.Ucred, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}

	controlErr := raw.Control(func(fd uintptr) {
		peer, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	})
	return peer, errors.Join(controlErr, err)
}
