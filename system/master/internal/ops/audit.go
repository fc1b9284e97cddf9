package ops

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
)

// authorize returns PermissionDenied unless the sender of req has one of the roles in s.roles,
// and its scope permits op.
func (s *spec) authorize(req *namespace.Request, op *proto.Operation) error {
	if p := req.Principal(); !p.Has(s.roles) {
		return p.Require(s.roles, string(s.field.Name()))
	}
	if scope := req.Identity.Scope; scope.Restricted() && !s.withinScope(scope, op) {
		return scope.Refusal(string(s.field.Name()), s.path(op))
	}
	return nil
}

// Audit records the operations of a batch that the table marks for it, and those that were denied.
func Audit(
	ctx context.Context, audit *security.Audit, req *namespace.Request, ops []*proto.Operation, results []*proto.Result,
) {
	for i, result := range results {
		s := specOf(ops[i])
		if s == nil {
			continue
		}

		kind := s.audit
		if result.GetError().GetKind() == proto.ErrorKind(dfs.PermissionDenied) {
			kind = security.Denial
		} else if namespace.IsOfUploads(ops[i].GetPutRecord().GetKind()) {
			kind = security.Mutation
		}

		if kind == "" || (kind == security.Mutation && !audit.RecordsMutations()) {
			continue
		}

		event := security.Event{
			Kind: kind, Principal: req.Principal(), User: req.Identity.User, Op: string(s.field.Name()),
			Path: s.path(ops[i]), Detail: describe(ops[i]), Err: rpc.ErrorFromProto(result.GetError()),
		}
		if batch := ops[i].GetRemoveFiles(); batch != nil && event.Err == nil {
			if result.FilesAffected == 0 { // Each file gets an operation of its own.
				continue
			}
			event.Detail = fmt.Sprintf("%d of %s", result.FilesAffected, event.Detail)
		}
		if to := result.GetResolved(); to != nil {
			event.Detail = strings.TrimSpace(event.Detail + " through symbolic links in " + event.Path)
			event.Path = to.Path
			if to.Source != "" {
				event.Detail += ", where the source is " + to.Source
			}
		}
		audit.Record(ctx, event)
	}
}

// describe returns what an auditor needs to know about op besides its path. It omits all values
// that may be secret.
func describe(op *proto.Operation) string {
	switch m := specOf(op).message(op).(type) {
	case interface{ GetSource() string }:
		return "from " + m.GetSource()
	case *proto.SetAttribute, *proto.SetQuota, *proto.SetShare, *proto.AbandonFile,
		*proto.AddSnapshot, *proto.SetSnapshotAccess, *proto.RemoveSnapshot:
		return security.Describe(m)
	case *proto.PinSnapshot:
		return fmt.Sprintf("%q in %q, unpin=%t", m.Tree, m.In.GetName(), m.Unpin)
	case *proto.FreeSnapshot:
		return m.In.GetName()
	case *proto.Remove:
		if m.Recursive {
			return "recursive"
		}
	case *proto.RemoveFiles:
		paths := make([]string, len(m.Files))
		for i, f := range m.Files {
			paths[i] = f.Path
		}
		return fmt.Sprintf("%q", paths)
	case *proto.SetXattr:
		if m.Name == dfs.ACLXattr || m.Name == dfs.DefaultACLXattr {
			return m.Name + "=" + string(m.Value)
		}
		return m.Name
	case *proto.MountUfs:
		return fmt.Sprintf("%s with the options %v", config.MaskURI(m.Uri), slices.Sorted(maps.Keys(m.Options)))
	case *proto.ChangeMount:
		if u := m.Update; u != nil {
			return fmt.Sprintf("set %v, unset %v", slices.Sorted(maps.Keys(u.SetOptions)), u.UnsetOptions)
		}
		return security.Describe(m)
	case *proto.CreateCredential:
		return fmt.Sprintf("%s/%s for %s", m.Kind, m.Id, security.Describe(m.Identity))
	case *proto.RevokeCredential:
		return m.Key
	case *proto.PutRecord:
		verb := "put"
		if m.Remove {
			verb = "remove"
		} else if m.Kind == proto.RecordKind_RECORD_KIND_MEMBERSHIP {
			verb = string(m.Record.GetValue())
		}
		return fmt.Sprintf("%s %v %q", verb, m.Kind, m.Record.GetKey())
	}
	return ""
}
