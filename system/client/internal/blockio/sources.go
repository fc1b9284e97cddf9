package blockio

import (
	"io"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// Source implements client.Source.
type Source struct {
	File           *dfs.FileStatus
	Offset, Length int64
}

// storedSources checks o.Sources, and returns them for a write header if a worker can copy all of
// them from under stores. Otherwise it returns nil.
func (o *Options) storedSources() (ranges []*pb.SourceRange, err error) {
	const op = "copy from"
	stored := o.WriteType != dfs.WriteMustCache
	for _, s := range o.Sources {
		switch f := s.File; {
		case f.IsDir():
			return nil, dfs.Errorf(dfs.IsDirectory, op, string(f.Path), "it is a directory")
		case f.Unreadable:
			return nil, dfs.Errorf(dfs.PermissionDenied, op, string(f.Path), "read permission is required")
		case f.Type != dfs.TypeFile || !f.Completed || s.Offset < 0 || s.Length < 0 || s.Length > f.Length-s.Offset:
			return nil, dfs.Errorf(dfs.InvalidArgument, op, string(f.Path),
				"it is not a complete file with %d bytes at offset %d", s.Length, s.Offset)
		case s.Length > 0:
			stored = stored && f.Persist == dfs.Persisted
			ranges = append(ranges, &pb.SourceRange{
				MountId: uint64(f.MountID), UfsPath: f.UfsPath, Fingerprint: f.Fingerprint, Offset: s.Offset,
				Length: s.Length,
			})
		}
	}
	if !stored {
		return nil, nil
	}
	return ranges, nil
}

// copySource reads a range and writes it to w.
func (w *Writer) copySource(s Source) error {
	f, err := w.c.Open(w.ctx, s.File, Options{ReadType: w.o.ReadType, ThisVersion: true})
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	_, err = w.ReadFrom(io.NewSectionReader(f, s.Offset, s.Length))
	return err
}
