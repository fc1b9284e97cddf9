package security

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/encoding/protojson"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// EventKind is the message of an audit record.
type EventKind string

// The kinds of events.
const (
	Mutation       EventKind = "mutation"
	Administration EventKind = "administration"
	Denial         EventKind = "denial"
)

// Event is one audit record. It must not contain secrets.
type Event struct {
	Kind      EventKind
	Principal *Principal // nil if the caller is not authenticated
	Peer      string     // the caller's address, if the context does not have it
	User      string     // the user as whom the principal acted
	Op        string
	Path      string
	Detail    string
	Err       error
}

// IsDenial reports whether err refuses a request because of who sent it.
func IsDenial(err error) bool {
	return dfs.IsKind(err, dfs.PermissionDenied) || dfs.IsKind(err, dfs.Unauthenticated)
}

const (
	maxFieldBytes = dfs.MaxPathBytes
	// maxDenialsPerSecond limits the recorded denials of each principal, and of all unauthenticated
	// callers together, so that a flood of denials cannot quickly push other records out of the
	// log.
	maxDenialsPerSecond = 100
)

// Audit writes audit records. It is safe for concurrent use.
type Audit struct {
	h         host.Host
	log       *slog.Logger
	mutations bool

	mu      sync.Mutex
	second  time.Time
	denials map[string]int // by principal, since second
	dropped int64
}

// NewAudit returns an Audit that writes to c.AuditLog, or else to the server's log.
func NewAudit(h host.Host, c Config, server *slog.Logger) *Audit {
	a := &Audit{h: h, log: c.AuditLog, mutations: true, denials: map[string]int{}}
	if a.log == nil {
		a.log, a.mutations = server, false
	}
	return a
}

// RecordsMutations reports whether events of the kind Mutation are recorded.
func (a *Audit) RecordsMutations() bool { return a.mutations }

// Record writes one record. If denials were dropped, the next recorded denial reports how many.
func (a *Audit) Record(ctx context.Context, e Event) {
	level := slog.LevelInfo
	principal := ""
	dropped := int64(0)
	if e.Principal != nil {
		principal = e.Principal.id
	}

	if e.Kind == Denial {
		var admitted bool
		dropped, admitted = a.admitDenial(principal)
		if !admitted {
			return
		}
		level = slog.LevelWarn
	}

	if p, ok := peer.FromContext(ctx); ok {
		e.Peer = p.Addr.String()
	}

	attrs := make([]slog.Attr, 0, 8)
	add := func(key, value string) {
		if value != "" {
			attrs = append(attrs, slog.String(key, value[:min(len(value), maxFieldBytes)]))
		}
	}

	add("principal", principal)
	add("user", e.User)
	add("peer", e.Peer)
	add("op", e.Op)
	add("path", e.Path)
	add("detail", e.Detail)
	if e.Err != nil {
		add("error", e.Err.Error())
	}
	if dropped > 0 {
		attrs = append(attrs, slog.Int64("dropped_denials", dropped))
	}

	if handler := a.log.Handler(); handler.Enabled(ctx, level) {
		record := slog.NewRecord(a.h.Now(), level, string(e.Kind), 0)
		record.AddAttrs(attrs...)
		_ = handler.Handle(ctx, record) // Config.Problems reports a failing log.
	}
}

// admitDenial enforces maxDenialsPerSecond.
func (a *Audit) admitDenial(principal string) (dropped int64, admitted bool) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if now := a.h.Now(); now.Sub(a.second).Abs() >= time.Second {
		a.second = now
		clear(a.denials)
	}

	a.denials[principal]++
	if a.denials[principal] > maxDenialsPerSecond {
		a.dropped++
		return 0, false
	}

	dropped, a.dropped = a.dropped, 0
	return dropped, true
}

// Describe returns a request as JSON, for Event.Detail. The request must not have secrets.
func Describe(request any) string {
	m, ok := request.(protobuf.Message)
	if !ok {
		return ""
	}
	text, _ := protojson.Marshal(m) // A request that was decoded can be encoded.
	return string(text)
}
