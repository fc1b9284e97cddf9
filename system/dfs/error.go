package dfs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"
)

// Kind classifies an error. Kinds are part of the protocol: append new ones and never renumber.
type Kind uint32

// The kinds.
const (
	Unknown           Kind = iota // an unexpected error, usually in the server
	NotFound                      // the path, inode, block or mount does not exist
	AlreadyExists                 // the target exists
	NotDirectory                  // a path component is not a directory
	IsDirectory                   // the operation needs a file, but found a directory
	NotEmpty                      // the directory has entries and the operation is not recursive
	InvalidArgument               // the request is invalid and must not be retried
	NameTooLong                   // a name or a path exceeds its limit
	PermissionDenied              // the identity lacks a permission
	Incomplete                    // the file is still being written
	NotLeader                     // the master is not the leader; Error.Leader may name the leader
	Unavailable                   // a server, or a driver's store, is temporarily unavailable: retry with backoff
	DeadlineExceeded              // the deadline expired; the outcome of a mutation is unknown
	Canceled                      // the operation was canceled; the outcome of a mutation is unknown
	ResourceExhausted             // a queue, space or rate limit was reached: retry later
	// The master no longer has the session, so it cannot tell whether a retried mutation was
	// applied.
	SessionExpired
	Corrupted          // checksums do not match and no good copy was found
	DataLost           // the only copies of this data are gone
	ReadOnly           // the under-store mount or disk is read-only
	CrossMount         // source and target are in different under-store mounts
	UnsupportedFeature // the under store or this release does not support the operation
	Conflict           // the object changed concurrently: read it again and retry
	NoSpace            // the disk or store is full
	UnderStore         // the under store returned an error, which Detail quotes
	Stale              // an open version was replaced or removed
	QuotaExceeded      // a directory has reached its quota
	Unauthenticated    // the credential or block token is missing, invalid, expired or revoked
	// The under store is down or refuses requests for now. Clients wait for it, and return
	// UnderStore if they give up.
	StoreUnavailable
)

var kindNames = [...]string{"unknown", "not found", "already exists", "not a directory", "is a directory", "not empty",
	"invalid argument", "name too long", "permission denied", "incomplete", "not leader", "unavailable",
	"deadline exceeded", "canceled", "resource exhausted", "session expired", "corrupted", "data lost", "read-only",
	"cross-mount", "unsupported", "conflict", "no space", "under store error", "stale", "quota exceeded",
	"unauthenticated", "under store unavailable"}

// String returns the kind's name.
func (k Kind) String() string {
	if int(k) < len(kindNames) {
		return kindNames[k]
	}
	return fmt.Sprintf("kind %d", uint32(k))
}

// Retryable reports whether the same request may succeed later. A mutation is safe to retry only
// with the same session and sequence number.
func (k Kind) Retryable() bool {
	return k == NotLeader || k == Unavailable || k == ResourceExhausted || k == StoreUnavailable
}

// Error is the error type of all Forebay packages. An Error may be shared by several callers and
// must not be modified.
type Error struct {
	Kind   Kind
	Op     string // the operation, such as "create"
	Path   string // the path, block or address, if any
	Detail string // the reason, and what to do next
	Leader string // for NotLeader, the leader's address if known
	Err    error  // the cause, if any; it is not sent over RPCs

	// RetryAfter, if positive, is how long an overloaded or full server wants the caller to wait.
	RetryAfter time.Duration
}

// Error returns "op path: kind: detail".
func (e *Error) Error() string {
	s := e.Op
	if e.Path != "" {
		s += fmt.Sprintf(" %q", e.Path)
	}
	s += ": " + e.Kind.String()
	if e.Detail != "" {
		s += ": " + e.Detail
	}
	return s
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// Is reports whether target is an *Error with the same Kind and no Op or Path. It also matches
// fs.ErrNotExist, fs.ErrExist, fs.ErrPermission and fs.ErrInvalid to their kinds.
func (e *Error) Is(target error) bool {
	switch target {
	case fs.ErrNotExist:
		return e.Kind == NotFound
	case fs.ErrExist:
		return e.Kind == AlreadyExists
	case fs.ErrPermission:
		return e.Kind == PermissionDenied
	case fs.ErrInvalid:
		return e.Kind == InvalidArgument
	}

	t, ok := target.(*Error)
	return ok && t.Kind == e.Kind && t.Op == "" && t.Path == ""
}

// Errorf returns an Error with a formatted Detail.
func Errorf(kind Kind, op, path, format string, args ...any) *Error {
	return &Error{Kind: kind, Op: op, Path: path, Detail: fmt.Sprintf(format, args...)}
}

// Wrap returns an Error with the given operation and path that wraps err and has its kind. If err
// has a different operation or path, these are kept in Detail. Wrap returns err itself if it is nil
// or already has this operation and path.
func Wrap(err error, op, path string) error {
	if err == nil {
		return nil
	}

	if e, ok := errors.AsType[*Error](err); ok {
		if e.Op == op && e.Path == path {
			return err
		}

		detail := e.Detail
		switch {
		case e.Path != "" && e.Path != path:
			detail = fmt.Sprintf("%s %q: %s", e.Op, e.Path, detail)
		case e.Op != "" && e.Op != op:
			detail = e.Op + ": " + detail
		}
		return &Error{
			Kind: e.Kind, Op: op, Path: path, Detail: detail, Leader: e.Leader, Err: err, RetryAfter: e.RetryAfter,
		}
	}
	return &Error{Kind: KindOf(err), Op: op, Path: path, Detail: err.Error(), Err: err}
}

// KindOf returns the kind of the outermost Error in err's chain. Context errors have the kinds
// DeadlineExceeded and Canceled. All other errors, and nil, are Unknown.
func KindOf(err error) Kind {
	if e, ok := errors.AsType[*Error](err); ok { // errors.As would allocate, even for nil.
		return e.Kind
	}

	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return DeadlineExceeded
	case errors.Is(err, context.Canceled):
		return Canceled
	}
	return Unknown
}

// IsKind reports whether err is not nil and has kind k.
func IsKind(err error, k Kind) bool { return err != nil && KindOf(err) == k }

// RetryAfter returns Error.RetryAfter of the outermost Error in err's chain, or 0.
func RetryAfter(err error) time.Duration {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.RetryAfter
	}
	return 0
}

// DetailOf returns the Detail of an Error, or the text of any other error. err must not be nil.
func DetailOf(err error) string {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Detail
	}
	return err.Error()
}
