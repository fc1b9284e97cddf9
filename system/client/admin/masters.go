// Package admin is the Go API for operating a Forebay cluster: Client manages under-store mounts,
// jobs, policies and workers. Masters provides status reports, health checks, membership changes,
// backups and upgrades. Migration moves a mount to another under store.
//
// The command line is a thin layer over this package. Applications that only read and write files
// use package client.
package admin

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Masters sends administrative requests to each master at its own address. It needs neither a
// leader nor a session, so it works while the cluster is unhealthy. It is safe for concurrent use.
type Masters struct {
	h         host.Host
	addresses []string
	timeout   time.Duration
	pool      *rpc.Pool
}

// NewMasters returns a Masters for the given client addresses ("host:port"). The timeout applies to
// each request to each master. No connection is made yet. The caller must call Close.
func NewMasters(h host.Host, addresses []string, timeout time.Duration) *Masters {
	return &Masters{h: h, addresses: addresses, timeout: timeout, pool: rpc.NewPool(h, 0)}
}

// Close closes all connections.
func (m *Masters) Close() error { return m.pool.Close() }

// call sends one request to the node at address, and converts a gRPC error to a dfs.Error.
func call[T any](
	ctx context.Context, m *Masters, address string, timeout time.Duration,
	send func(context.Context, host.Conn) (*T, error),
) (*T, error) {
	conn, err := m.pool.Get(address)
	if err != nil {
		return nil, err
	}
	ctx, cancel := m.h.WithTimeout(ctx, timeout)
	defer cancel()
	response, err := send(ctx, conn)
	return response, rpc.FromStatus(err)
}

// callLeader tries each master in turn until one is the leader. Any other error from the leader is
// returned at once, because a change that may have been applied must not be sent again.
func callLeader[T any](
	ctx context.Context, m *Masters, op string, send func(context.Context, host.Conn) (*T, error),
) (*T, error) {
	var failure error
	for _, address := range m.addresses {
		response, err := call(ctx, m, address, m.timeout, send)
		if !dfs.IsKind(err, dfs.NotLeader) && !dfs.IsKind(err, dfs.Unavailable) {
			return response, dfs.Wrap(err, op, address)
		}
		failure = moreInformative(failure, dfs.Wrap(err, op, address))
	}
	return nil, withLeaderHint(failure)
}

// moreInformative returns the more useful of two masters' errors: the earlier one, unless it is nil
// or NotLeader.
func moreInformative(earlier, later error) error {
	if earlier == nil || dfs.IsKind(earlier, dfs.NotLeader) {
		return later
	}
	return earlier
}

// errNoMasters is returned when there is no master to contact.
var errNoMasters = dfs.Errorf(dfs.InvalidArgument, "contact the masters", "", "no address is configured")

// withLeaderHint returns a copy of err whose message names the leader, if err identifies one. A nil
// err means that no master was contacted.
func withLeaderHint(err error) error {
	var e *dfs.Error
	switch {
	case err == nil:
		return errNoMasters
	case errors.As(err, &e) && e.Leader != "":
		hinted := *e
		hinted.Detail += "; the leader is " + e.Leader + ": add it to the list of masters (-m)"
		return &hinted
	}
	return err
}

// Membership is the Raft configuration of the masters.
type Membership struct {
	Term uint64 `json:"term"`
	// Leader is the leader's address for clients.
	Leader  string   `json:"leader"`
	Members []Member `json:"members"`
}

// Member is one master in a Membership.
type Member struct {
	ID             string `json:"id"`
	JournalAddress string `json:"journalAddress"`
	Voter          bool   `json:"voter"`
	Leader         bool   `json:"leader"`
}

// Membership returns the leader's view of the Raft configuration.
func (m *Masters) Membership(ctx context.Context) (*Membership, error) {
	return membershipFrom(callLeader(ctx, m, "list the quorum",
		func(ctx context.Context, conn host.Conn) (*pb.MembershipResponse, error) {
			return pb.NewAdminClient(conn).Membership(ctx, &pb.MembershipRequest{})
		}))
}

// AddMember adds a voting master and returns the new configuration.
func (m *Masters) AddMember(ctx context.Context, id, journalAddress string) (*Membership, error) {
	member := &pb.Member{Id: id, Address: journalAddress, Voter: true}
	return m.changeMembership(ctx, &pb.ChangeMembershipRequest{Change: &pb.ChangeMembershipRequest_Add{Add: member}})
}

// RemoveMember removes a master and returns the new configuration.
func (m *Masters) RemoveMember(ctx context.Context, id string) (*Membership, error) {
	return m.changeMembership(ctx, &pb.ChangeMembershipRequest{Change: &pb.ChangeMembershipRequest_Remove{Remove: id}})
}

// TransferLeadership makes the master id the leader. The ID "any" lets the leader choose.
func (m *Masters) TransferLeadership(ctx context.Context, id string) (*Membership, error) {
	return m.changeMembership(ctx,
		&pb.ChangeMembershipRequest{Change: &pb.ChangeMembershipRequest_Transfer{Transfer: id}})
}

func (m *Masters) changeMembership(ctx context.Context, request *pb.ChangeMembershipRequest) (*Membership, error) {
	return membershipFrom(callLeader(ctx, m, "change the quorum",
		func(ctx context.Context, conn host.Conn) (*pb.MembershipResponse, error) {
			return pb.NewAdminClient(conn).ChangeMembership(ctx, request)
		}))
}

func membershipFrom(response *pb.MembershipResponse, err error) (*Membership, error) {
	if err != nil {
		return nil, err
	}
	out := &Membership{Term: response.Term, Leader: response.Leader}
	for _, m := range response.Members {
		out.Members = append(out.Members, Member{m.Id, m.Address, m.Voter, m.Leader})
	}
	return out, nil
}

// Addresses returns the masters' addresses in their configured order.
func (m *Masters) Addresses() []string { return m.addresses }

// Checkpoint makes the master at address flush its state and trim its journal. It returns the index
// of the last journal entry that the checkpoint covers.
func (m *Masters) Checkpoint(ctx context.Context, address string) (uint64, error) {
	response, err := call(ctx, m, address, m.timeout,
		func(ctx context.Context, conn host.Conn) (*pb.CheckpointResponse, error) {
			return pb.NewAdminClient(conn).Checkpoint(ctx, &pb.CheckpointRequest{})
		})
	return response.GetIndex(), dfs.Wrap(err, "checkpoint", address)
}

// Upgrade raises the cluster version to the latest that the masters support, and returns the old
// and the new version. The leader refuses unless every Raft member has reported that it supports
// the new version. Upgrade ignores an address that does not respond, since that master may no
// longer be a member.
func (m *Masters) Upgrade(ctx context.Context) (from, to uint32, err error) {
	request := &pb.UpgradeRequest{LatestVersions: map[string]uint32{}}
	for _, r := range m.reports(ctx, &pb.ReportRequest{}) {
		if r.err == nil {
			request.LatestVersions[r.report.Node] = r.report.LatestVersion
		}
	}

	response, err := callLeader(ctx, m, "upgrade the cluster",
		func(ctx context.Context, conn host.Conn) (*pb.UpgradeResponse, error) {
			return pb.NewAdminClient(conn).Upgrade(ctx, request)
		})
	return response.GetFrom(), response.GetTo(), err
}

// BackupOptions configures Masters.Backup.
type BackupOptions struct {
	// AnyMaster accepts a backup from a follower, whose state may be behind.
	AnyMaster bool
	// OnStart, if set, receives the size of the backup before the first byte is written.
	OnStart func(sizeBytes int64)
}

// BackupInfo describes a complete backup.
type BackupInfo struct {
	// Index is the last journal entry that the backup includes.
	Index     uint64
	SizeBytes int64
}

// Backup writes the masters' state to w. It tries the next master only if nothing has been written
// yet. After an error, the caller must discard what w has received.
func (m *Masters) Backup(ctx context.Context, w io.Writer, o BackupOptions) (BackupInfo, error) {
	var failure error
	for _, address := range m.addresses {
		info, err := m.backupFrom(ctx, address, w, o)
		if err == nil || info.SizeBytes > 0 {
			return info, err
		}
		failure = moreInformative(failure, err)
	}
	return BackupInfo{}, withLeaderHint(failure)
}

// backupFrom copies one master's backup to w. SizeBytes counts the bytes written, even on error.
func (m *Masters) backupFrom(
	ctx context.Context, address string, w io.Writer, o BackupOptions,
) (info BackupInfo, err error) {
	const op = "back up"
	conn, err := m.pool.Get(address)
	if err != nil {
		return info, err
	}

	ctx, cancel := m.h.WithCancel(ctx)
	defer cancel()

	stream, err := pb.NewAdminClient(conn).Backup(ctx, &pb.BackupRequest{Any: o.AnyMaster})
	if err != nil {
		return info, dfs.Wrap(rpc.FromStatus(err), op, address)
	}

	for want := int64(-1); ; {
		chunk, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF) && info.SizeBytes == want:
			return info, nil
		case errors.Is(err, io.EOF): // A master that shuts down ends the stream cleanly, but early.
			return info, dfs.Errorf(dfs.Unavailable, op, address,
				"the stream ended after %d bytes: try again", info.SizeBytes)
		case err != nil:
			return info, dfs.Wrap(rpc.FromStatus(err), op, address)
		}

		if want < 0 && o.OnStart != nil {
			o.OnStart(chunk.TotalBytes)
		}

		want, info.Index = chunk.TotalBytes, chunk.Index
		n, err := w.Write(chunk.Data)
		info.SizeBytes += int64(n)
		if err != nil {
			return info, dfs.Errorf(dfs.Unavailable, op, "", "%v", err)
		}
	}
}
