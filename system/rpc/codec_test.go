package rpc

import (
	"bytes"
	"testing"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	pb "github.com/forebay/forebay/system/proto"
)

func pattern(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(i * 31)
	}
	return b
}

// framed splits wire into buffers of at most size bytes, like HTTP/2 frames.
func framed(wire []byte, size int) mem.BufferSlice {
	var out mem.BufferSlice
	for len(wire) > size {
		out = append(out, mem.SliceBuffer(wire[:size]))
		wire = wire[size:]
	}
	return append(out, mem.SliceBuffer(wire))
}

// TestCodecIsProtobuf checks that the page codec and protobuf can read each other's output, for all
// size classes and frame sizes.
func TestCodecIsProtobuf(t *testing.T) {
	for _, n := range []int{0, 1, copyBelowBytes - 1, copyBelowBytes, 64 << 10, 64<<10 + 1, 1 << 20, 1<<20 + 1} {
		want := &pb.WriteRequest{
			Header: &pb.WriteHeader{File: &pb.FileRef{Inode: 9, UfsPath: "a/b"}, ToUfs: true},
			Offset: 1 << 40, Cache: true, Crc32C: 0xffffffff, Last: true, Data: pattern(n),
		}
		out, err := pageCodec{}.Marshal(want)
		if err != nil {
			t.Fatal(err)
		}

		var plain pb.WriteRequest
		if err := proto.Unmarshal(out.Materialize(), &plain); err != nil || !proto.Equal(want, &plain) {
			t.Errorf("%d bytes: protobuf does not read what the codec wrote (%v)", n, err)
		}

		wire, _ := proto.Marshal(want)
		for _, cut := range []int{1, 7, 16 << 10, len(wire)} {
			if cut < 16<<10 && n > 64<<10 {
				continue
			}
			page := NewWritePage()
			if err := (pageCodec{}).Unmarshal(framed(wire, cut), page); err != nil || !proto.Equal(want, page) {
				t.Errorf("%d bytes cut by %d: the codec does not read what protobuf wrote (%v)", n, cut, err)
			}
			page.Free()
		}
	}
}

// TestCodecSharesData checks that a page is sent without a copy and stays valid until gRPC frees
// it.
func TestCodecSharesData(t *testing.T) {
	buffer := NewPageBuffer(1 << 20)
	copy(buffer.Bytes(), pattern(1<<20))
	page := &ReadPage{ReadResponse: &pb.ReadResponse{Offset: 5, Data: buffer.Bytes()}, Buffer: buffer}
	out, err := pageCodec{}.Marshal(page)
	if err != nil {
		t.Fatal(err)
	}
	if len(out) != 2 || &out[1].ReadOnlyData()[0] != &buffer.Bytes()[0] {
		t.Fatal("the data was copied")
	}

	buffer.Free()
	if !bytes.Equal(out[1].ReadOnlyData(), pattern(1<<20)) {
		t.Fatal("the data changed while gRPC held it")
	}

	out.Free()
	if got := buffer.refs.Load(); got != 0 {
		t.Fatalf("%d references are left", got)
	}
}

// TestPageBufferDoubleFree checks that a double free panics.
func TestPageBufferDoubleFree(t *testing.T) {
	b := NewPageBuffer(2 << 20) // too large to be pooled and reused
	b.Free()
	defer func() {
		if recover() == nil {
			t.Error("the second Free went unnoticed")
		}
	}()
	b.Free()
}

// FuzzCodecUnmarshal checks that the page codec agrees with the plain codec on all input.
func FuzzCodecUnmarshal(f *testing.F) {
	for _, m := range []proto.Message{
		&pb.WriteRequest{}, &pb.WriteRequest{Data: []byte("x")},
		&pb.WriteRequest{Offset: 1, Crc32C: 2, Cache: true, Last: true, Data: pattern(300)},
		&pb.WriteRequest{Header: &pb.WriteHeader{File: &pb.FileRef{UfsPath: "p"}}},
	} {
		wire, _ := proto.Marshal(m)
		f.Add(wire, 16)
		f.Add(append(wire, wire...), 3)
		f.Add(append(wire, 0xf8, 0x07, 0x01), 300)
	}

	f.Fuzz(func(t *testing.T, wire []byte, cut int) {
		in := framed(wire, max(cut, 1))
		var want pb.WriteRequest
		wantErr := plain.Unmarshal(in, &want)
		page := NewWritePage()
		unpaged := &pb.WriteRequest{}
		defer page.Free()

		for _, got := range []proto.Message{page, unpaged} {
			err := pageCodec{}.Unmarshal(in, got)
			if (err == nil) != (wantErr == nil) {
				t.Fatalf("%T: error %v, the plain codec says %v", got, err, wantErr)
			}
			if err == nil && !proto.Equal(got, &want) {
				t.Fatalf("%T: got %v, the plain codec says %v", got, got, &want)
			}
		}

		if wantErr != nil {
			return
		}

		out, err := pageCodec{}.Marshal(page)
		if err != nil {
			t.Fatal(err)
		}

		var back pb.WriteRequest
		if err := proto.Unmarshal(out.Materialize(), &back); err != nil || !same(&back, &want) {
			t.Fatalf("written again: %v, %v; want %v", err, &back, &want)
		}
		out.Free()
	})
}

// countedPool counts the buffers returned to it.
type countedPool struct{ back int }

func (*countedPool) Get(n int) *[]byte { b := make([]byte, n); return &b }
func (p *countedPool) Put(*[]byte)     { p.back++ }

// TestPagesInFrames checks that InFrames yields the right bytes for any frame size, and releases
// each frame exactly once.
func TestPagesInFrames(t *testing.T) {
	for _, n := range []int{0, 1, copyBelowBytes, 64 << 10, 1 << 20} {
		want := &pb.ReadResponse{Offset: 1 << 40, Cached: true, Crc32C: 0xffffffff, Data: pattern(n)}
		wire, err := proto.Marshal(want)
		if err != nil {
			t.Fatal(err)
		}

		for _, cut := range []int{5, 2000, 16 << 10, len(wire) + 1} {
			if cut < 2000 && n > 64<<10 {
				continue
			}

			page := NewReadPage()
			pool := &countedPool{}
			frames := 0
			page.InFrames = true

			for range 2 { // The second round reuses the page.
				var in mem.BufferSlice
				for _, piece := range framed(wire, cut) {
					bytes := append([]byte(nil), piece.ReadOnlyData()...)
					if !mem.IsBelowBufferPoolingThreshold(cap(bytes)) {
						frames++
					}
					in = append(in, mem.NewBuffer(&bytes, pool))
				}

				if err := (pageCodec{}).Unmarshal(in, page); err != nil {
					t.Fatal(err)
				}

				in.Free() // gRPC frees its buffers after Unmarshal.
				got := bytes.Join(page.Pieces(nil), nil)
				if !bytes.Equal(got, want.Data) || page.Offset != want.Offset ||
					page.Crc32C != want.Crc32C || !page.Cached {
					t.Fatalf("%d bytes cut by %d: %d bytes, %v", n, cut, len(got), page.Offset)
				}

				for _, piece := range page.Pieces(nil) {
					if len(piece) == 0 {
						t.Errorf("%d bytes cut by %d: an empty piece", n, cut)
					}
				}
			}

			page.Free()
			page.Free()
			if pool.back != frames || len(page.Pieces(nil)) != 0 {
				t.Errorf("%d bytes cut by %d: %d of %d frames went back", n, cut, pool.back, frames)
			}
		}
	}
}
