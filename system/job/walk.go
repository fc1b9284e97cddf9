package job

import (
	"cmp"
	"path"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// Compare orders paths as a depth-first walk visits them. A slash sorts before every other byte, so
// "/a/b" comes before "/a-b". This order defines which paths a task's range contains.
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

// patternBytes are the metacharacters of path.Match.
const patternBytes = `*?[\`

// IsPattern reports whether text contains glob metacharacters.
func IsPattern(text string) bool { return strings.ContainsAny(text, patternBytes) }

// RootOf returns the root of the walk for a pattern, which is its longest prefix without
// metacharacters. For "/logs/2026-*/x" that is "/logs".
func RootOf(pattern string) (*proto.JobRoot, error) {
	clean, err := dfs.ParsePath(pattern)
	if err != nil {
		return nil, err
	}

	from, plain := dfs.Root, true
	for _, name := range clean.Components() {
		if _, err := path.Match(name, ""); err != nil {
			return nil, dfs.Errorf(dfs.InvalidArgument, "read pattern", pattern,
				"%q: %v; use \\ to escape a special character", name, err)
		}
		plain = plain && !IsPattern(name)
		if plain {
			from = from.Join(name)
		}
	}
	return &proto.JobRoot{Path: string(from), Pattern: string(clean)}, nil
}

// Distinct removes duplicates from a job's starting paths, and also any path or pattern that lies
// inside one of the literal paths. Their files would otherwise be counted twice.
func Distinct(roots []*proto.JobRoot) (out []*proto.JobRoot) {
	plain, seen := map[dfs.Path]bool{}, map[string]bool{}
	for _, r := range roots {
		plain[dfs.Path(r.Path)] = plain[dfs.Path(r.Path)] || r.Pattern == ""
	}

	for _, r := range roots {
		p := dfs.Path(r.Path)
		text := r.Path + "\x00" + r.Pattern
		within := seen[text] || (r.Pattern != "" && plain[p])
		for seen[text] = true; !within && !p.IsRoot(); within = plain[p] {
			p = p.Parent()
		}
		if !within {
			out = append(out, r)
		}
	}
	return out
}

// Includes reports whether root's pattern matches p or one of its ancestors.
func Includes(root *proto.JobRoot, p dfs.Path) bool {
	return root.Pattern == "" || matches(root.Pattern, p, true)
}

// MayContain reports whether anything below the directory p can match root's pattern.
func MayContain(root *proto.JobRoot, p dfs.Path) bool {
	return root.Pattern == "" || matches(root.Pattern, p, false)
}

// matches compares pattern and p component by component, until either runs out of components. If
// whole is set, p must have at least as many components as pattern.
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
