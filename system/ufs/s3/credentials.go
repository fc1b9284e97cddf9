package s3

import (
	"cmp"
	"context"
	"net/http"
	"regexp"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsconfig "github.com/aws/aws-sdk-go-v2/config"
	awscredentials "github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/signer"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// credentials returns the configured credentials, or else those that the AWS SDK finds: in the
// environment, a profile, or the role of the pod or machine. Most errors appear at the first
// request.
func (o options) credentials(ctx context.Context, transport http.RoundTripper) (*credentials.Credentials, error) {
	if o.anonymous {
		return credentials.NewStatic("", "", "", credentials.SignatureAnonymous), nil
	} else if o.accessKey != "" && o.roleARN == "" {
		return credentials.NewStaticV4(o.accessKey, o.secretKey, o.sessionToken), nil
	}

	cfg, err := awsconfig.LoadDefaultConfig(ctx, awsconfig.WithSharedConfigProfile(o.profile),
		awsconfig.WithRegion(o.region), awsconfig.WithDefaultRegion(defaultRegion))
	if err != nil {
		return nil, ufs.InvalidOption("profile", "%v: check AWS's configuration files on every server", err)
	}

	if o.accessKey != "" {
		cfg.Credentials = awscredentials.NewStaticCredentialsProvider(o.accessKey, o.secretKey, o.sessionToken)
	}
	if o.roleARN == "" {
		return credentials.New(sdkCredentials{cfg.Credentials}), nil
	}

	client := sts.NewFromConfig(cfg, func(s *sts.Options) {
		s.HTTPClient = (&http.Client{Transport: transport})
		if o.stsEndpoint != "" {
			s.BaseEndpoint = &o.stsEndpoint
		}
	})

	var role aws.CredentialsProvider = stscreds.NewAssumeRoleProvider(client, o.roleARN,
		func(r *stscreds.AssumeRoleOptions) {
			r.RoleSessionName, r.Duration = "forebay", time.Hour
			if o.externalID != "" {
				r.ExternalID = &o.externalID
			}
		})
	if o.webIdentityToken != "" {
		role = stscreds.NewWebIdentityRoleProvider(client, o.roleARN, identityToken(o.webIdentityToken))
	}

	cache := aws.NewCredentialsCache(role, func(c *aws.CredentialsCacheOptions) { c.ExpiryWindow = 5 * time.Minute })
	return credentials.New(sdkCredentials{cache}), nil
}

type identityToken string

// GetIdentityToken implements stscreds.IdentityTokenRetriever.
func (t identityToken) GetIdentityToken() ([]byte, error) { return []byte(t), nil }

// sdkCredentials lets minio-go use a provider of the AWS SDK, which caches and renews its
// credentials itself.
type sdkCredentials struct{ provider aws.CredentialsProvider }

// credentialsTimeout limits the time to obtain credentials.
const credentialsTimeout = 20 * time.Second

// Retrieve implements credentials.Provider.
func (c sdkCredentials) Retrieve() (credentials.Value, error) {
	ctx, cancel := context.WithTimeout(context.Background(), credentialsTimeout)
	defer cancel()

	v, err := c.provider.Retrieve(ctx)
	if err != nil {
		return credentials.Value{}, dfs.Errorf(dfs.PermissionDenied, "", "",
			"cannot obtain credentials: %v: set access_key and secret_key, profile, role_arn, or anonymous", err)
	}

	return credentials.Value{
		AccessKeyID: v.AccessKeyID, SecretAccessKey: v.SecretAccessKey, SessionToken: v.SessionToken,
		SignerType: credentials.SignatureV4,
	}, nil
}

// RetrieveWithCredContext implements credentials.Provider.
func (c sdkCredentials) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	return c.Retrieve()
}

// IsExpired implements credentials.Provider.
func (sdkCredentials) IsExpired() bool { return true }

// requesterPays adds the header that accepts the charges to each request. minio-go cannot do that
// for all of its calls, and the header must be signed, so this signs the request again.
type requesterPays struct {
	base        http.RoundTripper
	credentials *credentials.Credentials
}

var signedRegion = regexp.MustCompile(`/([^/]+)/s3/aws4_request`)

// RoundTrip implements http.RoundTripper.
func (t requesterPays) RoundTrip(r *http.Request) (*http.Response, error) {
	v, err := t.credentials.GetWithContext(nil)
	if err != nil {
		return nil, err
	}

	region := ""
	if match := signedRegion.FindStringSubmatch(r.Header.Get("Authorization")); match != nil {
		region = match[1]
	}

	r = r.Clone(r.Context())
	r.Header.Set("X-Amz-Request-Payer", "requester")
	r = signer.SignV4(*r, v.AccessKeyID, v.SecretAccessKey, v.SessionToken, cmp.Or(region, defaultRegion))
	return t.base.RoundTrip(r)
}
