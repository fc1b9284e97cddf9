package job

import (
	"cmp"
	"path"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// Compare orders paths as a walk meets them: names by their bytes, and a directory before what lies below it. So "/a/b"
// comes before "/a-b", although its bytes do not.
// Whether a path lies in a task's range is decided by this alone, without a look at the tree. For that the slash must
// come before every other byte, since a walk goes through "/a" with all below it before it meets "/a-b".
func Compare(a, b dfs.Path) int {
	for i := range min(len(a), len(b)) {
		switch x, y := a[i], b[i]; {
		case x == y:
		case x == '/':
			return -1
		case y == '/':
			return 1
		default:
			return cmp.Compare(x, y)
		}
	}
	return cmp.Compare(len(a), len(b))
}

// patternBytes are those that make a name a pattern (path.Match).
const patternBytes = `*?[\`

// IsPattern tells whether a path can mean several.
func IsPattern(text string) bool { return strings.ContainsAny(text, patternBytes) }

// RootOf is the walk that finds what a pattern means: from the last directory that it names plainly.
// A path without a pattern is its own root. One like "/logs/2026-*/x" walks "/logs", and Enters keeps it out of what
// cannot match.
func RootOf(pattern string) (*proto.JobRoot, error) {
	clean, err := dfs.ParsePath(pattern)
	if err != nil {
		return nil, err
	}
	from, plain := dfs.Root, true
	for _, name := range clean.Components() {
		if _, err := path.Match(name, ""); err != nil {
			return nil, dfs.Errorf(dfs.InvalidArgument, "read pattern", pattern, "%q: %v; a \\ before a sign takes it as it is", name, err)
		}
		if plain = plain && !IsPattern(name); plain {
			from = from.Join(name)
		}
	}
	return &proto.JobRoot{Path: string(from), Pattern: string(clean)}, nil
}

// Distinct leaves out the roots that a plain one has in it, or that were named before: their files would be counted twice.
func Distinct(roots []*proto.JobRoot) (out []*proto.JobRoot) {
	plain, seen := map[dfs.Path]bool{}, map[string]bool{}
	for _, r := range roots {
		plain[dfs.Path(r.Path)] = plain[dfs.Path(r.Path)] || r.Pattern == ""
	}
	for _, r := range roots {
		p, text := dfs.Path(r.Path), r.Path+"\x00"+r.Pattern
		within := seen[text] || r.Pattern != "" && plain[p]
		for seen[text] = true; !within && !p.IsRoot(); within = plain[p] {
			p = p.Parent()
		}
		if !within {
			out = append(out, r)
		}
	}
	return out
}

// Takes tells whether a job with this root is about p: the pattern matches p, or a directory that p lies in.
func Takes(root *proto.JobRoot, p dfs.Path) bool {
	return root.Pattern == "" || matches(root.Pattern, p, true)
}

// Enters tells whether something below the directory p can be taken.
func Enters(root *proto.JobRoot, p dfs.Path) bool {
	return root.Pattern == "" || matches(root.Pattern, p, false)
}

// matches compares name by name, as far as both go. whole asks for all of the pattern.
func matches(pattern string, p dfs.Path, whole bool) bool {
	want, have := dfs.Path(pattern).Components(), p.Components()
	if whole && len(have) < len(want) {
		return false
	}
	for i := range min(len(want), len(have)) {
		if ok, err := path.Match(want[i], have[i]); err != nil || !ok {
			return false
		}
	}
	return true
}
