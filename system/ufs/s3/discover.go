package s3

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsconfig "github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/logging"

	"github.com/forebay/forebay/system/dfs"
)

// This file reads the settings of the AWS CLI, for a user who mounts a bucket without a cluster.
// The servers of a cluster never take an endpoint from their environment, because all of them must
// use the same store.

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
		options["ca"] = bundle
	}

	if options["region"] == "" && options["endpoint"] == "" {
		options["region"] = bucketRegion(ctx, cfg.HTTPClient, bucket, cfg.Region)
	}
	options["region"] = cmp.Or(options["region"], cfg.Region)
	return nil
}

// caBundle returns the certificates that AWS_CA_BUNDLE or the setting ca_bundle names, or "".
func caBundle(cfg aws.Config) string {
	var path string
	for _, source := range cfg.ConfigSources {
		switch source := source.(type) {
		case awsconfig.EnvConfig:
			path = cmp.Or(path, source.CustomCABundle)
		case awsconfig.SharedConfig:
			path = cmp.Or(path, source.CustomCABundle)
		}
	}

	pem, _ := os.ReadFile(path) // The SDK has already refused a file that cannot be read.
	return string(pem)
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

// Principal describes whose credentials a store with these options would use, without revealing a
// secret. It returns "" if there are none. The result stays the same when temporary credentials are
// renewed. The options must not refer to files or variables.
func Principal(ctx context.Context, options map[string]string) (string, error) {
	o, err := parseOptions(options)
	if err != nil {
		return "", err
	}

	switch {
	case o.roleARN != "":
		return "the role " + o.roleARN, nil
	case o.accessKey != "":
		return "the access key " + o.accessKey, nil
	}

	cfg, err := loadUserConfig(ctx, options)
	if err != nil {
		return "", err
	}

	// The machine's role is the last resort. Outside EC2, requests for it get no answer.
	lastResort := aws.IsCredentialsProvider(cfg.Credentials, (*ec2rolecreds.Provider)(nil))
	timeout := credentialsTimeout
	if lastResort {
		seconds, _ := strconv.Atoi(os.Getenv("AWS_METADATA_SERVICE_TIMEOUT"))
		timeout = max(time.Duration(seconds)*time.Second, metadataTimeout)
	}

	bounded, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	found, err := cfg.Credentials.Retrieve(bounded)
	switch {
	case err != nil && lastResort:
		return "", ctx.Err()
	case err != nil:
		return "", dfs.Errorf(dfs.PermissionDenied, "obtain AWS credentials", "",
			"%v: log in again, or check the profile", err)
	case lastResort:
		return "this machine's role", nil
	}

	// At Amazon, the name of a bucket means the same for every session. Another server may have a
	// namespace for each tenant, so there a session from an unknown source may be another tenant's.
	renewable := found.CanExpire || (found.SessionToken != "" && o.endpoint == "")
	if !renewable {
		return "the access key " + found.AccessKeyID, nil
	}
	if role := os.Getenv("AWS_ROLE_ARN"); role != "" && o.profile == "" {
		return "the role " + role, nil
	}
	profile := cmp.Or(o.profile, os.Getenv("AWS_PROFILE"), os.Getenv("AWS_DEFAULT_PROFILE"), "default")
	return fmt.Sprintf("a session of the profile %s (%x)", profile, sessionSourceHash(cfg)), nil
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
