package rpc

import (
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/durationpb"

	pb "github.com/forebay/forebay/system/proto"
)

// fill sets about half of m's fields to random values, recursing down to depth.
func fill(r *rand.Rand, m protoreflect.Message, depth int) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		switch {
		case r.IntN(2) == 0:
		case f.IsMap():
			value := scalar(r, f.MapValue())
			m.Mutable(f).Map().Set(protoreflect.ValueOfString(word(r)).MapKey(), value)
		case f.Message() != nil && depth == 0:
		case f.IsList():
			for range r.IntN(4) {
				if list := m.Mutable(f).List(); f.Message() != nil {
					fill(r, list.AppendMutable().Message(), depth-1)
				} else {
					list.Append(scalar(r, f))
				}
			}
		case f.Message() != nil:
			fill(r, m.Mutable(f).Message(), depth-1)
		default:
			m.Set(f, scalar(r, f))
		}
	}
}

func word(r *rand.Rand) string { return strings.Repeat("é", r.IntN(90)) }

// scalar returns a random value for f, with encodings of varying length.
func scalar(r *rand.Rand, f protoreflect.FieldDescriptor) protoreflect.Value {
	n := r.Uint64() >> r.IntN(64)
	switch f.Kind() {
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(word(r))
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes([]byte(word(r)))
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(n%2 == 0)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(protoreflect.EnumNumber(n % 5))
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(int32(n))
	case protoreflect.Int64Kind, protoreflect.Sint64Kind:
		return protoreflect.ValueOfInt64(int64(n))
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return protoreflect.ValueOfUint32(uint32(n))
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return protoreflect.ValueOfUint64(n)
	case protoreflect.DoubleKind:
		return protoreflect.ValueOfFloat64(float64(n))
	}
	panic("scalar: unsupported kind " + f.Kind().String())
}

// TestPlainCodecIsProtobuf checks that the codec and protobuf can read each other's output for
// every message of the protocol.
func TestPlainCodecIsProtobuf(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	messages := 0
	protoregistry.GlobalTypes.RangeMessages(func(kind protoreflect.MessageType) bool {
		if kind.Descriptor().ParentFile().Package() != "forebay.v1" || kind.Descriptor().IsMapEntry() {
			return true
		}

		messages++
		if _, ok := kind.New().Interface().(vtMessage); !ok {
			t.Errorf("%s has no vtprotobuf methods: run make proto", kind.Descriptor().Name())
		}

		for range 50 {
			want := kind.New()
			read := kind.New().Interface()
			received := kind.New()
			fill(r, want, 3)
			fill(r, received, 3)
			out, err := plain.Marshal(want.Interface())
			if err == nil {
				err = proto.Unmarshal(out.Materialize(), read)
			}
			if err != nil || !proto.Equal(read, want.Interface()) {
				t.Fatalf("protobuf reads %v (%v), want %v", read, err, want)
			}

			wire, _ := proto.Marshal(want.Interface())
			if err := plain.Unmarshal(framed(wire, 1+r.IntN(100)), received.Interface()); err != nil ||
				!proto.Equal(received.Interface(), want.Interface()) {
				t.Fatalf("the codec reads %v (%v), want %v", received, err, want)
			}
		}
		return true
	})

	if messages < 50 {
		t.Errorf("only %d messages were tried", messages)
	}
}

// TestPlainCodecIsDefault checks that the codec is gRPC's default, and that it delegates other
// values to the original.
func TestPlainCodecIsDefault(t *testing.T) {
	codec := encoding.GetCodecV2("proto")
	if _, ok := codec.(plainCodec); !ok {
		t.Fatalf("gRPC uses %T", codec)
	}

	foreign := durationpb.New(12345)
	got := &durationpb.Duration{}
	out, err := codec.Marshal(foreign)
	if err == nil {
		err = codec.Unmarshal(out, got)
	}
	if err != nil || !proto.Equal(got, foreign) {
		t.Errorf("another project's message came as %v, %v", got, err)
	}
	if _, err := codec.Marshal("text"); err == nil {
		t.Error("a string was taken for a message")
	}
}

// TestPlainCodecText checks that the receiver rejects invalid UTF-8 in fields, lists and maps.
func TestPlainCodecText(t *testing.T) {
	const bad = "\xff\xfe"
	for name, m := range map[string]proto.Message{
		"field": &pb.GetStatus{Path: bad},
		"within": &pb.OperationBatch{
			Operations: []*pb.Operation{{Kind: &pb.Operation_GetStatus{GetStatus: &pb.GetStatus{Path: bad}}}},
		},
		"list":  &pb.Identity{Groups: []string{"wheel", bad}},
		"key":   &pb.Mount{Options: map[string]string{bad: ""}},
		"value": &pb.Mount{Options: map[string]string{"region": bad}},
	} {
		out, err := plain.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		if err := plain.Unmarshal(out, proto.Clone(m)); err == nil || !strings.Contains(err.Error(), "UTF-8") {
			t.Errorf("%s: the answer is %v", name, err)
		}
	}
}

// same reports whether a and b are equal after normalizing the encoding of their unknown fields.
func same(a, b proto.Message) bool {
	for _, m := range []proto.Message{a, b} {
		wire, err := proto.Marshal(m)
		if err != nil || proto.Unmarshal(wire, m) != nil {
			return false
		}
	}
	return proto.Equal(a, b)
}

// FuzzPlainCodecUnmarshal checks that the codec and protobuf agree on all input that both accept.
// They differ slightly in what they reject.
func FuzzPlainCodecUnmarshal(f *testing.F) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 20 {
		m := &pb.OperationBatch{}
		fill(r, m.ProtoReflect(), 3)
		wire, _ := proto.Marshal(m)
		f.Add(wire)
	}

	f.Fuzz(func(t *testing.T, wire []byte) {
		got, want := &pb.OperationBatch{}, &pb.OperationBatch{}
		if plain.Unmarshal(mem.BufferSlice{mem.SliceBuffer(wire)}, got) != nil {
			return
		}
		if proto.Unmarshal(wire, want) == nil && !same(got, want) {
			t.Errorf("%x is %v, protobuf says %v", wire, got, want)
		}
	})
}
