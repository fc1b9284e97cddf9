package hf

import (
	"net/url"
	"regexp"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// location is a parsed URI.
type location struct {
	kind       string // "models", "datasets" or "spaces"
	repository string // "org/name", or a legacy name without an organization
	revision   string // unescaped
	dir        string
}

var (
	repositoryName = regexp.MustCompile(`^(\w[\w.-]{0,95}/)?\w[\w.-]{0,95}$`)
	// specialRevision matches a revision whose slashes need no escaping, and the path after it.
	specialRevision = regexp.MustCompile(`(?s)^(refs/(?:pr/\d+|convert/[\w.-]+))(?:/(.*))?$`)
	// objectID matches a SHA-1 or SHA-256 hash.
	objectID = regexp.MustCompile(`^([0-9a-f]{40}|[0-9a-f]{64})$`)
)

// parseLocation parses what follows "hf://". Its errors omit the text, which may hold a token.
func parseLocation(text string) (location, error) {
	l := location{kind: "models", revision: "main"}
	text = strings.TrimRight(text, "/")
	switch first, rest, _ := strings.Cut(text, "/"); first {
	case "models", "datasets", "spaces":
		l.kind = first
		text = rest
	case "buckets":
		return l, invalidURI("the hub's buckets have no commits, and are not supported")
	}

	// After the second slash, "@" is a part of a directory's name.
	if name, rest, found := strings.Cut(text, "@"); found && strings.Count(name, "/") < 2 {
		l.repository = name
		l.revision, l.dir = cutRevision(rest)
	} else if parts := strings.SplitN(text, "/", 3); len(parts) == 3 {
		l.repository = parts[0] + "/" + parts[1]
		l.dir = parts[2]
	} else {
		l.repository = text
	}

	switch {
	case !repositoryName.MatchString(l.repository):
		return l, invalidURI("the repository's name is invalid")
	case l.revision == "" || l.revision == "." || strings.Contains(l.revision, ".."):
		return l, invalidURI("the revision is invalid")
	case ufs.CheckPath(opOpen, l.dir) != nil:
		return l, invalidURI("the directory is invalid")
	}
	return l, nil
}

// cutRevision splits what follows "@". The revision is empty if it is not properly escaped.
func cutRevision(text string) (revision, dir string) {
	if match := specialRevision.FindStringSubmatch(text); match != nil {
		return match[1], match[2]
	}

	escaped, dir, _ := strings.Cut(text, "/")
	revision, _ = url.PathUnescape(escaped)
	return revision, dir
}

func invalidURI(reason string) error {
	return dfs.Errorf(dfs.InvalidArgument, opOpen, "hf://...",
		"%s: want hf://[datasets/]ORG/NAME[@REVISION][/DIRECTORY]", reason)
}

// apiPath returns the URL path of the API method "revision" or "tree", for a path in the
// repository.
func (l location) apiPath(method, path string) string {
	return "/api/" + l.kind + "/" + l.repository + "/" + method + "/" + url.PathEscape(l.revision) + escapePath(path)
}

// resolvePath returns the URL path of the content of a file in the repository.
func (l location) resolvePath(path string) string {
	prefix := "/"
	if l.kind != "models" {
		prefix += l.kind + "/"
	}
	return prefix + l.repository + "/resolve/" + url.PathEscape(l.revision) + escapePath(path)
}

// escapePath puts a slash before each component of path, and escapes all reserved characters.
// url.PathEscape would keep "+", which some servers take for a space.
func escapePath(path string) string {
	if path == "" {
		return ""
	}
	return "/" + strings.NewReplacer("+", "%20", "%2F", "/").Replace(url.QueryEscape(path))
}
