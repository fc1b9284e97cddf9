package s3api

import (
	"context"
	"encoding/json"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	vauth "github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// ListBuckets lists the top-level directories.
func (b *store) ListBuckets(
	ctx context.Context, in s3response.ListBucketsInput,
) (s3response.ListAllMyBucketsResult, error) {
	return serve(ctx, b, nil, func(r *request) (out s3response.ListAllMyBucketsResult, err error) {
		user := r.c.Identity().User
		out.Owner, out.Prefix = s3response.CanonicalUser{ID: user, DisplayName: user}, in.Prefix
		for s, err := range r.c.List(r.ctx, "/", client.WithResumeAfter(validPrefix(in.ContinuationToken))) {
			if err != nil {
				return out, err
			} else if !s.IsDir() || !strings.HasPrefix(s.Name, in.Prefix) {
				continue
			}

			if n := len(out.Buckets.Bucket); n > 0 && n >= int(in.MaxBuckets) {
				out.ContinuationToken = out.Buckets.Bucket[n-1].Name
				break
			}

			out.Buckets.Bucket = append(out.Buckets.Bucket,
				s3response.ListAllMyBucketsEntry{Name: s.Name, CreationDate: s.ModTime})
		}
		return out, nil
	})
}

// HeadBucket checks that the caller may list the bucket.
func (b *store) HeadBucket(ctx context.Context, in *s3.HeadBucketInput) (*s3.HeadBucketOutput, error) {
	return serve(ctx, b, in.Bucket, func(r *request) (*s3.HeadBucketOutput, error) {
		s, err := r.c.Stat(r.ctx, string(r.bucket), client.AsBulkWork())
		if err == nil && s.Unreadable {
			err = s3err.GetAPIError(s3err.ErrAccessDenied)
		}
		return &s3.HeadBucketOutput{}, err
	})
}

// GetBucketAcl returns an ACL that names only the owner. versitygw calls it for nearly every
// request, to check that the bucket exists. For a GET or HEAD of an object, it returns an empty ACL
// without that check, which request.missing makes later if the key is not found. A listing within a
// dataset snapshot needs no check either.
//
//nolint:staticcheck // versitygw chose the name.
func (b *store) GetBucketAcl(ctx context.Context, in *s3.GetBucketAclInput) ([]byte, error) {
	takeEncryptionHeader(ctx)
	takeCompletionConditions(ctx)

	skips := ctx.Value(readsObject) != nil || b.listsSnapshot(ctx, text(in.Bucket))
	if skips && header(ctx, "X-Amz-Expected-Bucket-Owner") == nil {
		return []byte("{}"), nil
	}

	p, err := bucketPath(text(in.Bucket))
	var s *dfs.FileStatus
	if err == nil {
		s, err = b.statBucket(p)
	}
	if err != nil {
		return nil, b.convert(err)
	}

	return json.Marshal(vauth.ACL{Owner: s.Owner, Grantees: []vauth.Grantee{
		{Permission: vauth.PermissionFullControl, Access: s.Owner, Type: types.TypeCanonicalUser},
	}})
}

// GetBucketPolicy exists for versitygw, which admits an anonymous request only if a policy allows
// it. The policy allows reading all of a bucket that has any public path, and each request then
// checks its own path.
func (b *store) GetBucketPolicy(ctx context.Context, bucket string) ([]byte, error) {
	if account, _ := ctx.Value(string(utils.ContextKeyAccount)).(vauth.Account); account.Access != "" {
		return nil, s3err.GetBucketErr(s3err.ErrNoSuchBucketPolicy, bucket)
	}

	p, err := bucketPath(bucket)
	if err != nil {
		return nil, err
	}

	public, err := b.Auth.PublicPaths(b.ctx)
	if err != nil {
		return nil, b.convert(err)
	}
	if !slices.ContainsFunc(public, func(q dfs.Path) bool { return q.Contains(p) || p.Contains(q) }) {
		return nil, s3err.GetAPIError(s3err.ErrAccessDenied)
	}

	arn := "arn:aws:s3:::" + bucket
	return json.Marshal(map[string]any{"Version": "2012-10-17", "Statement": []any{map[string]any{
		"Effect": "Allow", "Principal": "*", "Action": []string{"s3:GetObject", "s3:ListBucket"},
		"Resource": []string{arn, arn + "/*"},
	}}})
}

var (
	bucketName = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$`)
	// invalidLabel matches where a DNS label is empty, or begins or ends with a hyphen.
	invalidLabel = regexp.MustCompile(`\.[.-]|-\.`)
)

// legacyRegion is the only region in which S3 lets the owner of a bucket create it again.
const legacyRegion = "us-east-1"

// CreateBucket creates a top-level directory. As at Amazon, it is private to its owner.
func (b *store) CreateBucket(ctx context.Context, in *s3.CreateBucketInput, _ []byte) error {
	name := text(in.Bucket)
	return serveVoid(ctx, b, name, func(r *request) error {
		if !bucketName.MatchString(name) || invalidLabel.MatchString(name) || net.ParseIP(name) != nil {
			return s3err.GetBucketErr(s3err.ErrInvalidBucketName, name)
		}

		var tags map[string]string
		var err error
		if in.CreateBucketConfiguration != nil {
			tags, err = backend.ParseCreateBucketTags(in.CreateBucketConfiguration.Tags)
			if err != nil {
				return err
			}
		}

		if err = r.mkdir(r.bucket, client.WithMode(privateDirectoryMode)); err == nil {
			return r.setBucketTags(r.bucket, tags)
		} else if !dfs.IsKind(err, dfs.AlreadyExists) {
			return err
		}

		if s, err := r.statBucket(r.bucket); err != nil || s.Owner != r.c.Identity().User {
			return s3err.GetBucketErr(s3err.ErrBucketAlreadyExists, name)
		}

		// The existing directory stays as it is, so success must not imply any new settings.
		if r.Region != legacyRegion || r.private || len(tags) > 0 {
			return s3err.GetBucketErr(s3err.ErrBucketAlreadyOwnedByYou, name)
		}
		return nil
	})
}

// DeleteBucket removes an empty top-level directory, after aborting the caller's uploads to it.
func (b *store) DeleteBucket(ctx context.Context, bucket string) error {
	return serveVoid(ctx, b, bucket, func(r *request) error {
		notEmpty := s3err.GetBucketErr(s3err.ErrBucketNotEmpty, bucket)
		if page, err := r.list("", "", "", time.Time{}, 1); err != nil {
			return err
		} else if len(page.objects) > 0 || page.denied {
			return notEmpty
		}

		for u, err := range r.ownUploads("", "") {
			if err == nil {
				err = r.removeUpload(u)
			}
			if err != nil {
				return err
			}
		}

		if err := r.c.Remove(r.ctx, string(r.bucket),
			client.RemoveOptions{DirectoryOnly: true}); !dfs.IsKind(err, dfs.NotEmpty) {
			return err
		}
		return notEmpty
	})
}

// GetBucketVersioning reports that versioning was never enabled.
func (b *store) GetBucketVersioning(context.Context, string) (s3response.GetBucketVersioningOutput, error) {
	return s3response.GetBucketVersioningOutput{}, nil
}

// GetObjectLockConfiguration reports that the bucket has no object lock.
func (b *store) GetObjectLockConfiguration(_ context.Context, bucket string) ([]byte, error) {
	return nil, s3err.GetBucketErr(s3err.ErrObjectLockConfigurationNotFound, bucket)
}

// GetBucketCors reports that the bucket has no CORS rules.
func (b *store) GetBucketCors(_ context.Context, bucket string) ([]byte, error) {
	return nil, s3err.GetBucketErr(s3err.ErrNoSuchCORSConfiguration, bucket)
}

// GetBucketTagging returns the tags of the bucket's directory.
func (b *store) GetBucketTagging(ctx context.Context, bucket string) (map[string]string, error) {
	return serve(ctx, b, &bucket, func(r *request) (map[string]string, error) {
		xattrs, err := r.c.Xattrs(r.ctx, string(r.bucket))
		var tags map[string]string
		if err == nil && json.Unmarshal(xattrs[bucketTagsXattr], &tags) != nil {
			err = s3err.GetBucketErr(s3err.ErrBucketTaggingNotFound, bucket)
		}

		setDocument(ctx, tagging(tags))
		return tags, err
	})
}

// PutBucketTagging replaces the tags of the bucket's directory.
func (b *store) PutBucketTagging(ctx context.Context, bucket string, tags map[string]string) error {
	return serveVoid(ctx, b, bucket, func(r *request) error { return r.setBucketTags(r.bucket, tags) })
}

func (r *request) setBucketTags(bucket dfs.Path, tags map[string]string) error {
	if len(tags) > 0 {
		return r.c.SetXattr(r.ctx, string(bucket), bucketTagsXattr, encode(tags), client.XattrAny)
	}
	return r.removeXattr(bucket, bucketTagsXattr)
}

// DeleteBucketTagging removes the tags of the bucket's directory.
func (b *store) DeleteBucketTagging(ctx context.Context, bucket string) error {
	return b.PutBucketTagging(ctx, bucket, nil)
}
