package config

import (
	"net/url"
	"strings"
)

// masked replaces secrets in listings and errors.
const masked = "***"

// secretWords mark a parameter name as secret. A driver's secret options must contain one of them.
var secretWords = []string{
	"secret", "password", "passwd", "token", "access_key", "accesskey", "credential", "account_key",
	"connection_string", "keytab", "api_key", "apikey",
}

// IsSecret reports whether name contains one of secretWords, ignoring case.
func IsSecret(name string) bool {
	name = strings.ToLower(strings.ReplaceAll(name, "-", "_"))
	for _, word := range secretWords {
		if strings.Contains(name, word) {
			return true
		}
	}
	return false
}

// MaskURI returns text with URI passwords and the values of secret parameters masked. text need not
// be a valid URI, and everything else is left unchanged.
//
// It is a heuristic that prefers masking too much, but it cannot detect a secret with an innocuous
// name. Give such a field the tag "secret".
func MaskURI(text string) string {
	if !strings.ContainsAny(text, "@=") {
		return text
	}
	return maskParameters(maskUserinfo(text))
}

// maskUserinfo masks the password in each "scheme://user:password@host". A password may contain
// unescaped '/', ',' and '@', so everything from the first ':' to the last '@' before the next URI
// is masked, even if that hides part of a path.
func maskUserinfo(text string) string {
	const mark = "://"
	var out strings.Builder
	for {
		before, rest, found := strings.Cut(text, mark)
		if !found {
			return out.String() + text
		}

		out.WriteString(before + mark)
		scope := rest
		if next := strings.Index(rest, mark); next >= 0 {
			scope = rest[:next]
		}

		colon := strings.IndexByte(scope, ':')
		at := strings.LastIndexByte(scope, '@')
		if colon >= 0 && at > colon && !strings.Contains(scope[:colon], "/") {
			out.WriteString(scope[:colon+1] + masked)
			rest = rest[at:]
		}
		text = rest
	}
}

// maskParameters masks the value of each "name=value" whose name is secret.
func maskParameters(text string) string {
	var out strings.Builder
	for {
		equals := strings.IndexByte(text, '=')
		if equals < 0 {
			break
		}

		name := text[strings.LastIndexAny(text[:equals], "?&;, \t\n\"'/{[")+1 : equals]
		out.WriteString(text[:equals+1])
		text = text[equals+1:]
		if plain, err := url.QueryUnescape(name); err == nil {
			name = plain
		}
		if !IsSecret(name) {
			continue
		}
		if text != "" && strings.IndexByte("\"'", text[0]) >= 0 { // Keep the quotes of a quoted value.
			out.WriteByte(text[0])
			text = text[1:]
		}

		end := strings.IndexAny(text, "&;, \t\n\"'#}]")
		if end < 0 {
			end = len(text)
		}
		if end > 0 {
			out.WriteString(masked)
		}
		text = text[end:]
	}
	return out.String() + text
}
