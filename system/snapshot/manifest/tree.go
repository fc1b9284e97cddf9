package manifest

import (
	"context"
	"iter"

	"github.com/forebay/forebay/system/proto"
)

// Tree reads a manifest. Each call holds one chunk per level. Calls return the errors of Load, and
// Corrupted if a chunk does not fit into its place. That check keeps a hostile manifest from
// repeating a subtree, or from showing one entry to a listing and another to a lookup.
type Tree struct {
	Root      *proto.ManifestRef
	RootProof []byte
	// Load returns a chunk, as Verify does. proof is the one from its parent.
	Load func(ctx context.Context, ref *proto.ManifestRef, proof []byte) (*Chunk, error)
}

// Get returns the entry at path, or nil. It does not check that the entry's ancestors exist.
func (t Tree) Get(ctx context.Context, path string) (*Entry, error) {
	key := KeyOf(path)
	c, err := t.seek(ctx, key)
	if err != nil {
		return nil, err
	}

	leaf := c.top()
	if leaf.index == leaf.chunk.Len() || Key(c.key()) != key {
		return nil, nil
	}
	return c.entry(), nil
}

// List yields the entries of dir whose names are greater than after, by name. The root is "".
func (t Tree) List(ctx context.Context, dir, after string) iter.Seq2[*Entry, error] {
	prefix := childrenPrefix(dir)
	return t.scan(ctx, prefix+Key(after)+"\x00", prefix+afterAll)
}

// All yields the entries that follow the path after in the order of keys, or all if it is "".
func (t Tree) All(ctx context.Context, after string) iter.Seq2[*Entry, error] {
	return t.scan(ctx, KeyOf(after)+"\x00", afterAll)
}

// Below is like All for the descendants of dir.
func (t Tree) Below(ctx context.Context, dir, after string) iter.Seq2[*Entry, error] {
	return t.scan(ctx, max(KeyOf(after)+"\x00", treePrefix(dir)), treePrefix(dir)+afterAll)
}

// scan yields the entries with keys in [from, to). It ends after an error.
func (t Tree) scan(ctx context.Context, from, to Key) iter.Seq2[*Entry, error] {
	return func(yield func(*Entry, error) bool) {
		c, err := t.seek(ctx, from)
		for err == nil && c.settle() && Key(c.key()) < to {
			if c.level() > 0 {
				err = c.descend(ctx)
				continue
			}

			if !yield(c.entry(), nil) {
				return
			}
			c.skip()
		}

		if err != nil {
			yield(nil, err)
		}
	}
}

// Subdirectories returns the first n names after the given one of the directories in dir. It does
// not read the chunks that have only files.
func (t Tree) Subdirectories(ctx context.Context, dir, after string, n int) (names []string, err error) {
	prefix := childrenPrefix(dir)
	c, err := t.seek(ctx, prefix+Key(after)+"\x00")
	for err == nil && len(names) < n && c.settle() && Key(c.key()) < prefix+afterAll {
		if c.level() > 0 && c.child().Directories > 0 {
			err = c.descend(ctx)
			continue
		}

		if c.level() == 0 && c.entry().Type == proto.FileType_FILE_TYPE_DIRECTORY {
			names = append(names, string(c.key()[len(prefix):]))
		}
		c.skip()
	}
	return names, err
}

// Salvage yields the entries from the path from on, and continues after errors. For a chunk that
// cannot be read, it yields the error and an entry that has only the chunk's first path.
func (t Tree) Salvage(ctx context.Context, from string) iter.Seq2[*Entry, error] {
	return func(yield func(*Entry, error) bool) {
		c, err := t.start(ctx)
		if err != nil {
			yield(&Entry{}, err)
			return
		}

		c.top().index = c.top().chunk.search(KeyOf(from))
		for more := true; more && c.settle(); {
			if c.level() == 0 {
				more = yield(c.entry(), nil)
				c.skip()
			} else if err := c.descend(ctx); err != nil {
				more = yield(&Entry{Path: Key(c.key()).Path()}, err)
				c.skip()
			} else {
				c.top().index = c.top().chunk.search(KeyOf(from))
			}
		}
	}
}

// Totals counts the descendants of dir. It reads only the chunks at the two ends of their range.
func (t Tree) Totals(ctx context.Context, dir string) (Totals, error) {
	before, err := t.totalsBefore(ctx, treePrefix(dir))
	if err != nil {
		return Totals{}, err
	}

	end, err := t.totalsBefore(ctx, treePrefix(dir)+afterAll)
	if err != nil {
		return Totals{}, err
	}
	return Totals{end.Files - before.Files, end.Directories - before.Directories, end.Bytes - before.Bytes}, nil
}

func (t Tree) totalsBefore(ctx context.Context, key Key) (sum Totals, err error) {
	c, err := t.seek(ctx, key)
	if err != nil {
		return sum, err
	}

	for _, at := range c.path {
		for i := range at.index {
			if at.chunk.IsLeaf() {
				sum = sum.plus(totalsOfEntry(at.chunk.Entry(i).ManifestEntry))
			} else {
				sum = sum.plus(totalsOf(at.chunk.children[i]))
			}
		}
	}
	return sum, nil
}

// cursor points to a record at any level of a tree.
type cursor struct {
	tree Tree
	path []position // from the root down
}

type position struct {
	chunk *Chunk
	index int
	limit []byte // all keys below chunk are less than this; nil means no limit
}

// start returns a cursor at the first record of the root.
func (t Tree) start(ctx context.Context) (*cursor, error) {
	root, err := t.load(ctx, t.Root, t.RootProof)
	if err != nil {
		return nil, err
	}
	return &cursor{t, append(make([]position, 0, root.ref.Level+1), position{chunk: root})}, nil
}

func (t Tree) load(ctx context.Context, ref *proto.ManifestRef, proof []byte) (*Chunk, error) {
	c, err := t.Load(ctx, ref, proof)
	if err != nil {
		return nil, err
	}
	return c, c.checkRef(ref) // A cache may have verified the chunk against another reference.
}

// seek returns a cursor at the place of key in a leaf, which may be the leaf's end.
func (t Tree) seek(ctx context.Context, key Key) (*cursor, error) {
	c, err := t.start(ctx)
	for err == nil {
		c.top().index = c.top().chunk.search(key)
		if c.level() == 0 {
			return c, nil
		}
		err = c.descend(ctx)
	}
	return nil, err
}

func (c *cursor) top() *position            { return &c.path[len(c.path)-1] }
func (c *cursor) level() uint32             { return c.top().chunk.ref.Level }
func (c *cursor) key() []byte               { return c.top().chunk.key(c.top().index) }
func (c *cursor) entry() *Entry             { return c.top().chunk.Entry(c.top().index) }
func (c *cursor) child() *proto.ManifestRef { return c.top().chunk.children[c.top().index] }

// skip moves past the current record and everything below it. The caller must then call settle.
func (c *cursor) skip() { c.top().index++ }

// settle leaves the chunks that have ended, and reports whether a record remains.
func (c *cursor) settle() bool {
	for c.top().index == c.top().chunk.Len() {
		if len(c.path) == 1 {
			return false
		}
		c.path = c.path[:len(c.path)-1]
		c.skip()
	}
	return true
}

// descend moves to the first record of the current child.
func (c *cursor) descend(ctx context.Context) error {
	at := c.top()
	child, err := c.tree.load(ctx, c.child(), at.chunk.proof(at.index))
	if err != nil {
		return err
	}

	limit := at.limit
	if at.index+1 < at.chunk.Len() {
		limit = at.chunk.key(at.index + 1)
	}

	begins := child.Len() > 0 && Key(child.key(0)) == Key(c.key())
	if !begins || (limit != nil && Key(child.key(child.Len()-1)) >= Key(limit)) {
		return damaged(child.ref, "its keys are not in the range that its parent gives it")
	}

	c.path = append(c.path, position{chunk: child, limit: limit})
	return nil
}
