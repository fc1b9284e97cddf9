package manifest

import (
	"slices"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// A chunk has at least this many records, and twice as many on average, unless it reaches
// targetBytes or is the last of its level. Larger leaves would need fewer requests to the store,
// but each change would rewrite more, and each uncached lookup would transfer more.
const (
	minLeafRecords  = 128
	minIndexRecords = 32
	targetBytes     = 128 << 10
)

// Builder writes a manifest from sorted entries. It holds one unfinished chunk per level. It is not
// safe for concurrent use, and must not be used after its store function has failed.
type Builder struct {
	store  func(*Chunk) error
	last   Key
	levels []openChunk
}

type openChunk struct {
	data    []byte
	records int
}

func newOpenChunk(level int) openChunk { return openChunk{data: append([]byte(magic), byte(level))} }

// NewBuilder returns a Builder that passes each finished chunk to store, children first. It
// continues from checkpoint, unless that is empty.
func NewBuilder(checkpoint []byte, store func(*Chunk) error) (*Builder, error) {
	b := &Builder{store: store}
	if len(checkpoint) == 0 {
		b.levels = []openChunk{newOpenChunk(0)}
		return b, nil
	}

	if !b.restore(checkpoint) {
		return nil, dfs.Errorf(dfs.Corrupted, "continue manifest", "", "the checkpoint is malformed: start again")
	}
	return b, nil
}

// Checkpoint returns b's state, typically in 25 kB. A Builder that continues from it produces the
// same chunks as b would.
func (b *Builder) Checkpoint() []byte {
	state := protowire.AppendString(nil, string(b.last))
	for _, open := range b.levels {
		state = protowire.AppendBytes(state, open.data[headerBytes:])
	}
	return state
}

func (b *Builder) restore(state []byte) bool {
	last, size := protowire.ConsumeString(state)
	if size < 0 {
		return false
	}
	b.last = Key(last)

	for state = state[size:]; len(state) > 0; state = state[size:] {
		var records []byte
		records, size = protowire.ConsumeBytes(state)
		if size < 0 || len(b.levels) > maxLevel {
			return false
		}

		open := newOpenChunk(len(b.levels))
		if len(records) > 0 {
			open.data = append(open.data, records...)
			c, err := Decode(open.data)
			if err != nil {
				return false
			}
			open.records = c.Len()
		}
		b.levels = append(b.levels, open)
	}
	return len(b.levels) > 0
}

// Last returns the path of the last entry, or "" if there is none.
func (b *Builder) Last() string { return b.last.Path() }

// Add appends an entry. It returns InvalidArgument, and adds nothing, if the entry is not valid or
// its Key does not follow the last one.
func (b *Builder) Add(path string, e *proto.ManifestEntry) error {
	const op = "add to manifest"
	key := KeyOf(path)
	if !validPath(path) || key <= b.last {
		return dfs.Errorf(dfs.InvalidArgument, op, path, "the path is reserved, or does not follow %q", b.Last())
	}
	if err := checkEntry(e); err != nil {
		return dfs.Errorf(dfs.InvalidArgument, op, path, "%v", err)
	}

	value, _ := e.MarshalVT() // It cannot fail.
	if len(value) > maxEntryBytes {
		return dfs.Errorf(dfs.InvalidArgument, op, path, "its attributes exceed %d bytes: remove some", maxEntryBytes)
	}

	b.last = key
	return b.add(0, key, value)
}

func (b *Builder) add(level int, key Key, value []byte) error {
	if level == len(b.levels) {
		b.levels = append(b.levels, newOpenChunk(level))
	}

	open := &b.levels[level]
	open.data = appendRecord(open.data, key, value)
	open.records++

	least := minIndexRecords
	if level == 0 {
		least = minLeafRecords
	}

	boundary := open.records >= least && xxhash.Sum64String(string(key))%uint64(least) == uint64(level)
	if boundary || open.records == maxRecords || len(open.data) >= targetBytes {
		return b.flush(level)
	}
	return nil
}

// flush stores the open chunk of a level, and adds it to its parent.
func (b *Builder) flush(level int) error {
	c, err := Decode(slices.Clip(b.levels[level].data))
	if err != nil {
		return err
	}
	if err := b.store(c); err != nil {
		return err
	}

	b.levels[level] = newOpenChunk(level)
	value, _ := c.ref.MarshalVT() // It cannot fail.
	return b.add(level+1, Key(c.key(0)), value)
}

// Finish stores the remaining chunks and returns the root, whose digest identifies the manifest.
func (b *Builder) Finish() (*proto.ManifestRef, error) {
	for level := 0; level < len(b.levels)-1; level++ { // A flush can add a level.
		if b.levels[level].records == 0 {
			continue
		}
		if err := b.flush(level); err != nil {
			return nil, err
		}
	}

	root, err := Decode(b.levels[len(b.levels)-1].data)
	if err != nil {
		return nil, err
	}
	if len(root.children) == 1 {
		return root.children[0], nil
	}
	return root.ref, b.store(root)
}
