package drivers

import (
	"maps"
	"net/url"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// AllowList limits which under stores may be mounted. An entry is a directory such as "/data", the
// prefix of a URI such as "s3://" or "s3://bucket/team", or an endpoint such as
// "https://minio:9000". A store needs an entry for its URI, and one for each endpoint in its
// options. A nil AllowList allows everything.
type AllowList []string

// RemoteStores allows all remote stores at their standard endpoints, and no directories.
var RemoteStores = AllowList{"s3://", "gs://", "az://", "swift://", "hdfs://", "hf://"}

// Check returns PermissionDenied unless the store may be mounted. It resolves symbolic links in the
// paths of directories.
func (l AllowList) Check(uri string, options map[string]string) error {
	if l == nil {
		return nil
	}

	all := append(endpoints(options), uri)
	if follows, _ := strconv.ParseBool(options[ufs.OptionFollowSymlinks]); follows {
		all = append(all, "/") // Any user who can create a link in the directory chooses what it leads to.
	}

	for _, needed := range all {
		at := allowKey(needed)
		if !slices.ContainsFunc(l, func(entry string) bool { return covers(allowKey(entry), at) }) {
			return dfs.Errorf(dfs.PermissionDenied, op, config.MaskURI(uri), "%s is not in the allow-list: add it to "+
				"security.mounts on every master", config.MaskURI(needed))
		}
	}
	return nil
}

// hubRevision matches the key of a revision of a Hugging Face repository, and captures the latter.
var hubRevision = regexp.MustCompile(`^(hf:/(?:(?:models|datasets|spaces)/)?[^/@]+/[^/@]+)@`)

// covers reports whether an entry allows a store. Both are results of allowKey.
func covers(entry, store string) bool {
	match := hubRevision.FindStringSubmatch(store)
	return strings.HasPrefix(store, entry) || (match != nil && match[1]+"/" == entry)
}

// endpoints returns the URLs of the servers that options name.
func endpoints(options map[string]string) (all []string) {
	named := []string{options["endpoint"], options["sts_endpoint"], options["auth_url"]}
	for setting := range strings.SplitSeq(options["connection_string"], ";") {
		if name, value, _ := strings.Cut(setting, "="); name == "BlobEndpoint" {
			named = append(named, value)
		}
	}

	for _, endpoint := range named {
		if endpoint != "" && !strings.Contains(endpoint, "://") {
			all = append(all, "https://"+endpoint)
		} else if endpoint != "" {
			all = append(all, endpoint)
		}
	}
	return all
}

// allowKey returns a canonical form of uri that ends with a slash.
func allowKey(uri string) string {
	scheme, rest, isURI := ufs.SplitURI(uri)
	if scheme == "file" {
		if decoded, err := url.PathUnescape(strings.TrimPrefix(rest, "localhost")); isURI && err == nil {
			rest = decoded
		}
		if resolved, err := filepath.EvalSymlinks(rest); err == nil {
			rest = resolved
		}
		if !filepath.IsAbs(rest) {
			return "relative:" + rest
		}
	} else if slices.Contains(strings.Split(rest, "/"), "..") { // Cleaning could hide another authority.
		return "invalid:" + uri
	}
	return strings.TrimSuffix(scheme+":"+path.Clean("/"+rest), "/") + "/"
}

// ownCredentialOptions lists, for each driver, the options that keep it from looking for
// credentials in its process's environment, files and cloud metadata. HDFS has no such search.
var ownCredentialOptions = map[string][]string{
	"s3":    {"access_key", "web_identity_token"},
	"gs":    {"credentials"},
	"az":    {"account_key", "sas_token", "connection_string"},
	"swift": {"auth_url"},
	"hf":    {"token"},
}

// UsesServerCredentials reports whether opening a store would use the credentials of the process.
func UsesServerCredentials(uri string, options map[string]string) bool {
	scheme, _, _ := ufs.SplitURI(uri)
	names := ownCredentialOptions[scheme]
	if anonymous, _ := strconv.ParseBool(options["anonymous"]); anonymous && scheme != "swift" {
		return false
	}
	return names != nil && !slices.ContainsFunc(names, func(name string) bool {
		return options[name]+options[name+ufs.FileSuffix]+options[name+ufs.EnvSuffix] != ""
	})
}

// WithoutServerCredentials returns options with which a store does not use the credentials of the
// process. It reports false if the store needs them. Only the Hugging Face hub, where most
// repositories are public, is read anonymously without being told to.
func WithoutServerCredentials(uri string, options map[string]string) (map[string]string, bool) {
	if !UsesServerCredentials(uri, options) {
		return options, true
	}
	if scheme, _, _ := ufs.SplitURI(uri); scheme != "hf" {
		return nil, false
	}

	anonymous := map[string]string{}
	maps.Copy(anonymous, options)
	anonymous["anonymous"] = "true"
	return anonymous, true
}
