package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/forebay/forebay/fuse/internal/mountpoint"
)

const (
	// Timeout is how long a daemon has to answer. That includes the time to restart it.
	Timeout       = 5 * time.Second
	retryInterval = 50 * time.Millisecond
	maxReplyBytes = 1 << 20
)

// The reasons why a mount's daemon cannot be asked.
var (
	ErrDead        = errors.New("its daemon has died")
	ErrHung        = errors.New("its daemon does not respond")
	ErrUnreachable = errors.New("its daemon is out of reach, as in another container")
	ErrForeign     = errors.New("it belongs to another user")
)

// Daemon is the process that serves a mount.
type Daemon struct {
	Reply     // the latest
	PID   int // 0 if the process is in another PID namespace

	socket string
	owner  int
}

// Daemon finds the daemon of m, and asks it for its description. It returns ErrDead, ErrHung,
// ErrUnreachable, ErrForeign or the error of ctx.
func (m *Mount) Daemon(ctx context.Context) (*Daemon, error) {
	if uid := os.Geteuid(); uid != 0 && uid != m.Owner && !m.shared {
		return nil, ErrForeign
	}

	limited, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()

	var stale chan bool
	failure := ErrHung
	for {
		for _, socket := range sockets(m.socketPrefix()) {
			d := &Daemon{socket: socket, owner: m.Owner}
			if d.ask(limited, describe) == nil && !d.Unmounted {
				return d, nil
			}
		}

		// Only the kernel can tell a dead mount from one whose daemon is starting.
		if stale == nil && limited.Err() == nil {
			stale = make(chan bool, 1)
			go func() { stale <- mountpoint.IsStale(m.Point) }()
		}

		select {
		case dead := <-stale:
			if dead {
				return nil, ErrDead
			}
			failure = ErrUnreachable
		case <-time.After(retryInterval):
		case <-limited.Done():
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			return nil, failure
		}
	}
}

// Finishing returns the daemons of this user whose mounts are gone, but which are still uploading
// or stopping. It leaves out those that do not answer, and those of other mount namespaces.
func (t *Table) Finishing(ctx context.Context) (daemons []*Daemon) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()

	all := sockets(userPrefix(os.Getuid()))
	for _, m := range t.Mounts {
		serves := func(socket string) bool { return strings.HasPrefix(socket, m.socketPrefix()) }
		if newest := slices.IndexFunc(all, serves); newest >= 0 {
			all = slices.Delete(all, newest, newest+1)
		}
	}

	answers := make(chan *Daemon, len(all))
	for _, socket := range all {
		go func() {
			d := &Daemon{socket: socket, owner: os.Getuid()}
			_ = d.ask(ctx, describe) // After an error, Unmounted is false.
			answers <- d
		}()
	}

	for range all {
		if d := <-answers; d.Unmounted && sharesMountNamespace(d.PID) {
			daemons = append(daemons, d)
		}
	}
	slices.SortFunc(daemons, func(a, b *Daemon) int { return strings.Compare(a.Point, b.Point) })
	return daemons
}

func sharesMountNamespace(pid int) bool {
	own, _ := os.Readlink("/proc/self/ns/mnt") // It is "" after an error.
	other, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", pid))
	return err == nil && other == own
}

// sockets returns the names of the Unix sockets that start with prefix, in descending order.
func sockets(prefix string) (names []string) {
	text, _ := os.ReadFile("/proc/net/unix") // Without it, no daemon is in reach.
	for line := range strings.Lines(string(text)) {
		if _, rest, found := strings.Cut(line, " "+prefix); found {
			names = append(names, prefix+strings.TrimSpace(rest))
		}
	}

	slices.Sort(names)
	slices.Reverse(names)
	return slices.Compact(names) // Accepted connections have the name of their listener.
}

// Measure updates d.Reply, with its Usage. That stays nil unless the caller is the owner or root.
func (d *Daemon) Measure(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	return d.ask(ctx, measure)
}

func (d *Daemon) ask(ctx context.Context, request string) error {
	conn, _, err := d.open(ctx, request)
	if err == nil {
		_ = conn.Close()
	}
	return err
}

// open sends a request, and stores the first reply in d. The caller must close the connection.
func (d *Daemon) open(ctx context.Context, request string) (_ net.Conn, _ *json.Decoder, err error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: d.socket}) // It never blocks.
	if err != nil {
		return nil, nil, err
	}

	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer func() {
		stop()
		if err != nil {
			_ = conn.Close()
		}
	}()

	peer, err := peerOf(conn)
	if err != nil {
		return nil, nil, err
	}
	if int(peer.Uid) != d.owner {
		return nil, nil, syscall.EPERM
	}

	if _, err := fmt.Fprintln(conn, request); err != nil {
		return nil, nil, err
	}

	var reply Reply
	replies := json.NewDecoder(io.LimitReader(conn, maxReplyBytes))
	if err := replies.Decode(&reply); err != nil {
		return nil, nil, err
	}

	d.Reply = reply
	d.PID = int(peer.Pid)
	return conn, replies, nil
}

// Watch returns a channel that receives the daemon's Outcome, or nil if the daemon dies or ctx ends
// first. The caller must be the owner or root, and must end ctx.
func (d *Daemon) Watch(ctx context.Context) (<-chan *Outcome, error) {
	limited, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()

	conn, replies, err := d.open(limited, await)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })

	ended := make(chan *Outcome, 1)
	go func() {
		var last Reply
		_ = replies.Decode(&last) // After an error, there is no outcome.
		ended <- last.Outcome
	}()
	return ended, nil
}
