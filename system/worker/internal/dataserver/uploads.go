package dataserver

import (
	"context"
	"hash/crc32"
	"io"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
)

// A gateway passes the parts of a client's upload on to the under store, through any worker. No
// worker keeps anything about the upload, and the gateway checks all permissions.

// maxPartBytes is the largest part that S3 allows.
const maxPartBytes = 5 << 30

// withUploader calls f with the under store of a mount, once the request may run. It returns a gRPC
// status.
func (s *Server) withUploader(ctx context.Context, mount uint64, path string, f func(ufs.Uploader) error) error {
	turn, err := s.admit(ctx, s.writes, mount, 1)
	if err != nil {
		return rpc.ToStatus(dfs.Wrap(err, "upload", path))
	}
	defer turn.release()

	store, err := s.c.Mount(ctx, dfs.MountID(mount))
	if err != nil {
		return rpc.ToStatus(dfs.Wrap(err, "upload", path))
	}

	uploader, ok := ufs.As[ufs.Uploader](store)
	if !ok {
		return rpc.ToStatus(ufs.ErrNoUploads(path))
	}
	return rpc.ToStatus(f(uploader))
}

func uploadOf(u *proto.StoreUpload) ufs.Upload {
	return ufs.Upload{Path: u.GetUfsPath(), ID: u.GetId()}
}

// BeginUpload implements proto.DataServer.
func (s *Server) BeginUpload(ctx context.Context, q *proto.BeginUploadRequest) (*proto.StoreUpload, error) {
	properties, err := dfs.DecodeProperties(q.Properties)
	if err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, "upload", q.UfsPath))
	}

	u := &proto.StoreUpload{MountId: q.MountId, UfsPath: q.UfsPath}
	return u, s.withUploader(ctx, q.MountId, q.UfsPath, func(store ufs.Uploader) (err error) {
		u.Id, err = store.BeginUpload(ctx, q.UfsPath, properties)
		return err
	})
}

// AbortUpload implements proto.DataServer.
func (s *Server) AbortUpload(ctx context.Context, u *proto.StoreUpload) (*proto.AbortUploadResponse, error) {
	return &proto.AbortUploadResponse{}, s.withUploader(ctx, u.MountId, u.UfsPath, func(store ufs.Uploader) error {
		return store.AbortUpload(ctx, uploadOf(u))
	})
}

// UploadPart implements proto.DataServer.
func (s *Server) UploadPart(stream grpc.ClientStreamingServer[proto.WriteRequest, proto.UploadedPart]) error {
	ctx := stream.Context()
	first, err := stream.Recv()
	if err != nil {
		return rpc.ToStatus(recvError(err, ""))
	}

	h, source := first.Part, first.Source
	u := uploadOf(h.GetUpload())
	mount := h.GetUpload().GetMountId()
	foreign := source != nil && (source.File.GetMountId() != mount || source.Length != h.GetLength())
	if h.GetNumber() < 1 || h.Length < 0 || h.Length > maxPartBytes || len(first.Data) > 0 || foreign {
		return rpc.ToStatus(dfs.Errorf(dfs.InvalidArgument, "upload", u.Path,
			"the first message must describe a part of at most 5 GiB, and any source must be in the same store"))
	}

	part := &proto.UploadedPart{Number: h.Number, Length: h.Length}
	err = s.withUploader(ctx, mount, u.Path, func(store ufs.Uploader) (err error) {
		if source != nil {
			part.Etag, err = store.CopyPart(ctx, u, int(h.Number), extentOf(source))
			return err
		}

		data := &partReader{stream: stream, path: u.Path, left: h.Length}
		if err := data.fill(); err != nil { // The store would not read an empty part.
			return err
		}
		part.Etag, err = store.PutPart(ctx, u, ufs.Part{Number: int(h.Number), Size: h.Length}, data)
		return err
	})
	if err != nil {
		return err
	}

	s.Counters.WriteBytes.Add(h.Length)
	return stream.SendAndClose(part)
}

// partReader reads the data of UploadPart. The last bytes must be in the last message, so a client
// that finds the part to be wrong at its end can still withhold it.
type partReader struct {
	stream grpc.ClientStreamingServer[proto.WriteRequest, proto.UploadedPart]
	path   string
	left   int64  // bytes that have not been received
	data   []byte // what is unread of the latest message
	ended  bool
}

// Read implements io.Reader.
func (r *partReader) Read(p []byte) (int, error) {
	if err := r.fill(); err != nil {
		return 0, err
	}
	if len(r.data) == 0 {
		return 0, io.EOF
	}

	n := copy(p, r.data)
	r.data = r.data[n:]
	return n, nil
}

// fill receives messages until there is data, or the stream has ended.
func (r *partReader) fill() error {
	for len(r.data) == 0 && !r.ended {
		m, err := r.stream.Recv()
		if err != nil {
			return recvError(err, r.path)
		}

		r.left -= int64(len(m.Data))
		if r.left < 0 || m.Last != (r.left == 0) {
			return dfs.Errorf(dfs.InvalidArgument, "upload", r.path, "the part does not have its stated length")
		}
		if crc32.Checksum(m.Data, castagnoli) != m.Crc32C {
			return dfs.Errorf(dfs.Corrupted, "upload", r.path, "a chunk has the wrong checksum: send the part again")
		}
		r.data, r.ended = m.Data, m.Last
	}
	return nil
}

// completionOf returns the upload that a write to store completes, or nil.
func completionOf(header *proto.WriteHeader, store ufs.Store) (*ufs.Completion, error) {
	c := header.Completion
	if c == nil {
		return nil, nil
	}
	if !ufs.Supports[ufs.Uploader](store) {
		return nil, ufs.ErrNoUploads(header.File.UfsPath)
	}

	completion := &ufs.Completion{ID: c.Id, Overwrite: c.Overwrite}
	for _, part := range c.Parts {
		completion.Parts = append(completion.Parts,
			ufs.Part{Number: int(part.Number), ETag: part.Etag, Size: part.Length})
	}
	return completion, nil
}
