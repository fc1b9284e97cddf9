package rpc

import (
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	pb "github.com/forebay/forebay/system/proto"
)

// CodecName is the content subtype of the page codec.
const CodecName = "forebay-page"

const (
	dataField = 15 // the field number of data in ReadResponse and WriteRequest

	// copyBelowBytes is the size below which copying the data is cheaper than sending it
	// separately.
	copyBelowBytes = 4 << 10

	// headRoomBytes is how far into a message the decoder searches for the data field. The
	// preceding fields normally take under 40 bytes. If they take more than this, the plain codec
	// is used.
	headRoomBytes = 256
)

func init() {
	encoding.RegisterCodecV2(plain)
	encoding.RegisterCodecV2(pageCodec{})
}

// PageCodec returns the call option that selects the page codec for the Data service.
func PageCodec() grpc.CallOption { return grpc.CallContentSubtype(CodecName) }

// pageCodec produces the same bytes as protobuf, but keeps the data field in a separate buffer.
// Protobuf would copy each 1 MiB chunk at both ends and allocate for every message. pageCodec sends
// without a copy, and receives with one copy into pooled memory.
type pageCodec struct{}

// Name implements encoding.CodecV2.
func (pageCodec) Name() string { return CodecName }

// Marshal implements encoding.CodecV2. The result holds a reference to the page's buffer until gRPC
// frees it.
func (pageCodec) Marshal(v any) (mem.BufferSlice, error) {
	switch m := v.(type) {
	case *ReadPage:
		return marshalPage(m.ReadResponse, readHead(m.ReadResponse), m.Data, m.Buffer)
	case *pb.ReadResponse:
		return marshalPage(m, readHead(m), m.Data, nil)
	case *WritePage:
		return marshalPage(m.WriteRequest, writeHead(m.WriteRequest), m.Data, m.Buffer)
	case *pb.WriteRequest:
		return marshalPage(m, writeHead(m), m.Data, nil)
	case proto.Message:
		return plain.Marshal(m)
	}
	return nil, fmt.Errorf("rpc: cannot marshal %T: it is not a protobuf message", v)
}

// readHead returns m without its data. New fields must be added here, which
// TestCodecKeepsEveryField checks.
func readHead(m *pb.ReadResponse) vtMessage {
	return &pb.ReadResponse{Offset: m.Offset, Cached: m.Cached, Crc32C: m.Crc32C, Relay: m.Relay, Place: m.Place}
}

// writeHead is like readHead for a WriteRequest.
func writeHead(m *pb.WriteRequest) vtMessage {
	return &pb.WriteRequest{
		Header: m.Header, Offset: m.Offset, Cache: m.Cache, Crc32C: m.Crc32C, Last: m.Last, Source: m.Source,
		Rewrite: m.Rewrite, Length: m.Length, CloseStagingFile: m.CloseStagingFile, Part: m.Part,
	}
}

// marshalPage encodes head, which is the message without its data, followed by the data field. data
// must not change until gRPC has sent it. Small messages and those with unknown fields use the
// plain codec.
func marshalPage(whole proto.Message, head vtMessage, data []byte, owner *PageBuffer) (mem.BufferSlice, error) {
	if len(data) < copyBelowBytes || len(whole.ProtoReflect().GetUnknown()) > 0 {
		return plain.Marshal(whole)
	}

	const tagAndLengthBytes = 12
	size := head.SizeVT()
	out := make([]byte, size, size+tagAndLengthBytes)
	if _, err := head.MarshalToSizedBufferVT(out); err != nil {
		return nil, err
	}

	out = protowire.AppendTag(out, dataField, protowire.BytesType)
	out = protowire.AppendVarint(out, uint64(len(data)))
	return mem.BufferSlice{mem.SliceBuffer(out), shareWithGRPC(data, owner)}, nil
}

// Unmarshal implements encoding.CodecV2. It frees the previous buffer of a reused page. After an
// error, the caller must still free the page.
func (pageCodec) Unmarshal(in mem.BufferSlice, v any) error {
	switch m := v.(type) {
	case *ReadPage:
		m.Free()
		if m.InFrames {
			return unmarshalFrames(in, m)
		}
		return unmarshalPage(in, m.ReadResponse, &m.Data, &m.Buffer)
	case *WritePage:
		m.Free()
		return unmarshalPage(in, m.WriteRequest, &m.Data, &m.Buffer)
	case *pb.ReadResponse:
		return unmarshalPage(in, m, &m.Data, nil)
	case *pb.WriteRequest:
		return unmarshalPage(in, m, &m.Data, nil)
	case proto.Message:
		return plain.Unmarshal(in, m)
	}
	return fmt.Errorf("rpc: cannot unmarshal into %T: it is not a protobuf message", v)
}

// unmarshalPage decodes the fields that precede the data, and then copies the data. If buffer is
// not nil, the copy is in pooled memory. The allocation is bounded by the message size, which gRPC
// limits.
func unmarshalPage(in mem.BufferSlice, m proto.Message, data *[]byte, buffer **PageBuffer) error {
	var room [headRoomBytes]byte
	total := in.Len()
	prefix := room[:in.CopyTo(room[:min(total, headRoomBytes)])]
	headLength, dataStart, ok := findData(prefix, total)
	if !ok {
		return plain.Unmarshal(in, m)
	}

	if err := proto.Unmarshal(prefix[:headLength], m); err != nil {
		return err
	}

	if buffer == nil {
		*data = make([]byte, total-dataStart)
	} else {
		*buffer = NewPageBuffer(total - dataStart)
		*data = (*buffer).Bytes()
	}

	copyFrom(*data, in, dataStart)
	return nil
}

// unmarshalFrames decodes the fields that precede the data. Instead of copying the data, it keeps
// references to the gRPC buffers that hold it.
func unmarshalFrames(in mem.BufferSlice, m *ReadPage) error {
	var room [headRoomBytes]byte
	total := in.Len()
	prefix := room[:in.CopyTo(room[:min(total, headRoomBytes)])]
	headLength, dataStart, ok := findData(prefix, total)
	if !ok {
		return plain.Unmarshal(in, m.ReadResponse)
	}

	if err := proto.Unmarshal(prefix[:headLength], m.ReadResponse); err != nil {
		return err
	}

	in.Ref()
	m.frames, m.start = append(m.frames, in...), dataStart
	return nil
}

// findData locates the data field in an encoded message of total bytes, given a prefix of the
// message. It returns the length of the preceding fields and the offset of the data. ok is false
// unless data is the last field and occurs once; the caller then uses the plain codec.
func findData(prefix []byte, total int) (headLength, dataStart int, ok bool) {
	at := 0
	for at < len(prefix) {
		number, kind, tagLength := protowire.ConsumeTag(prefix[at:])
		if tagLength < 0 {
			return 0, 0, false
		}

		if number == dataField && kind == protowire.BytesType {
			length, n := protowire.ConsumeVarint(prefix[at+tagLength:])
			start := at + tagLength + n
			if n < 0 || length == 0 || length != uint64(total-start) {
				return 0, 0, false
			}
			return at, start, true
		}

		valueLength := protowire.ConsumeFieldValue(number, kind, prefix[at+tagLength:])
		if valueLength < 0 {
			return 0, 0, false
		}
		at += tagLength + valueLength
	}
	return 0, 0, false
}

// copyFrom fills dst with the bytes of in starting at offset.
func copyFrom(dst []byte, in mem.BufferSlice, offset int) {
	for _, b := range in {
		piece := b.ReadOnlyData()
		if offset >= len(piece) {
			offset -= len(piece)
			continue
		}
		dst = dst[copy(dst, piece[offset:]):]
		offset = 0
	}
}
