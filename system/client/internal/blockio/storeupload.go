package blockio

import (
	"context"
	"errors"
	"hash/crc32"
	"io"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// A request about an upload may take uploadTimeout, plus the time for its data at minPartRate bytes
// a second.
const (
	uploadTimeout = 2 * time.Minute
	minPartRate   = 8 << 10
)

// uploadKey spreads uploads and their parts over the workers.
func uploadKey(path string, part int32) dfs.FileVersion {
	return dfs.FileVersion{Inode: dfs.InodeID(xxhash.Sum64String(path)), Version: uint64(part)}
}

// BeginUpload implements admin.Uploads.Begin.
func (c *Client) BeginUpload(ctx context.Context, q *pb.BeginUploadRequest) (u *pb.StoreUpload, err error) {
	err = c.anyWorker(ctx, uploadKey(q.UfsPath, 0), uploadTimeout, func(ctx context.Context, w pb.DataClient) error {
		u, err = w.BeginUpload(ctx, q)
		return err
	})
	return u, dfs.Wrap(err, "upload", q.UfsPath)
}

// AbortUpload implements admin.Uploads.Abort.
func (c *Client) AbortUpload(ctx context.Context, u *pb.StoreUpload) error {
	err := c.anyWorker(ctx, uploadKey(u.UfsPath, 0), uploadTimeout, func(ctx context.Context, w pb.DataClient) error {
		_, err := w.AbortUpload(ctx, u)
		return err
	})
	return dfs.Wrap(err, "abort the upload to", u.UfsPath)
}

// CopyPart implements admin.Uploads.CopyPart.
func (c *Client) CopyPart(ctx context.Context, u *pb.StoreUpload, number int32, s Source) (*pb.UploadedPart, error) {
	if err := s.check(); err != nil {
		return nil, err
	}
	if !s.isStored() || uint64(s.File.MountID) != u.MountId || s.Length == 0 {
		return nil, dfs.Errorf(dfs.UnsupportedFeature, "copy from", string(s.File.Path), "it is in another store")
	}

	first := &pb.WriteRequest{
		Part:   &pb.PartHeader{Upload: u, Number: number, Length: s.Length},
		Source: &pb.SourceRange{File: RefOf(s.File), Offset: s.Offset, Length: s.Length},
	}
	return c.sendPart(ctx, first, func(pb.Data_UploadPartClient) error { return nil })
}

// PutPart implements admin.Uploads.PutPart.
func (c *Client) PutPart(ctx context.Context, h *pb.PartHeader, r io.Reader) (*pb.UploadedPart, error) {
	var readErr error
	consumed := false
	part, err := c.sendPart(ctx, &pb.WriteRequest{Part: h}, func(stream pb.Data_UploadPartClient) (err error) {
		if consumed {
			return dfs.Errorf(dfs.ResourceExhausted, "", "", "a worker has failed during the part: send it again")
		}

		consumed = true
		for left, last := h.Length, false; !last && err == nil; left -= dfs.PageSizeBytes {
			last = left <= dfs.PageSizeBytes
			page := rpc.NewPageBuffer(int(min(left, dfs.PageSizeBytes)))
			if readErr = fillPage(page.Bytes(), r, last); readErr == nil {
				m := &pb.WriteRequest{Data: page.Bytes(), Crc32C: crc32.Checksum(page.Bytes(), castagnoli), Last: last}
				err = stream.SendMsg(&rpc.WritePage{WriteRequest: m, Buffer: page})
			} else {
				err = context.Canceled
			}
			page.Free()
		}
		return err
	})
	if readErr != nil {
		return nil, readErr
	}
	return part, err
}

// fillPage fills p from r. If p is the last page, it also reads the end of r, where that may report a
// wrong checksum. Unlike io.ReadFull, it does not drop an error that comes with the last bytes.
func fillPage(p []byte, r io.Reader, last bool) error {
	for len(p) > 0 {
		n, err := r.Read(p)
		if p = p[n:]; errors.Is(err, io.EOF) && len(p) > 0 {
			return io.ErrUnexpectedEOF
		} else if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
	}
	if !last {
		return nil
	}

	excess, err := io.Copy(io.Discard, io.LimitReader(r, 1))
	if err == nil && excess > 0 {
		return dfs.Errorf(dfs.InvalidArgument, "upload", "", "the part is longer than stated")
	}
	return err
}

// sendPart calls UploadPart with its first message, and has send add the others.
func (c *Client) sendPart(
	ctx context.Context, first *pb.WriteRequest, send func(pb.Data_UploadPartClient) error,
) (part *pb.UploadedPart, err error) {
	h := first.Part
	timeout := uploadTimeout + time.Duration(h.Length/minPartRate)*time.Second
	key := uploadKey(h.Upload.UfsPath, h.Number)
	err = c.anyWorker(ctx, key, timeout, func(ctx context.Context, w pb.DataClient) error {
		stream, err := w.UploadPart(ctx, rpc.PageCodec(), host.BulkData{})
		if err == nil {
			err = stream.Send(first)
		}
		if err == nil {
			err = send(stream)
		}
		if err == nil || errors.Is(err, io.EOF) { // After a failed send, only the response has the cause.
			part, err = stream.CloseAndRecv()
		}
		return err
	})
	return part, dfs.Wrap(err, "upload", h.Upload.UfsPath)
}
