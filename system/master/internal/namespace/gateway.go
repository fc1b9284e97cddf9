package namespace

import (
	"bytes"
	"context"
	"encoding/binary"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
)

// Limits on the records of gateways.
const (
	maxRecordsPerKind = 100_000
	maxPartRecords    = 10_000_000 // 1,000 uploads with all the parts that S3 allows
	maxRecordBytes    = 32 << 10
	recordPageBytes   = 256 << 10
)

// IsOfUploads reports whether records of a kind describe multipart uploads, and so grant no access.
func IsOfUploads(kind proto.RecordKind) bool {
	return kind == proto.RecordKind_RECORD_KIND_UPLOAD || kind == proto.RecordKind_RECORD_KIND_PART
}

func maxRecords(kind proto.RecordKind) int {
	if kind == proto.RecordKind_RECORD_KIND_PART {
		return maxPartRecords
	}
	return maxRecordsPerKind
}

// checkRecordAccess checks that r may use the records of the given kind.
func checkRecordAccess(r *Request, kind proto.RecordKind, op string) error {
	if !r.super() {
		return dfs.Errorf(dfs.PermissionDenied, op, "", "only the superuser may do that, and %q is not",
			r.Identity.User)
	}
	if _, known := proto.RecordKind_name[int32(kind)]; !known || kind == 0 {
		return dfs.Errorf(dfs.InvalidArgument, op, "", "there are no records of kind %d", kind)
	}
	if kind == proto.RecordKind_RECORD_KIND_CREDENTIAL {
		return dfs.Errorf(dfs.InvalidArgument, op, "", "use the operations for credentials")
	}
	return nil
}

// PutRecord creates, replaces or removes a record of the gateways. It returns NoSpace if there are
// too many of its kind.
func (e *Evaluator) PutRecord(ctx context.Context, r Request, op *proto.PutRecord) (*Proposal, error) {
	const what = "change a gateway record"
	if err := checkRecordAccess(&r, op.Kind, what); err != nil {
		return nil, err
	}

	if !IsOfUploads(op.Kind) { // A gateway must not be able to make itself an admin.
		if err := r.Principal().Require(security.Admin, what); err != nil {
			return nil, err
		}
	}

	if op.Kind == proto.RecordKind_RECORD_KIND_MEMBERSHIP && !op.Remove {
		if _, err := security.ParseMembership(op.Record.GetKey(), op.Record.GetValue()); err != nil {
			return nil, err
		}
	}

	key := gatewayKey(byte(op.Kind), string(op.Record.GetKey()))
	value := append([]byte{}, op.Record.GetValue()...)
	r.bytes = len(key) + len(value)
	if r.bytes > maxRecordBytes {
		return nil, dfs.Errorf(dfs.InvalidArgument, what, "", "it has %d bytes, the limit is %d",
			r.bytes, maxRecordBytes)
	}

	return e.do(ctx, r, nil, func(t *txn) error {
		old, err := e.view.Record(inodestore.TableGateway, key)
		if err != nil {
			return err
		}

		count, err := t.recordCount(byte(op.Kind))
		switch {
		case err != nil:
			return err
		case op.Remove && old == nil:
			return dfs.Errorf(dfs.NotFound, what, "", "it does not exist")
		case op.Remove:
			t.deleteRecord(inodestore.TableGateway, key)
			count--
		case old == nil && count >= maxRecords(op.Kind):
			return dfs.Errorf(dfs.NoSpace, what, "", "there are %d of this kind already: remove some", count)
		default:
			t.putRecord(inodestore.TableGateway, key, value)
			if old == nil {
				count++
			}
		}

		t.putRecordCount(byte(op.Kind), count)
		return nil
	})
}

// gatewayKey returns a key in TableGateway.
func gatewayKey(kind byte, name string) []byte { return append([]byte{kind}, name...) }

// recordCount returns the number of records of a kind.
func (t *txn) recordCount(kind byte) (int, error) {
	encoded, err := t.e.view.Record(inodestore.TableGateway, []byte{0, kind})
	count, _ := binary.Uvarint(encoded)
	return int(count), err
}

func (t *txn) putRecordCount(kind byte, count int) {
	t.putRecord(inodestore.TableGateway, []byte{0, kind}, binary.AppendUvarint(nil, uint64(count)))
}

// ListRecords returns a page of the gateways' records, and reports whether there are more.
func ListRecords(
	reader inodestore.Reader, r *Request, op *proto.ListRecords,
) (page []*proto.Record, more bool, err error) {
	if err := checkRecordAccess(r, op.Kind, "read gateway records"); err != nil {
		return nil, false, err
	}
	return recordPage(reader, gatewayKey(byte(op.Kind), string(op.Prefix)), gatewayKey(byte(op.Kind), string(op.From)))
}

// recordPage is like ListRecords for whole keys, and checks no permission.
func recordPage(reader inodestore.Reader, prefix, from []byte) (page []*proto.Record, more bool, err error) {
	size := 0
	err = reader.Records(inodestore.TableGateway, prefix, from, func(key, value []byte) bool {
		more = size >= recordPageBytes
		if !more {
			page = append(page, &proto.Record{Key: bytes.Clone(key[1:]), Value: bytes.Clone(value)})
			size += len(key) + len(value)
		}
		return !more
	})
	return page, more, err
}
