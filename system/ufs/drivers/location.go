package drivers

import (
	"net/url"
	"path"
	"strings"
)

// Location returns a canonical form of an under store's URI, without a trailing slash. Two stores
// overlap if one location is a path prefix of the other. Location does no I/O, so it does not
// resolve symbolic links or host aliases.
func Location(uri string, options map[string]string) string {
	scheme, rest, found := strings.Cut(uri, "://")
	if !found {
		scheme, rest = "file", uri
	}
	switch scheme = strings.ToLower(scheme); scheme {
	case "file", "local":
		scheme = "file"
		if decoded, err := url.PathUnescape(strings.TrimPrefix(rest, "localhost")); found && err == nil {
			rest = decoded
		}
	case "s3", "s3a", "s3n":
		scheme = "s3"
		endpoint := options["endpoint"]
		if _, host, has := strings.Cut(endpoint, "://"); has {
			endpoint = host
		}
		rest = strings.ToLower(strings.Trim(endpoint, "/")) + "/" + rest
	}
	return strings.TrimSuffix(scheme+":"+path.Clean("/"+rest), "/")
}
