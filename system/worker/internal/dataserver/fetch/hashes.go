package fetch

import (
	"cmp"
	"context"
	"hash/crc32"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// A file whose fingerprint is a hash of its content is hashed from its start, as far as its pages
// have arrived. A page that arrives early is read back from the cache when its turn comes. So every
// byte is hashed once, in whatever order and ranges the file is fetched. A page that is fetched
// again is only compared with a checksum of what was hashed.
//
// The page or fragment that completes the file is neither served nor cached before the verdict, so
// no reader gets all of a damaged file. Readers may have got its other pages, and must not continue
// with new ones. So the file's misses keep failing until a reader or a load starts over. Other
// prefetches do not count, because they may be working for such a reader.

const (
	// maxHashChecks limits the checks. A forgotten one starts again from the cache.
	maxHashChecks = 1 << 15
	// maxHashedRanges limits the checksums of all checks, which are forgotten after so many ranges.
	maxHashedRanges = 1 << 22
	// damageMemory is how long misses fail after a mismatch, if no reader starts over.
	damageMemory = 5 * time.Minute
	// retryTime is how long clients repeat a failed read by themselves.
	retryTime = 2 * time.Second
)

// hashCheck is the state of one file's check. mu guards the other fields.
type hashCheck struct {
	mu       *host.Mutex
	hash     ufs.ContentCheck
	next     int64            // the number of bytes that have been hashed
	prefixes []prefixSum      // one for the end of each range that has been hashed, in order
	arriving map[int64][]byte // pages that may not be cached yet, by offset

	failedAt  time.Time // zero unless the file is damaged
	restartAt time.Time // from then on, startOver begins a new check
}

// prefixSum is the checksum of a file's bytes before end.
type prefixSum struct {
	end    int64
	crc32c uint32
}

// checkHash must be called with each range that has been fetched, before it is served or cached.
// It returns Stale if the file is damaged. Otherwise the caller must call cached once it has tried
// to cache data, and must keep data unchanged until then.
func (f *Fetcher) checkHash(
	ctx context.Context, m *proto.FileRef, ref *blockstore.Ref, offset int64, data []byte,
) (cached func(), _ error) {
	checker := f.contentChecker(ctx, m)
	if checker == nil {
		return func() {}, nil
	}

	if int64(len(data)) == ref.Length {
		hash := checker.CheckContent(m.Fingerprint, ref.Length)
		_, _ = hash.Write(data)
		if !hash.Matches() {
			return nil, f.errDamaged(m)
		}
		return func() {}, nil
	}

	c := f.hashCheckOf(ref.File)
	if err := c.mu.Lock(f.ctx); err != nil {
		return nil, err
	}
	defer c.mu.Unlock()

	if c.isDamaged(f.h.Now()) {
		return nil, f.errDamaged(m)
	}
	if c.hash == nil {
		c.hash, c.failedAt = checker.CheckContent(m.Fingerprint, ref.Length), time.Time{}
		c.next, c.prefixes = 0, nil
	}

	repeated := min(max(c.next-offset, 0), int64(len(data))) // the bytes that have been hashed before
	switch differs := c.differs(offset, data[:repeated]); {
	case differs && c.next == ref.Length: // The file has passed, so only this range is damaged.
		return nil, f.errDamaged(m)
	case differs: // Either may be damaged.
	case repeated == int64(len(data)):
		return func() { f.noteCached(c, ref, -1) }, nil
	default:
		c.arriving[offset+repeated] = data[repeated:]
		f.advance(c, ref)
		if c.next < ref.Length || c.hash.Matches() {
			return func() { f.noteCached(c, ref, offset+repeated) }, nil
		}
	}

	c.hash, c.failedAt, c.restartAt = nil, f.h.Now(), f.h.Now()
	if offset < f.c.MaxRunBytes && offset+int64(len(data)) < ref.Length {
		// The failed read may be of the start, by a reader that already has the rest.
		c.restartAt = c.failedAt.Add(retryTime)
	}

	clear(c.arriving)
	f.discard(ref)
	return nil, f.errDamaged(m)
}

// contentChecker returns nil unless the fingerprint in m is a hash of the content.
func (f *Fetcher) contentChecker(ctx context.Context, m *proto.FileRef) ufs.ContentChecker {
	if !ufs.MayBeHash(m.Fingerprint) {
		return nil
	}

	store, err := f.c.Mount(ctx, dfs.MountID(m.MountId))
	if err != nil { // So the bytes have come from another worker.
		return nil
	}

	checker, _ := ufs.As[ufs.ContentChecker](store)
	return checker
}

func (f *Fetcher) hashCheckOf(file dfs.FileVersion) *hashCheck {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.hashedRanges++
	if f.hashedRanges%maxHashedRanges == 0 {
		f.hashChecks.Clear()
	}

	c := f.hashChecks.Get(file)
	if c == nil {
		c = &hashCheck{mu: host.NewMutex(f.h), arriving: map[int64][]byte{}}
	}
	f.hashChecks.Put(file, c)
	return c
}

// withHashCheck calls use with the locked check of a file, if it has one.
func (f *Fetcher) withHashCheck(file dfs.FileVersion, use func(*hashCheck)) {
	f.mu.Lock()
	c := f.hashChecks.Get(file)
	f.mu.Unlock()

	if c != nil && c.mu.Lock(f.ctx) == nil {
		defer c.mu.Unlock()
		use(c)
	}
}

// startOver lets a file that has failed its check be fetched again.
func (f *Fetcher) startOver(file dfs.FileVersion) {
	f.withHashCheck(file, func(c *hashCheck) {
		if !f.h.Now().Before(c.restartAt) {
			c.failedAt = time.Time{}
		}
	})
}

// knownDamage returns the error of an earlier mismatch, or nil.
func (f *Fetcher) knownDamage(m *proto.FileRef, ref *blockstore.Ref) (err error) {
	f.withHashCheck(ref.File, func(c *hashCheck) {
		if c.isDamaged(f.h.Now()) {
			err = f.errDamaged(m)
		}
	})
	return err
}

// isDamaged reports whether fetches are refused because of an earlier mismatch.
func (c *hashCheck) isDamaged(now time.Time) bool {
	return !c.failedAt.IsZero() && now.Sub(c.failedAt) < damageMemory
}

// write hashes data, which begins at c.next.
func (c *hashCheck) write(data []byte) {
	_, _ = c.hash.Write(data)
	sum, _ := c.sumBefore(c.next)
	c.next += int64(len(data))
	c.prefixes = append(c.prefixes, prefixSum{c.next, crc32.Update(sum, castagnoli, data)})
}

// sumBefore returns the checksum of the bytes before end, if a hashed range begins or ends there.
func (c *hashCheck) sumBefore(end int64) (sum uint32, known bool) {
	i, found := slices.BinarySearchFunc(c.prefixes, end, func(p prefixSum, end int64) int {
		return cmp.Compare(p.end, end)
	})
	if !found {
		return 0, end == 0
	}
	return c.prefixes[i].crc32c, true
}

// differs reports whether data is known to differ from the bytes that were hashed at offset. It is
// known for whole pages.
func (c *hashCheck) differs(offset int64, data []byte) bool {
	before, startKnown := c.sumBefore(offset)
	after, endKnown := c.sumBefore(offset + int64(len(data)))
	return startKnown && endKnown && crc32.Update(before, castagnoli, data) != after
}

// advance hashes the bytes from c.next on that are at hand.
func (f *Fetcher) advance(c *hashCheck, ref *blockstore.Ref) {
	for c.next < ref.Length {
		if data := c.arriving[c.next]; data != nil {
			c.write(data)
		} else if !f.hashCached(c, ref) {
			return
		}
	}
}

// hashCached hashes the rest of the page at c.next, and reports whether that is cached.
func (f *Fetcher) hashCached(c *hashCheck, ref *blockstore.Ref) bool {
	if !f.c.Store.Has(ref, c.next) {
		return false
	}

	_, end := ref.PageSpan(c.next)
	buffer := rpc.NewPageBuffer(int(end - c.next))
	defer buffer.Free()

	if _, hit, _ := f.c.Store.Read(f.ctx, ref, c.next, buffer.Bytes()); !hit {
		return false
	}

	c.write(buffer.Bytes())
	return true
}

// noteCached ends a call of checkHash. offset is that of its entry in c.arriving, or -1.
func (f *Fetcher) noteCached(c *hashCheck, ref *blockstore.Ref, offset int64) {
	_ = c.mu.Lock(context.WithoutCancel(f.ctx)) // Its holder stops reading when f.ctx ends.
	defer c.mu.Unlock()

	delete(c.arriving, offset)
	if !c.failedAt.IsZero() { // The page may have been cached after the others were discarded.
		f.discard(ref)
	}
}

// discard drops all that this worker has of a file.
func (f *Fetcher) discard(ref *blockstore.Ref) {
	f.c.Store.Free(ref.File.Inode, ref.File.Version)

	f.mu.Lock()
	defer f.mu.Unlock()
	for at := int64(0); at < ref.Length; _, at = ref.PageSpan(at) {
		f.fragments.pages.Delete(pageKey{ref.File, at})
	}
}

// errDamaged is Stale, because a client must not continue the read at another worker.
func (f *Fetcher) errDamaged(m *proto.FileRef) error {
	f.Counters.StaleReads.Add(1)
	return dfs.Errorf(dfs.Stale, "fetch", m.UfsPath, "the bytes from the under store do not match the file's hash, "+
		"so discard what you have read of it: check the endpoint and any proxy, and read it again from its start")
}
