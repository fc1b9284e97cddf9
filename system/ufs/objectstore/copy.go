package objectstore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// Swift and many servers for S3 ignore the condition on the target of a copy. A conditional copy
// there writes a tiny object again. Any other is assembled from parts that the server copies in
// parallel. Both end with a request whose condition those servers do enforce.
const (
	// tinyBytes is the size up to which an object is written again. Its transfer then costs about as
	// much as the further requests of an upload in parts.
	tinyBytes = 256 << 10
	// maxWholeCopyBytes is the size up to which one request is as fast as parts.
	maxWholeCopyBytes = DefaultPartBytes
	// conditionalCopyPartBytes is the size of the parts of a larger object.
	conditionalCopyPartBytes = 256 << 20
	// maxUntestedRewriteBytes is how much a store copies in those ways before it spends a dozen
	// requests on testing whether that is necessary.
	maxUntestedRewriteBytes = 1 << 20
)

const opCopy = "copy"

// copyOptions configure Store.copy.
type copyOptions struct {
	condition ufs.Condition // on the target
	// resume is set if the target may be the result of an earlier attempt.
	resume bool
	// atMostOnce is ufs.RenameOptions.AtMostOnce.
	atMostOnce bool
	// sizeBytes is the size that the source is expected to have.
	sizeBytes int64
	// known, if not nil, saves a Head of the source. The copy fails with Conflict if it is outdated.
	known *Object
	// replaces is how the object at the target is stored, if there is one.
	replaces dfs.Storage
	// started, if not nil, is set before a request that can change the target. It is required
	// with atMostOnce.
	started *bool
}

// copy copies the object with the key from, and its properties, to the key to. It returns the
// versions of the source and of the copy. It returns Conflict if the source changes meanwhile, and
// AlreadyExists or Stale if the condition does not hold.
func (s *Store) copy(ctx context.Context, from, to string, o copyOptions) (source Object, version string, err error) {
	rewriter, _ := s.bucket().(Rewriter)
	rewrites := rewriter != nil && o.condition != ufs.Condition{}
	enforced := false
	if rewrites {
		enforced, err = s.copiesWhole(ctx, o.sizeBytes)
		if err != nil {
			return Object{}, "", err
		}
		rewrites = !enforced
	}

	switch {
	case rewrites && o.sizeBytes <= s.maxRewriteBytes():
	case o.known != nil:
		source = *o.known
	default:
		source, err = s.head(ctx, opCopy, from)
		if err != nil {
			return Object{}, "", err
		}
	}

	if limit := s.maxRewriteBytes(); rewrites && source.Size <= limit {
		source, version, err = s.rewrite(ctx, rewriter, from, to, limit, o)
		if err != nil || source.Size <= limit {
			return source, version, err
		}
	}

	if err := s.prepareSource(ctx, &source, o.replaces); err != nil {
		return Object{}, "", err
	}
	if partBytes := s.copyPartBytes(source, rewrites); partBytes > 0 {
		version, err = s.copyInParts(ctx, source, to, partBytes, o)
		if !errors.Is(err, ErrNoPartCopies) {
			return source, version, err
		}
		s.abilities.noPartCopies.Store(true)
		return s.copy(ctx, from, to, o)
	}

	c := &commit{s: s, checkFirst: !enforced}
	c.send = func(ctx context.Context, condition ufs.Condition) (string, error) {
		return s.bucket().Copy(ctx, source, to, condition)
	}

	version, err = s.commitCopy(ctx, c, source, to, o)
	if dfs.IsKind(err, dfs.AlreadyExists) || dfs.IsKind(err, dfs.Stale) {
		// The server does not say which of the request's two conditions has failed.
		if _, checkErr := c.check(ctx, o.condition); checkErr == nil {
			err = errSourceChanged(s.path(from))
		}
	}
	return source, version, err
}

// copiesWhole reports whether a Rewriter's server is to copy an object of the given size in one
// conditional request.
func (s *Store) copiesWhole(ctx context.Context, sizeBytes int64) (bool, error) {
	if sizeBytes > maxWholeCopyBytes || s.abilities.rewrittenBytes.Add(sizeBytes) <= maxUntestedRewriteBytes {
		return false, nil
	}
	return s.checksCopyTargets(ctx)
}

// maxRewriteBytes returns the size up to which an object is written again. Without copies of parts,
// that is the only way to keep the condition.
func (s *Store) maxRewriteBytes() int64 {
	if s.abilities.noPartCopies.Load() {
		return DefaultPartBytes
	}
	return tinyBytes
}

func errSourceChanged(path string) error {
	return dfs.Errorf(dfs.Conflict, opCopy, path, "another program changed the object while it was copied: try again")
}

// commitCopy runs c, which creates a copy of source at the key to. After a lost reply, any target
// with the content of source counts as that copy.
func (s *Store) commitCopy(ctx context.Context, c *commit, source Object, to string, o copyOptions) (string, error) {
	c.key = to
	c.source = source.Key
	if o.started != nil {
		*o.started = true
	}

	c.uncertain = o.resume && o.condition != ufs.Condition{}
	c.isOwn = func(ctx context.Context, target Object) (bool, error) { return s.sameContent(ctx, source, target) }
	c.atMostOnce = o.atMostOnce
	version, err := c.attempt(ctx, o.condition)
	if o.atMostOnce && !o.resume && !c.uncertain && transient(err) {
		*o.started = false // The server has turned the request away, so the next one is the first.
	}
	return version, err
}

// rewrite reads the object at from and writes it to the key to. If the object is larger than
// limitBytes, it only returns its attributes.
func (s *Store) rewrite(
	ctx context.Context, b Rewriter, from, to string, limitBytes int64, o copyOptions,
) (Object, string, error) {
	source, content, err := b.Read(ctx, from)
	if err != nil {
		return Object{}, "", s.convertForRead(ctx, err, opCopy, from)
	}
	defer func() { _ = content.Close() }()

	if source.Size > limitBytes {
		return source, "", nil
	}
	if err := s.rewriteMemory.Acquire(ctx, source.Size); err != nil {
		return Object{}, "", dfs.Wrap(err, opCopy, s.path(from))
	}
	defer s.rewriteMemory.Release(source.Size)

	body := &Body{Data: make([]byte, source.Size)}
	if _, err := io.ReadFull(content, body.Data); err != nil {
		return Object{}, "", s.convert(err, opCopy, from)
	}

	if err := s.prepareSource(ctx, &source, o.replaces); err != nil {
		return Object{}, "", err
	}

	c := &commit{s: s, checkFirst: s.needsCheck(ctx, body, o.condition, checksPerMeasurement)}
	c.send = func(ctx context.Context, condition ufs.Condition) (string, error) {
		return b.PutCopy(ctx, source, to, body, condition)
	}

	version, err := s.commitCopy(ctx, c, source, to, o)
	return source, version, err
}

// copyPartBytes returns the size of the parts in which source is copied, or 0 if it is copied in
// one request. If inParts is set, one request is the last resort.
func (s *Store) copyPartBytes(source Object, inParts bool) int64 {
	copier, ok := s.bucket().(MultipartCopier)
	if !ok || s.abilities.noPartCopies.Load() {
		return 0
	}

	required := copier.CopyPartBytes(source.Size)
	if required == 0 && !inParts {
		return 0
	}

	// In S3, an object keeps its ETag if it keeps its parts, whose number the ETag ends with.
	if strings.HasSuffix(source.Version, fmt.Sprint("-", (source.Size+s.cfg.PartBytes-1)/s.cfg.PartBytes)) {
		return s.cfg.PartBytes
	}
	return max(required, conditionalCopyPartBytes)
}

// copyInParts copies source with an upload whose parts the server copies.
func (s *Store) copyInParts(
	ctx context.Context, source Object, to string, partBytes int64, o copyOptions,
) (version string, err error) {
	upload, record, err := s.newRecordedUpload(ctx, to, func(ctx context.Context) (Upload, error) {
		return s.bucket().(MultipartCopier).NewCopy(ctx, source, to)
	})
	if err != nil {
		return "", s.convert(err, opCopy, source.Key)
	}

	completed := false
	parts, err := s.copyParts(ctx, source, upload, partBytes, &record)
	if err == nil {
		err = s.confirmSource(ctx, source)
	}

	if err == nil {
		c := &commit{s: s, checkFirst: true}
		c.send = func(ctx context.Context, condition ufs.Condition) (string, error) {
			version, err := upload.Complete(ctx, parts, condition)
			completed = err == nil
			return version, err
		}
		version, err = s.commitCopy(ctx, c, source, to, o)
	}

	if !completed {
		inBackground(ctx, s.h, func(ctx context.Context) { s.abortUpload(ctx, upload, record) })
		return version, err
	}

	s.dropRecord(ctx, record)
	s.sweepIfDue(ctx) // A master copies objects, but may never create one.
	return version, nil
}

// confirmSource returns Conflict unless source, a result of Head, had the object's true size (see
// ufs.Condition.Size) and is unchanged. R2 has no condition on the source of a part.
func (s *Store) confirmSource(ctx context.Context, source Object) error {
	now, err := s.head(ctx, opCopy, source.Key)
	if err == nil && (now.Size != source.Size || now.Version != source.Version) {
		return errSourceChanged(s.path(source.Key))
	}
	return err
}

// copyParts fills upload with a copy of source.
func (s *Store) copyParts(
	ctx context.Context, source Object, upload Upload, partBytes int64, record *uploadRecord,
) ([]Part, error) {
	parts := make([]Part, (source.Size+partBytes-1)/partBytes)
	group := host.NewGroup(s.h, concurrentCopies)
	var failed atomic.Bool
	var err error
	for i := 0; i < len(parts) && err == nil && !failed.Load(); i++ {
		s.keepRecord(ctx, record)
		offset := int64(i) * partBytes
		err = group.Go(ctx, "objectstore-copy-part", func() (err error) {
			parts[i], err = upload.(PartCopier).CopyPart(ctx, i+1, source, offset, min(partBytes, source.Size-offset))
			if err != nil {
				failed.Store(true)
			}
			return err
		})
	}

	err = cmp.Or(group.Wait(context.WithoutCancel(ctx)), err)
	return parts, s.convert(err, opCopy, source.Key)
}

// sameContent reports whether two results of Head have the same content.
func (s *Store) sameContent(ctx context.Context, a, b Object) (bool, error) {
	if a.Size != b.Size || a.Version == b.Version || a.Size == 0 {
		return a.Size == b.Size, nil
	}

	var sums [2][]byte
	for i, o := range []Object{a, b} {
		content, version, err := s.bucket().Get(ctx, o.Key, 0, o.Size)
		if err != nil {
			return false, err
		}

		sum := sha256.New()
		_, err = io.Copy(sum, content)
		_ = content.Close()
		if err != nil || version != o.Version {
			return false, err
		}
		sums[i] = sum.Sum(nil)
	}
	return bytes.Equal(sums[0], sums[1]), nil
}
