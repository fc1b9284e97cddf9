package raftjournal

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/sockets"
	"github.com/forebay/forebay/system/journal"
)

// Every connection begins with one hello in each direction: helloMagic, a big-endian uint16 length,
// and that many bytes of JSON. Raft's messages follow, unless the connection is a probe or is
// refused.
const (
	helloMagic       = "FBJ1"
	handshakeTimeout = 5 * time.Second
	probeTimeLimit   = time.Second
)

// hello describes its sender.
type hello struct {
	Probe   bool   `json:",omitempty"` // in a request: respond and close the connection
	Target  string `json:",omitempty"` // in a request: the member that is expected at the address
	Refusal string `json:",omitempty"` // in a response: why the connection is refused

	Member         string
	Process        uint64
	Directory      uint64
	BootstrapDirs  []uint64 `json:",omitempty"`
	Cluster        dfs.Cluster
	Origin, Backup origin
	History        bool
	Creator        bool
	Force          bool   // Config.ForceBootstrap
	Peers          uint32 // a checksum of Config.Peers; 0 if there are none
	// Rewrites is set by every build that rewrites an earlier encoding before it starts.
	Rewrites bool `json:",omitempty"`

	// The remaining fields are set only in responses to probes.
	Members             []journal.Member `json:",omitempty"`
	LastIndex, LastTerm uint64
	Voting              bool   // the member has caught up, and can write its log
	Fault               string `json:",omitempty"`
}

func writeHello(w io.Writer, h hello) error {
	body, err := json.Marshal(h)
	if err != nil {
		return err
	}
	if len(body) > 1<<16-1 {
		return fmt.Errorf("a handshake of %d bytes is too long", len(body))
	}
	_, err = w.Write(append(binary.BigEndian.AppendUint16([]byte(helloMagic), uint16(len(body))), body...))
	return err
}

// readHello reads exactly one hello.
func readHello(r io.Reader) (h hello, err error) {
	var head [len(helloMagic) + 2]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return h, err
	}
	if string(head[:len(helloMagic)]) != helloMagic {
		return h, errors.New("the other end is not a master's journal: check the address")
	}

	body := make([]byte, binary.BigEndian.Uint16(head[len(helloMagic):]))
	if _, err := io.ReadFull(r, body); err != nil {
		return h, err
	}
	return h, json.Unmarshal(body, &h)
}

func peersChecksum(peers []journal.Member) uint32 {
	if len(peers) == 0 {
		return 0
	}
	var all []string
	for _, p := range peers {
		all = append(all, p.ID+"="+p.Address)
	}
	slices.Sort(all)
	return crc32.ChecksumIEEE([]byte(strings.Join(all, ","))) | 1
}

// describe returns this member's hello, with the fields for probes if full is set.
func (a *admission) describe(full bool) hello {
	id := a.identity()
	h := hello{Member: id.Member, Process: a.process, Cluster: id.Cluster, Origin: id.Origin, Backup: id.Backup,
		History: a.hasHistory(id), Creator: id.Creator, Force: a.config.ForceBootstrap,
		Peers: peersChecksum(a.config.Peers), Directory: id.Directory, BootstrapDirs: id.BootstrapDirs,
		Rewrites: true}
	if !full || !a.running.Load() {
		return h
	}

	h.Members, _ = a.Members(background)
	h.LastIndex, h.LastTerm, _ = a.detector.lastEntry()
	mark, _ := a.log.meta.GetStable(learnerKey)
	h.Voting = a.log.failed() == nil && (len(mark) != 8 || binary.BigEndian.Uint64(mark) == 0)
	if err := a.fault(); err != nil {
		h.Fault = err.Error()
	}
	return h
}

// exchange connects to address and exchanges hellos, within ctx.
func (j *Journal) exchange(ctx context.Context, address string, request hello) (net.Conn, hello, error) {
	raw, err := sockets.Dial(ctx, address)
	if err != nil {
		return nil, hello{}, err
	}

	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	conn := raw
	if a := j.config.Authenticator; a != nil {
		conn, err = a.Connect(ctx, raw)
	}
	if err == nil {
		err = writeHello(conn, request)
	}

	var response hello
	if err == nil {
		response, err = readHello(conn)
	}
	if !stop() {
		err = ctx.Err()
	}
	if err != nil {
		_ = raw.Close()
		return nil, hello{}, fmt.Errorf("handshake with %s: %w", address, err)
	}
	return conn, response, nil
}

// probeResult is a member's response to a probe.
type probeResult struct {
	ID, Address string // as expected by the prober
	hello
	err error
}

// probeAll probes members concurrently and returns the results in the same order.
func (j *Journal) probeAll(ctx context.Context, members []journal.Member, limit time.Duration) []probeResult {
	ctx, cancel := j.host.WithTimeout(ctx, limit)
	defer cancel()

	all := make([]probeResult, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() {
			conn, response, err := j.exchange(ctx, m.Address, hello{Probe: true})
			if err == nil {
				_ = conn.Close()
			}
			all[i] = probeResult{m.ID, m.Address, response, err}
		})
	}

	wg.Wait()
	return all
}

// dial opens a connection for Raft's messages.
func (a *admission) dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if err := a.beginDial(); err != nil {
		return nil, err
	}

	request := a.describe(false)
	if a.running.Load() {
		members, _ := a.Members(background)
		if i := slices.IndexFunc(members, func(m journal.Member) bool { return m.Address == string(address) }); i >= 0 {
			request.Target = members[i].ID
		}
	}

	ctx, cancel := a.host.WithTimeout(a.ctx, timeout)
	defer cancel()

	conn, response, err := a.exchange(ctx, string(address), request)
	if err == nil && response.Refusal != "" {
		err = fmt.Errorf("%s refuses the connection: %s", address, response.Refusal)
	} else if err == nil {
		err = a.checkEncoding(response)
	}
	if err != nil {
		if conn != nil {
			_ = conn.Close()
		}
		a.release(nil)
		return nil, err
	}
	return &admittedConn{Conn: conn, release: sync.OnceFunc(func() { a.release(conn) })}, nil
}

// admittedConn is a connection that counts as open until it is closed.
type admittedConn struct {
	net.Conn
	release func()
}

// Close implements net.Conn.
func (c *admittedConn) Close() error {
	c.release()
	return c.Conn.Close()
}

// acceptedConn performs the handshake in its first Read, so that a slow peer does not block Accept.
// The transport reads and closes it from one goroutine, and closes it only after Raft has responded
// to the last request.
type acceptedConn struct {
	net.Conn
	admission *admission
	admitted  bool
}

// Read implements net.Conn. It returns io.EOF after a probe or a refusal.
func (c *acceptedConn) Read(b []byte) (int, error) {
	if !c.admitted {
		if err := c.handshake(); err != nil {
			return 0, err
		}
	}
	return watchedConn{c.Conn, c.admission.detector.connectionEnded}.Read(b)
}

func (c *acceptedConn) handshake() error {
	a := c.admission
	_ = c.SetDeadline(time.Now().Add(handshakeTimeout))

	if authenticator := a.config.Authenticator; authenticator != nil {
		secured, err := authenticator.Accept(c.Conn)
		if err != nil {
			return io.EOF // The Authenticator has recorded the reason.
		}
		c.Conn = secured
	}

	peer, err := readHello(c.Conn)
	if err != nil {
		return err
	}

	var refusal string
	if !peer.Probe {
		if err := a.admit(c.Conn, peer); err != nil {
			refusal = dfs.DetailOf(err)
			a.logger.Error("refused a connection", "from", peer.Member, "reason", refusal)
		}
		c.admitted = refusal == ""
	}

	response := a.describe(peer.Probe)
	response.Refusal = refusal
	if writeHello(c.Conn, response) != nil || !c.admitted {
		return io.EOF
	}
	return c.SetDeadline(time.Time{})
}

// Close implements net.Conn.
func (c *acceptedConn) Close() error {
	if c.admitted {
		c.admitted = false
		c.admission.release(c.Conn)
	}
	return c.Conn.Close()
}
