package client

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// This file asks for many small files at once where they lie on this machine. A question costs more than to read one of them.

// Bounds of questions for many files.
const (
	MaxLocalFiles    = 64               // asked for together
	MaxLocalBytes    = 1 << 20          // of each, so that its sums are few
	answersOneForAll = 10 * time.Minute // that a worker which answers one file at a time is not asked for many
)

// LocalFile is a small file that a worker holds on this machine, as it lay there when the worker was asked. It stays readable for as long as the worker
// keeps it there; reads notice when it does not.
type LocalFile struct {
	c       *core
	version dfs.FileVersion
	address string
	path    string
	ticket  []byte
	length  int64
	chunk   int64
	sums    []uint32
}

// LocalFiles tells which files lie whole on this machine, in the order of the question; nil stands for one that does not, or is not known to. They are
// asked of the workers that readers would ask first, and count there as read. Files that are longer than MaxLocalBytes, or that the under store does not have yet, are
// never among them. There can be MaxLocalFiles at most.
//
// Failures are those of reading to find and to tell.
func (c *Client) LocalFiles(ctx context.Context, files []*dfs.FileStatus) []*LocalFile {
	return c.localFiles(ctx, files, false, mayLieHere)
}

// NoteLocalUse is for who has a kernel read files past the workers on this machine: those hear of a use of each, and so keep it longer. There can be
// MaxLocalFiles at most. What cannot be told is lost.
func (c *Client) NoteLocalUse(ctx context.Context, files []*dfs.FileStatus) {
	c.localFiles(ctx, files, true, func(*dfs.FileStatus) bool { return true })
}

// localFiles is LocalFiles, of those that fit. A guess leaves times of access alone, and goes only to workers whose files were read here before: nobody waits for others.
func (c *Client) localFiles(ctx context.Context, files []*dfs.FileStatus, guess bool, fits func(*dfs.FileStatus) bool) []*LocalFile {
	found := make([]*LocalFile, len(files))
	if c.core.near.disk == nil || len(files) > MaxLocalFiles {
		return found
	}
	o := c.options(nil)
	asked := make(map[string][]int) // by address
	var order []string
	for i, s := range files {
		if !fits(s) {
			continue
		}
		workers, err := newContent(c, s).candidates(ctx, 0)
		if err != nil {
			return found
		}
		address := workers[0].Address
		if asked[address] == nil {
			order = append(order, address)
		}
		asked[address] = append(asked[address], i)
	}
	for _, address := range order {
		if !guess || c.core.near.isHere(address) {
			c.core.askTogether(ctx, address, &pb.LocalRequest{ReadType: pb.ReadType(o.readType), Guess: guess}, files, asked[address], found)
		}
	}
	return found
}

func mayLieHere(s *dfs.FileStatus) bool {
	return s.Length > 0 && s.Length <= MaxLocalBytes && s.Persist == dfs.Persisted && !s.Unreadable
}

// askTogether asks one worker for those files that which names, and puts what it tells into found.
// Only files that the worker has whole are taken. No failure is told: a place in found stays nil, and that file is read the usual way.
// A worker of a former version answers for the first file alone, which is remembered, so that it is not asked for many again soon.
func (c *core) askTogether(ctx context.Context, address string, how *pb.LocalRequest, files []*dfs.FileStatus, which []int, found []*LocalFile) {
	if !c.near.worthAsking(address) || len(which) > 1 && !c.near.answersMany(c.h.Now(), address) {
		return
	}
	stub, err := c.data(address)
	if err != nil {
		return
	}
	var request *pb.LocalRequest
	for _, i := range which {
		one := &pb.LocalRequest{File: refOf(files[i]), ReadType: how.ReadType, Guess: how.Guess}
		if request == nil {
			request = one
		} else {
			request.More = append(request.More, one)
		}
	}
	inner, cancel := c.h.WithTimeout(ctx, localPatience)
	defer cancel()
	told, err := stub.Local(inner, request)
	if err != nil {
		c.near.answered(address, false)
		return
	}
	if len(which) > 1 && len(told.More) == 0 {
		c.near.answersOne(c.h.Now(), address)
	}
	useful := false
	for n, i := range which {
		one := told
		if n > 0 {
			if n > len(told.More) {
				break
			}
			one = told.More[n-1]
		}
		if one.Path == "" || one.Offset != 0 || one.Length != files[i].Length || !plausible(one) {
			continue
		}
		useful = true
		found[i] = &LocalFile{c: c, version: files[i].File(), address: address, path: one.Path, ticket: one.Ticket, length: one.Length, chunk: one.ChunkBytes, sums: one.Sums}
	}
	c.near.answered(address, useful)
}

// plausible tells whether what a worker says of a part fits together.
func plausible(told *pb.LocalResponse) bool {
	return told.ChunkBytes > 0 && told.ChunkBytes <= maxLocalChunk && told.Offset%told.ChunkBytes == 0 &&
		int64(len(told.Sums)) == (told.Length+told.ChunkBytes-1)/told.ChunkBytes
}

// Path is where the file's bytes lie, at their own offsets.
func (l *LocalFile) Path() string { return l.path }

// ReadAt reads as io.ReaderAt does, but for the end, which is no error. An error means that the file is not what it was when the worker was asked:
// read it by Open.
func (l *LocalFile) ReadAt(p []byte, offset int64) (int, error) { return l.read(p, offset, nil) }

// read is ReadAt, which notes in checks what it compares.
func (l *LocalFile) read(p []byte, offset int64, checks *Checks) (n int, err error) {
	if offset >= l.length || len(p) == 0 {
		return 0, nil
	}
	file, began := unopened{LocalFile: l}, time.Time{}
	if checks != nil {
		file.stamp, began = new(host.FileStamp), l.c.h.Now()
	}
	part := localPart{file: file, to: l.length, chunkBytes: l.chunk, sums: l.sums}
	for n < len(p) && offset+int64(n) < l.length {
		got, err := part.read(p[n:], offset+int64(n))
		if err != nil {
			return n, err
		}
		if checks != nil {
			part.place = settledPlace(began, place{l.address, l.path, *file.stamp, l.length})
			checks.note(&part, offset+int64(n), int64(got))
		}
		n += got
	}
	if !l.c.near.isHere(l.address) {
		l.c.near.here.Store(l.address, true)
	}
	l.c.stats.bytesRead.Add(int64(n))
	l.c.stats.bytesFromCache.Add(int64(n))
	l.c.stats.bytesLocal.Add(int64(n))
	return n, nil
}

// unopened is a file that is opened for each read.
type unopened struct {
	*LocalFile
	stamp *host.FileStamp // gets the file's at each read, or zero; nil: nobody wants it
}

func (u unopened) ReadAt(p []byte, offset int64) (int, error) {
	n, err := u.c.near.disk.ReadFileAt(u.path, p, offset, u.stamp)
	if !errors.Is(err, fs.ErrPermission) && !errors.Is(err, fs.ErrNotExist) {
		return n, err
	}
	if u.stamp != nil {
		*u.stamp = host.FileStamp{}
	}
	file, err := u.c.redeem(u.path, u.ticket)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	return file.ReadAt(p, offset)
}

func (u unopened) Close() error { return nil }
