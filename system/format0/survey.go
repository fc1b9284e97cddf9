package format0

import (
	"bytes"
	"encoding/json"
	"fmt"
	"path"
	"path/filepath"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
)

// maxNamed limits the changes that are named.
const maxNamed = 1000

// policiesKey is the key of the policies in inodestore.TableJob.
var policiesKey = bytes.Repeat([]byte{0xff}, 8)

// Changes lists what a state has that format 1 lacks, and what a conversion makes of it.
type Changes struct {
	Named []string // a sentence for each of the first maxNamed
	Count int
}

func (c *Changes) add(format string, args ...any) {
	c.Count++
	if len(c.Named) < maxNamed {
		c.Named = append(c.Named, fmt.Sprintf(format, args...))
	}
}

// String returns an indented line for each change.
func (c Changes) String() string {
	var text strings.Builder
	for _, change := range c.Named {
		fmt.Fprintf(&text, "  %s\n", change)
	}
	if c.Count > len(c.Named) {
		fmt.Fprintf(&text, "  and %d more\n", c.Count-len(c.Named))
	}
	return text.String()
}

// survey finds the changes that the conversion of a state would make.
type survey struct {
	state
	changes Changes
	targets linkTargets
}

func (s *survey) visit(key, value []byte) error {
	if key[0] == prefixInode {
		parent, name := splitInodeKey(key)
		n, err := decodeInode(parent, name, value)
		if err != nil {
			return err
		}
		return s.visitInode(n)
	}
	return s.visitRecord(inodestore.Table(key[0]), key[1:], value)
}

func (s *survey) visitInode(n inode) error {
	archived := n.Xattr[archivedXattr] != nil && n.Type == dfs.TypeFile
	if !n.hasTTL && !archived && n.linkedFile() == 0 {
		return nil
	}

	dir := "/"
	if n.ID != dfs.RootID {
		var err error
		if dir, err = s.pathOf(n.Parent); dir == "" { // It awaits purging.
			return err
		}
	}

	at := path.Join(dir, n.Name)
	if n.hasTTL {
		s.changes.add("%q has a TTL; conversion clears it", at)
	}
	if archived {
		s.changes.add("%q was archived by a policy; after conversion the directories above its link "+
			"no longer protect it", at)
	}
	if n.linkedFile() == 0 {
		return nil
	}

	file, err := s.pathOf(n.linkedFile())
	if file == "" {
		return err
	}

	s.changes.add("%q is a hard link to %q; conversion makes it a symbolic link", at, file)
	s.targets[n.ID], err = filepath.Rel(dir, file)
	return err
}

func (s *survey) visitRecord(table inodestore.Table, key, value []byte) error {
	const unfinished = "the rename of %q to %q is unfinished; conversion leaves the store as it is"
	switch table {
	case inodestore.TableIntent:
		i, err := decodeIntent(value)
		if i.rename != nil && !i.stopped {
			s.changes.add(unfinished, i.rename.Source, i.rename.Target)
		}
		return err
	case inodestore.TableRename:
		var r struct {
			From, To string
			Stopped  bool
		}
		if json.Unmarshal(value, &r) == nil && !r.Stopped {
			s.changes.add(unfinished, r.From, r.To)
		}
	case tablePrimarySwap:
		file, err := s.pathOf(dfs.InodeID(keyID(key)))
		s.changes.add("the object of %q is being moved to another link; conversion leaves the store as it is", file)
		return err
	case inodestore.TableSnapshot:
		var record proto.DatasetSnapshot
		if record.UnmarshalVT(value) == nil && losesPins(&record) {
			s.changes.add("%q is pinned under old cache keys; conversion unpins it", snapshot.Root(&record))
		}
	case inodestore.TableJob:
		if bytes.Equal(key, policiesKey) {
			return s.visitPolicies(value)
		}
	}
	return nil
}

func (s *survey) visitPolicies(value []byte) error {
	var set proto.PolicySet
	if set.UnmarshalVT(value) != nil {
		return errMalformed("the set of policies")
	}

	for _, p := range set.Policies {
		if p.MoveTo != "" {
			s.changes.add("the policy %q leaves links to what it moves; after conversion it leaves none", p.Name)
		}
	}
	return nil
}
