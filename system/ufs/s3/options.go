package s3

import (
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/forebay/forebay/system/dfs"
)

// Options are the under-store mount options of the S3 driver.
type Options struct {
	Endpoint     string // host[:port] or URL; empty means AWS
	Region       string // if empty, discovered on AWS and us-east-1 elsewhere
	AccessKey    string // if empty, taken from the environment, ~/.aws/credentials or the IAM role
	SecretKey    string
	SessionToken string
	Anonymous    bool
	PathStyle    bool // put the bucket in the path instead of the host name
	Insecure     bool // use HTTP if Endpoint has no scheme
	PartBytes    int64
}

// ParseOptions parses under-store mount options. It returns InvalidArgument for an unknown or
// malformed one. Open verifies the endpoint and the credentials.
func ParseOptions(options map[string]string) (Options, error) {
	o := Options{PartBytes: defaultPartBytes}
	texts := map[string]*string{"endpoint": &o.Endpoint, "region": &o.Region, "access_key": &o.AccessKey,
		"secret_key": &o.SecretKey, "session_token": &o.SessionToken}
	flags := map[string]*bool{"anonymous": &o.Anonymous, "path_style": &o.PathStyle, "insecure": &o.Insecure}
	for name, value := range options {
		var err error
		if text := texts[name]; text != nil {
			*text = value
		} else if flag := flags[name]; flag != nil {
			*flag, err = strconv.ParseBool(value)
		} else if name == "part_size" {
			o.PartBytes, err = strconv.ParseInt(value, 10, 64)
		} else {
			return o, dfs.Errorf(dfs.InvalidArgument, "open under store", name,
				"no such option of s3: use endpoint, region, "+
					"access_key, secret_key, session_token, anonymous, path_style, insecure or part_size")
		}
		if err != nil {
			return o, dfs.Errorf(dfs.InvalidArgument, "open under store", name,
				"option value %q: want true, false or a number of bytes", value)
		}
	}
	if o.PartBytes < minPartBytes {
		return o, dfs.Errorf(dfs.InvalidArgument, "open under store", "part_size",
			"%d bytes: S3 requires at least %d", o.PartBytes, minPartBytes)
	}
	if (o.AccessKey == "") != (o.SecretKey == "") {
		return o, dfs.Errorf(dfs.InvalidArgument, "open under store", "access_key",
			"give access_key and secret_key, or neither")
	}
	return o, nil
}

// newTransport returns a connection pool for one store. Its timeouts cover unreachable servers and
// callers without a deadline.
func newTransport() *http.Transport {
	dialer := &net.Dialer{Timeout: 5 * time.Second, KeepAlive: 15 * time.Second}
	return &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		DialContext:           dialer.DialContext,
		MaxIdleConnsPerHost:   256,
		IdleConnTimeout:       time.Minute,
		TLSHandshakeTimeout:   5 * time.Second,
		ResponseHeaderTimeout: time.Minute,
		DisableCompression:    true,
		WriteBufferSize:       64 << 10,
		ReadBufferSize:        64 << 10,
	}
}

// creds returns the configured credentials, or else the AWS default chain: environment, credentials
// file, IAM role. Errors appear at the first request.
func creds(o Options) *credentials.Credentials {
	switch {
	case o.Anonymous:
		return credentials.NewStatic("", "", "", credentials.SignatureAnonymous)
	case o.AccessKey != "":
		return credentials.NewStaticV4(o.AccessKey, o.SecretKey, o.SessionToken)
	}
	return credentials.NewChainCredentials([]credentials.Provider{
		&credentials.EnvAWS{}, &credentials.FileAWSCredentials{}, &credentials.IAM{},
	})
}

// parseEndpoint returns the endpoint's host:port and whether to use TLS. Without a scheme, TLS is
// used unless o.Insecure is set.
func parseEndpoint(o Options) (endpoint string, secure bool, err error) {
	if o.Endpoint == "" {
		return "s3.amazonaws.com", true, nil
	}
	if !strings.Contains(o.Endpoint, "://") {
		return o.Endpoint, !o.Insecure, nil
	}
	u, err := url.Parse(o.Endpoint)
	if err != nil || u.Host == "" || (u.Scheme != "http" && u.Scheme != "https") || strings.Trim(u.Path, "/") != "" {
		return "", false, dfs.Errorf(dfs.InvalidArgument, "open under store", o.Endpoint,
			"want http://host:port or https://host:port")
	}
	return u.Host, u.Scheme == "https", nil
}
