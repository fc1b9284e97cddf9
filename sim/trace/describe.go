package trace

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// methodName shortens "/forebay.v1.Data/Read" to "Data.Read".
func methodName(full string) string {
	return serviceName(full) + "." + full[strings.LastIndexByte(full, '/')+1:]
}

// serviceName shortens "/forebay.v1.Data/Read" to "Data".
func serviceName(full string) string {
	service, _, _ := strings.Cut(strings.TrimPrefix(full, "/"), "/")
	return service[strings.LastIndexByte(service, '.')+1:]
}

// maxDescribed is the number of operations of a batch that are described. The rest are only
// counted.
const maxDescribed = 3

// describeBatch summarizes a batch, such as "create_file /a, get_status /b", using the protobuf
// field names.
func describeBatch(b *pb.OperationBatch) string {
	var words []string
	for _, op := range b.Operations[:min(len(b.Operations), maxDescribed)] {
		m := op.ProtoReflect()
		kind := m.WhichOneof(m.Descriptor().Oneofs().ByName("kind"))
		if kind == nil {
			words = append(words, "nothing")
			continue
		}
		words = append(words, strings.TrimSpace(string(kind.Name())+" "+fields(m.Get(kind).Message())))
	}

	if more := len(b.Operations) - maxDescribed; more > 0 {
		words = append(words, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(words, ", ")
}

// describedFields lists the message fields that appear in descriptions, in order.
var describedFields = []protoreflect.Name{
	"path", "source", "target", "inode", "version", "ufs_path", "offset", "length",
}

// describe summarizes a message, or returns "". It uses reflection, so new RPCs with the usual
// field names need no code here.
func describe(m any) string {
	if p, ok := m.(proto.Message); ok {
		return fields(p.ProtoReflect())
	}
	return ""
}

// fields formats the describedFields of m and of its nested file or header. Strings appear as is,
// and numbers as name=value.
func fields(m protoreflect.Message) string {
	var words []string
	for _, name := range describedFields {
		f := m.Descriptor().Fields().ByName(name)
		if f == nil || !m.Has(f) || f.IsList() {
			continue
		}
		if f.Kind() == protoreflect.StringKind {
			words = append(words, m.Get(f).String())
		} else if f.Message() == nil {
			words = append(words, string(name)+"="+m.Get(f).String())
		}
	}

	for _, name := range []protoreflect.Name{"file", "header"} {
		if f := m.Descriptor().Fields().ByName(name); f != nil && f.Message() != nil && m.Has(f) {
			words = append([]string{fields(m.Get(f).Message())}, words...)
		}
	}
	return strings.Join(slices.DeleteFunc(words, func(w string) bool { return w == "" }), " ")
}

// resultOutcome returns the first error of a batch and the number of others, or "" if there is
// none.
func resultOutcome(b *pb.ResultBatch) string {
	if b.Error != nil {
		return errorText(b.Error)
	}

	first, failed := "", 0
	for _, r := range b.Results {
		if r.Error != nil {
			if failed == 0 {
				first = errorText(r.Error)
			}
			failed++
		}
	}

	if failed > 1 {
		return fmt.Sprintf("%s, and %d more errors", first, failed-1)
	}
	return first
}

// errorText formats an error as the client would.
func errorText(e *pb.Error) string { return rpc.ErrorFromProto(e).Error() }
