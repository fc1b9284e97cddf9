package oracle

import (
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
)

// RecordSymlink records a symbolic link, replacing any link at p. Only RealPath considers links.
func (t *Tree) RecordSymlink(p dfs.Path, target string) {
	if t.links == nil {
		t.links = map[dfs.Path]string{}
	}
	t.links[p] = target
}

// RealPath returns what realpath(3) would: the existing entry to which p leads, or else "" and the
// kind of the error. All directories on the way must have been recorded.
func (t *Tree) RealPath(p dfs.Path) (dfs.Path, dfs.Kind) {
	const maxLinks = 40
	at, links := dfs.Root, 0
	for rest := p.Components(); len(rest) > 0; {
		name := rest[0]
		rest = rest[1:]
		switch {
		case t.files[at] != nil:
			return "", dfs.NotDirectory
		case name == "" || name == ".":
		case name == "..":
			at = at.Parent()
		case t.files[at.Join(name)] != nil || slices.Contains(t.dirs, at.Join(name)):
			at = at.Join(name)
		case t.links[at.Join(name)] == "":
			return "", dfs.NotFound
		case links == maxLinks:
			return "", dfs.InvalidArgument
		default:
			links++
			target := t.links[at.Join(name)]
			rest = append(strings.Split(target, "/"), rest...)
			if target[0] == '/' {
				at = dfs.Root
			}
		}
	}
	return at, dfs.Unknown
}

// CheckRealPath checks the result of a lookup of p that follows all links. It returns err if that
// says nothing about the namespace.
func (t *Tree) CheckRealPath(p dfs.Path, s *dfs.FileStatus, err error) error {
	want, kind := t.RealPath(p)
	switch {
	case err == nil && s.Path != want:
		t.Log.Report("symlinks", "client %d: %s leads to %s, want %q; links: %v", t.Client, p, s.Path, want, t.links)
	case err == nil:
	case !slices.Contains([]dfs.Kind{dfs.NotFound, dfs.NotDirectory, dfs.InvalidArgument}, dfs.KindOf(err)):
		return err
	case !dfs.IsKind(err, kind):
		t.Log.Report("symlinks", "client %d: %v, want %q or else %v; links: %v", t.Client, err, want, kind, t.links)
	}
	return nil
}

// CheckStoredSymlink checks that the under store and the client agree on the target of the link at
// p. An empty target means that there is no link.
func (t *Tree) CheckStoredSymlink(p dfs.Path, inStore, forClient string) {
	if inStore != forClient {
		t.Log.Report("symlinks", "client %d: the target of %s is %q, but %q in the under store", t.Client, p,
			forClient, inStore)
	}
}
