package webhdfs

import (
	"bufio"
	"cmp"
	"crypto/md5"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/internal/object"
)

// stat returns the status of the request's path, following symbolic links, unless a parameter is
// invalid.
func (r *request) stat() (*dfs.FileStatus, error) { return r.statOf(r.path) }

func (r *request) statOf(p dfs.Path, opts ...client.StatOption) (*dfs.FileStatus, error) {
	if r.invalid != nil {
		return nil, r.invalid
	}
	s, err := object.Stat(r.ctx, r.c, p, opts...)
	if object.IsAbsent(err) {
		err = dfs.Errorf(dfs.NotFound, "stat", string(p), "File does not exist: %s", p) // Clients match this text.
	}
	return s, err
}

// file returns the status of the complete, readable file at p.
func (r *request) file(p dfs.Path, opts ...client.StatOption) (*dfs.FileStatus, error) {
	s, err := r.statOf(p, opts...)
	switch {
	case err != nil:
		return nil, err
	case s.Type != dfs.TypeFile:
		return nil, dfs.Errorf(dfs.NotFound, "open", string(p), "Path is not a file: %s", p)
	case !s.Completed:
		return nil, dfs.Errorf(dfs.Incomplete, "open", string(p), "the file is still being written")
	case s.Unreadable:
		return nil, dfs.Errorf(dfs.PermissionDenied, "open", string(p), "read permission is required")
	}
	return s, nil
}

// span returns the parameters offset and length.
func (r *request) span() (offset, length int64) {
	return r.number("offset", 10, 0, math.MaxInt64, 0), r.number("length", 10, 0, math.MaxInt64, math.MaxInt64)
}

func (r *request) open() (fields, error) {
	offset, length := r.span()
	byteRange := ""
	if offset > 0 || length < math.MaxInt64 {
		byteRange = fmt.Sprint(offset, length)
	}

	s, err := r.file(r.path, object.Reading(byteRange, false))
	if err == nil && offset > s.Length {
		err = fmt.Errorf("open %q: the offset %d is beyond its %d bytes", r.path, offset, s.Length)
	}
	if err != nil || r.redirect() {
		return nil, err
	}

	length = min(length, s.Length-offset)
	body, err := object.ReadRange(r.ctx, r.c.Client, s, offset, length)
	if err != nil {
		return nil, err
	}
	defer func() { _ = body.Close() }()

	r.w.Header().Set("Content-Type", "application/octet-stream")
	r.w.Header().Set("Content-Length", strconv.FormatInt(length, 10))
	_, _ = io.Copy(r.w, body) // After an error, the client sees that the body is too short.
	return nil, nil
}

// The default layout of HDFS, on which a file's checksum depends.
const (
	bytesPerCRC  = 512
	crcsPerBlock = 128 << 20 / bytesPerCRC
)

// fileChecksum returns the checksum that HDFS has for the same data with its default settings, so
// that DistCp can compare the two: the MD5 hash of each block's MD5 hash of the CRC32C of each 512
// bytes.
func fileChecksum(data io.Reader, length int64) (fields, error) {
	var blocks []byte
	table := crc32.MakeTable(crc32.Castagnoli)
	block := md5.New()
	chunk := make([]byte, bytesPerCRC)
	for n, left, data := 1, length, bufio.NewReaderSize(data, 64<<10); left > 0; n++ {
		chunk = chunk[:min(left, bytesPerCRC)]
		if _, err := io.ReadFull(data, chunk); err != nil {
			return nil, err
		}
		block.Write(binary.BigEndian.AppendUint32(nil, crc32.Checksum(chunk, table)))
		left -= int64(len(chunk))
		if left == 0 || n%crcsPerBlock == 0 {
			blocks = block.Sum(blocks)
			block.Reset()
		}
	}

	padded := 32 // HDFS hashes all of its buffer, whose size doubles as it grows.
	for padded < len(blocks) {
		padded *= 2
	}

	sum := md5.Sum(append(blocks, make([]byte, padded-len(blocks))...))
	perCRC := uint32(bytesPerCRC)
	perBlock := uint64(0)
	crc := "CRC32C"
	if length == 0 {
		perCRC, crc = 0, "CRC32"
	} else if len(blocks) > md5.Size {
		perBlock = crcsPerBlock
	}

	encoded := append(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, perCRC), perBlock), sum[:]...)
	return fields{
		"algorithm": fmt.Sprintf("MD5-of-%dMD5-of-%d%s", perBlock, perCRC, crc), "bytes": hex.EncodeToString(encoded),
		"length": len(encoded),
	}, nil
}

func (r *request) checksum() (fields, error) {
	s, err := r.file(r.path)
	if err != nil || r.redirect() {
		return nil, err
	}

	body, err := object.ReadRange(r.ctx, r.c.Client, s, 0, s.Length)
	if err != nil {
		return nil, err
	}
	defer func() { _ = body.Close() }()

	sum, err := fileChecksum(body, s.Length)
	return fields{"FileChecksum": sum}, err
}

func (r *request) body() io.Reader { return object.RequestBody(r.Body, r.ContentLength) }

func (r *request) create() (fields, error) {
	flags := strings.ToUpper(r.params.Get("createflag"))
	if strings.Contains(flags, "APPEND") {
		r.refuse("createflag", "no APPEND: use the operation APPEND")
	}

	put := object.Put{Path: r.path, Body: r.body(), Mode: new(r.mode(0o644))}
	if r.flag("createparent", true) {
		put.Options = append(put.Options, client.WithParents())
	}

	exists := dfs.Errorf(dfs.AlreadyExists, "create", string(r.path), "%s already exists", r.path)
	if !r.flag("overwrite", false) && !strings.Contains(flags, "OVERWRITE") {
		put.Prepare = func(current *dfs.FileStatus) ([]client.Source, error) {
			if current != nil {
				return nil, exists
			}
			return nil, nil
		}
	}

	if r.invalid != nil {
		return nil, r.invalid
	}

	if !r.flag("data", false) { // Fail early, because the client sees later errors only when it closes the file.
		if s, err := r.c.Stat(r.ctx, string(r.path)); err == nil && (s.IsDir() || (put.Prepare != nil && s.Completed)) {
			return nil, exists
		} else if err != nil && !dfs.IsKind(err, dfs.NotFound) {
			return nil, err
		}
	}

	if r.redirect() {
		return nil, nil
	}
	if _, err := put.Do(r.ctx, r.c.Client); err != nil {
		return nil, err
	}

	r.w.WriteHeader(http.StatusCreated)
	return nil, nil
}

// rewrite replaces the file s atomically with the ranges that keep returns for its current version,
// followed by body.
func (r *request) rewrite(
	s *dfs.FileStatus, body io.Reader, keep func(*dfs.FileStatus) ([]client.Source, error),
) error {
	prepare := func(current *dfs.FileStatus) ([]client.Source, error) {
		if current == nil {
			return nil, dfs.Errorf(dfs.NotFound, "change", string(s.Path), "the file was removed")
		}
		return keep(current)
	}
	_, err := object.Put{Path: s.Path, Body: body, Prepare: prepare, InPlace: true}.Do(r.ctx, r.c.Client)
	return err
}

func (r *request) append() (fields, error) {
	s, err := r.file(r.path)
	if err == nil {
		err = r.allows(s, 0o2)
	}
	if err != nil || r.redirect() || r.ContentLength == 0 {
		return nil, err
	}
	return nil, r.rewrite(s, r.body(), func(current *dfs.FileStatus) ([]client.Source, error) {
		return []client.Source{object.Whole(current)}, nil
	})
}

func (r *request) truncate() (fields, error) {
	length := r.number("newlength", 10, 0, math.MaxInt64, -1)
	if length < 0 {
		r.refuse("newlength", "a length")
	}

	s, err := r.file(r.path)
	if err != nil {
		return nil, err
	}

	return fields{"boolean": true}, r.rewrite(s, nil, func(current *dfs.FileStatus) ([]client.Source, error) {
		if length > current.Length {
			return nil, illegal("truncate", string(r.path), "Cannot truncate to a larger file size: it has %d bytes",
				current.Length)
		}
		return []client.Source{{File: current, Length: length}}, nil
	})
}

// concat appends the sources to the file atomically, and then removes them.
func (r *request) concat() (fields, error) {
	s, err := r.file(r.path)
	if err != nil {
		return nil, err
	}

	var sources []client.Source
	seen := map[dfs.InodeID]bool{s.ID: true}
	for name := range strings.SplitSeq(r.params.Get("sources"), ",") {
		p, err := dfs.ParsePath(name)
		if err != nil {
			return nil, err
		}

		source, err := r.file(p)
		if err != nil {
			return nil, err
		} else if seen[source.ID] || source.Path != p || p.Parent() != r.path.Parent() {
			return nil, illegal("concatenate", name, "the sources must be distinct files in the target's directory")
		}

		sources = append(sources, object.Whole(source))
		seen[source.ID] = true
	}

	dir, err := r.statOf(r.path.Parent())
	if err == nil {
		err = r.allows(dir, 0o3)
	}

	if err == nil {
		err = r.rewrite(s, nil, func(current *dfs.FileStatus) ([]client.Source, error) {
			return slices.Insert(slices.Clone(sources), 0, object.Whole(current)), nil
		})
	}

	for i := 0; i < len(sources) && err == nil; i++ {
		f := sources[i].File
		err = dfs.Wrap(r.c.Remove(r.ctx, string(f.Path), client.RemoveOptions{Only: f.File()}),
			"remove a source that was appended to", string(r.path))
	}
	return nil, err
}

// blocks returns the request's file, and those of its blocks that overlap the requested range.
func (r *request) blocks() (*dfs.FileStatus, []object.Block, error) {
	offset, length := r.span()
	s, err := r.file(r.path)
	if err != nil {
		return nil, nil, err
	} else if r.c.Anonymous { // The workers' addresses are not public.
		return s, nil, dfs.Errorf(dfs.PermissionDenied, "locate", string(r.path), "a token is required")
	}

	all, err := object.Blocks(r.ctx, r.c.Client, s)
	return s, slices.DeleteFunc(all, func(b object.Block) bool {
		return b.Offset+b.Length <= offset || b.Offset-offset >= cmp.Or(length, math.MaxInt64)
	}), err
}

const defaultRack = "/default-rack"

func (r *request) blockLocations() (fields, error) {
	_, blocks, err := r.blocks()
	locations := []fields{}
	for _, b := range blocks {
		hosts := []string{}
		racks := []string{}
		types := []string{}
		for _, address := range b.Workers {
			host, _, _ := net.SplitHostPort(address)
			hosts = append(hosts, host)
			racks = append(racks, defaultRack+"/"+address)
			types = append(types, "DISK")
		}

		locations = append(locations, fields{
			"offset": b.Offset, "length": b.Length, "names": b.Workers, "hosts": hosts, "cachedHosts": []string{},
			"topologyPaths": racks, "storageTypes": types, "corrupt": false,
		})
	}
	return fields{"BlockLocations": fields{"BlockLocation": locations}}, err
}

// locatedBlocks serves the undocumented form of blockLocations that Hadoop's client uses before
// 3.4.
func (r *request) locatedBlocks() (fields, error) {
	s, blocks, err := r.blocks()
	if err != nil {
		return nil, err
	}

	located := []fields{}
	for _, b := range blocks {
		nodes := []fields{}
		for _, address := range b.Workers {
			host, text, _ := net.SplitHostPort(address)
			port, _ := strconv.Atoi(text)
			nodes = append(nodes, fields{
				"ipAddr": host, "hostName": host, "xferPort": port, "infoPort": 0, "ipcPort": port,
				"storageID":       address,
				"networkLocation": defaultRack,
			})
		}

		located = append(located, fields{
			"block": fields{
				"blockPoolId": "forebay", "blockId": b.Offset / s.BlockSize, "numBytes": b.Length,
				"generationStamp": s.Version,
			},
			"blockToken":  fields{"urlString": "AAAAAA"}, // an empty token
			"startOffset": b.Offset, "isCorrupt": false, "locations": nodes, "cachedLocations": []fields{},
		})
	}

	return fields{"LocatedBlocks": fields{
		"fileLength": s.Length, "isUnderConstruction": false, "isLastBlockComplete": true, "locatedBlocks": located,
	}}, nil
}
