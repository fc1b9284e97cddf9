package s3

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsconfig "github.com/aws/aws-sdk-go-v2/config"
	awscredentials "github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/logging"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// This file reads the settings of the AWS CLI, for a user who mounts a bucket without a cluster.
// The servers of a cluster do not open a store at an endpoint from their environment, because all
// of them must use the same store. A master records it in the options of the root mount instead.

const (
	// metadataTimeout is how long the AWS CLI waits for a machine's role by default.
	metadataTimeout = time.Second
	regionTimeout   = 5 * time.Second
)

// loadUserConfig reads the AWS variables and configuration files.
func loadUserConfig(ctx context.Context, options map[string]string) (aws.Config, error) {
	cfg, err := awsconfig.LoadDefaultConfig(ctx, awsconfig.WithSharedConfigProfile(options["profile"]),
		awsconfig.WithDefaultRegion(defaultRegion), awsconfig.WithLogger(logging.Nop{}))
	if err != nil {
		return cfg, dfs.Errorf(dfs.InvalidArgument, "read AWS's configuration", "",
			"%v: check the AWS_* variables and ~/.aws/config", err)
	}
	return cfg, nil
}

// AddUserSettings sets the options endpoint, region and ca as the AWS CLI would, unless they
// are set already. For a bucket at Amazon, it asks for the region.
func AddUserSettings(ctx context.Context, bucket string, options map[string]string) error {
	cfg, err := loadUserConfig(ctx, options)
	if err != nil {
		return err
	}

	if endpoint := awss3.NewFromConfig(cfg).Options().BaseEndpoint; endpoint != nil && options["endpoint"] == "" {
		options["endpoint"] = *endpoint
	}

	if bundle := caBundle(cfg); bundle != "" && options["ca"]+options["ca_file"]+options["ca_env"] == "" {
		pem, _ := os.ReadFile(bundle) // The SDK has already refused a file that cannot be read.
		options["ca"] = string(pem)
	}

	if options["region"] == "" && options["endpoint"] == "" {
		options["region"] = bucketRegion(ctx, cfg.HTTPClient, bucket, cfg.Region)
	}
	options["region"] = cmp.Or(options["region"], cfg.Region)
	return nil
}

// AddUserEndpoint sets the options endpoint, region and ca_file as the AWS CLI would, if that has
// an endpoint. It sends no request.
func AddUserEndpoint(ctx context.Context, options map[string]string) error {
	cfg, err := loadUserConfig(ctx, options)
	if err != nil {
		return err
	}

	endpoint := awss3.NewFromConfig(cfg).Options().BaseEndpoint
	if endpoint == nil {
		return nil
	}

	options["endpoint"] = *endpoint
	options["region"] = cfg.Region
	if bundle := caBundle(cfg); bundle != "" {
		options["ca_file"], err = filepath.Abs(bundle)
	}
	return err
}

// caBundle returns the path that AWS_CA_BUNDLE or the setting ca_bundle names, or "".
func caBundle(cfg aws.Config) (path string) {
	for _, source := range cfg.ConfigSources {
		switch source := source.(type) {
		case awsconfig.EnvConfig:
			path = cmp.Or(path, source.CustomCABundle)
		case awsconfig.SharedConfig:
			path = cmp.Or(path, source.CustomCABundle)
		}
	}
	return path
}

// bucketRegion returns the region of a bucket at Amazon, which need not be the user's configured
// one. Amazon names it even in a refusal. If there is no answer, the result is configured.
func bucketRegion(ctx context.Context, client aws.HTTPClient, bucket, configured string) string {
	ctx, cancel := context.WithTimeout(ctx, regionTimeout)
	defer cancel()

	domain := "amazonaws.com"
	if strings.HasPrefix(configured, "cn-") {
		domain += ".cn"
	}

	url := fmt.Sprintf("https://s3.%s.%s/%s", configured, domain, bucket)
	request, err := http.NewRequestWithContext(ctx, http.MethodHead, url, nil)
	if err != nil {
		return configured
	}
	if client == nil {
		client = &http.Client{
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		}
	}

	response, err := client.Do(request)
	if err != nil {
		return configured
	}
	defer response.Body.Close()
	return cmp.Or(response.Header.Get("X-Amz-Bucket-Region"), configured)
}

// Identify describes the credentials that a store with these options would use. It sends no
// request. The options must not refer to files or variables.
func Identify(ctx context.Context, options map[string]string) (ufs.Identity, error) {
	o, err := parseOptions(options)
	if err != nil {
		return ufs.Identity{}, err
	}

	switch {
	case o.roleARN != "": // The store assumes the role with its first request.
		found := func(context.Context) (string, bool, error) { return "", true, nil }
		return ufs.Identity{Name: "the role " + o.roleARN, Fetch: found}, nil
	case o.accessKey != "":
		return ufs.Identity{Name: "the access key " + o.accessKey}, nil
	}

	cfg, err := loadUserConfig(ctx, options)
	if err != nil {
		return ufs.Identity{}, err
	}

	profile := cmp.Or(o.profile, os.Getenv("AWS_PROFILE"), os.Getenv("AWS_DEFAULT_PROFILE"), "default")
	identity := ufs.Identity{
		Name:  fmt.Sprintf("the profile %s (%x)", profile, sessionSourceHash(cfg)),
		Fetch: func(ctx context.Context) (string, bool, error) { return fetchKey(ctx, cfg) },
	}

	switch role := os.Getenv("AWS_ROLE_ARN"); {
	case aws.IsCredentialsProvider(cfg.Credentials, awscredentials.StaticCredentialsProvider{}):
		key, err := cfg.Credentials.Retrieve(ctx)
		return ufs.Identity{Name: "the access key " + key.AccessKeyID}, err
	case isMachineRole(cfg):
		identity.Name = "this machine's role, if any"
	case role != "" && o.profile == "":
		identity.Name = "the role " + role
	}
	return identity, nil
}

// isMachineRole reports whether the SDK has found no other source of credentials.
func isMachineRole(cfg aws.Config) bool {
	return aws.IsCredentialsProvider(cfg.Credentials, (*ec2rolecreds.Provider)(nil))
}

// fetchKey implements ufs.Identity.Fetch.
func fetchKey(ctx context.Context, cfg aws.Config) (key string, found bool, _ error) {
	timeout := credentialsTimeout
	if isMachineRole(cfg) { // Outside EC2, requests for it get no answer.
		seconds, _ := strconv.Atoi(os.Getenv("AWS_METADATA_SERVICE_TIMEOUT"))
		timeout = max(time.Duration(seconds)*time.Second, metadataTimeout)
	}

	bounded, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	credentials, err := cfg.Credentials.Retrieve(bounded)
	switch {
	case err != nil && isMachineRole(cfg):
		return "", false, ctx.Err()
	case err != nil:
		return "", false, dfs.Errorf(dfs.PermissionDenied, "obtain AWS credentials", "",
			"%v: log in again, or check the profile", err)
	}
	return credentials.AccessKeyID, true, nil
}

// sessionSourceHash distinguishes profiles of the same name that obtain different sessions.
func sessionSourceHash(cfg aws.Config) []byte {
	hash := sha256.New()
	for _, source := range cfg.ConfigSources {
		if p, ok := source.(awsconfig.SharedConfig); ok {
			_, _ = fmt.Fprintf(hash, "%q", []string{p.CredentialProcess, p.RoleARN, p.SSOAccountID, p.SSORoleName})
		}
	}
	return hash.Sum(nil)[:8]
}
