package ufs

import (
	"cmp"
	"net/url"
	"path"
	"slices"
	"strings"
)

// schemeAliases maps other schemes to the canonical ones.
var schemeAliases = map[string]string{"s3a": "s3", "s3n": "s3", "gcs": "gs", "local": "file"}

// SplitURI returns the canonical scheme of uri, and what follows it. A plain path has the scheme
// "file".
func SplitURI(uri string) (scheme, rest string, isURI bool) {
	scheme, rest, isURI = strings.Cut(uri, "://")
	if !isURI {
		return "file", uri, false
	}
	scheme = strings.ToLower(scheme)
	return cmp.Or(schemeAliases[scheme], scheme), rest, true
}

// Location returns a canonical form of an under store's URI, without a trailing slash. Two stores
// overlap if one location is a path prefix of the other. Location does no I/O, so it does not
// resolve symbolic links or host aliases.
func Location(uri string, options map[string]string) string {
	scheme, rest, isURI := SplitURI(uri)
	server := func(option string) string {
		address := options[option]
		if _, host, has := strings.Cut(address, "://"); has {
			address = host
		}
		return url.PathEscape(strings.ToLower(strings.Trim(address, "/")))
	}

	switch scheme {
	case "file":
		if decoded, err := url.PathUnescape(strings.TrimPrefix(rest, "localhost")); isURI && err == nil {
			rest = decoded
		}
	case "s3", "gs", "hf":
		rest = server("endpoint") + "/" + rest
	case "az":
		rest = cmp.Or(server("endpoint"), options["account"]) + "/" + rest
	case "swift":
		account, _, isTempAuth := strings.Cut(options["user"], ":")
		if !isTempAuth {
			account = options["project"]
		}
		rest = server("auth_url") + url.PathEscape(account+options["region"]) + "/" + rest
	}
	return strings.TrimSuffix(scheme+":"+path.Clean("/"+rest), "/")
}

// PathForKey returns the path in the store at uri of an object in the named bucket, or false if
// that store does not contain the object. It does not compare servers.
func PathForKey(uri, bucket, key string) (string, bool) {
	scheme, rest, _ := SplitURI(uri)
	if !slices.Contains([]string{"s3", "gs", "az", "swift"}, scheme) {
		return "", false
	}
	return strings.CutPrefix(bucket+"/"+key, strings.Trim(rest, "/")+"/")
}
