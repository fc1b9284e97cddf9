package hf

import (
	"cmp"
	"errors"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/forebay/forebay/system/host/textfile"
	"github.com/forebay/forebay/system/ufs"
)

const defaultEndpoint = "https://huggingface.co"

// options are the options of an under-store mount, completed from the environment.
type options struct {
	endpoint *url.URL
	token    string
	commit   string
	ca       string
}

func parseOptions(given map[string]string) (o options, err error) {
	var endpoint string
	var anonymous bool
	err = ufs.ParseOptions("Hugging Face", given, map[string]any{
		"endpoint": &endpoint, "token": &o.token, "anonymous": &anonymous, "ca": &o.ca, ufs.OptionCommit: &o.commit,
	})
	switch {
	case err != nil:
		return o, err
	case o.commit != "" && !objectID.MatchString(o.commit):
		return o, ufs.InvalidOption(ufs.OptionCommit, "want a full hash: put other revisions after @ in the URI")
	case anonymous && o.token != "":
		return o, ufs.InvalidOption("anonymous", "a token is given too: remove one of them")
	}

	own := cmp.Or(os.Getenv("HF_ENDPOINT"), defaultEndpoint)
	o.endpoint = parseEndpoint(cmp.Or(endpoint, own))
	if o.endpoint == nil {
		return o, ufs.InvalidOption("endpoint", "it or HF_ENDPOINT is invalid: want a URL such as %s, without a "+
			"user or a query", defaultEndpoint)
	}

	// The token of the process goes only to the endpoint of the process.
	if u := parseEndpoint(own); o.token == "" && !anonymous && u != nil && *u == *o.endpoint {
		o.token, err = processToken()
	}

	o.token = strings.TrimSpace(o.token)
	if strings.ContainsFunc(o.token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return o, ufs.InvalidOption("token", "it or HF_TOKEN has a space or another invalid character")
	}
	return o, err
}

// parseEndpoint returns nil if text is not a valid endpoint.
func parseEndpoint(text string) *url.URL {
	if !strings.Contains(text, "://") {
		text = "https://" + text
	}

	u, err := url.Parse(strings.TrimRight(text, "/"))
	if err != nil || u.Host == "" || u.User != nil || strings.ContainsAny(text, "?#") ||
		(u.Scheme != "https" && u.Scheme != "http") {
		return nil
	}
	return u
}

// TokenFile returns the file in which `hf auth login` saves the user's token, or "" if the user has
// no home directory.
func TokenFile() string {
	for _, place := range []struct{ variable, below string }{
		{"HF_TOKEN_PATH", ""}, {"HF_HOME", "token"}, {"XDG_CACHE_HOME", "huggingface/token"},
		{"HOME", ".cache/huggingface/token"},
	} {
		if value := os.Getenv(place.variable); value != "" {
			return filepath.Join(value, place.below)
		}
	}
	return ""
}

// processToken returns the token that the hub's own tools would use, or "".
func processToken() (string, error) {
	if token := os.Getenv("HF_TOKEN"); token != "" {
		return token, nil
	}

	content, err := textfile.Read(TokenFile())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", ufs.InvalidOption("token", "%v: set HF_TOKEN, or add the option anonymous=true", err)
	}
	return string(content), nil
}
