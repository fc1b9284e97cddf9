package s3api

import (
	"context"
	"iter"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/valyala/fasthttp"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/internal/object"
)

// The modes that stand for the canned ACL "private". They also mask every entry of a POSIX ACL.
const (
	privateFileMode      uint32 = 0o600
	privateDirectoryMode uint32 = 0o700
)

// wantsPrivate reports whether a request has the canned ACL "private", as a header or, in a
// presigned URL, as a parameter.
func wantsPrivate(r *fasthttp.Request) bool {
	for _, fields := range []iter.Seq2[[]byte, []byte]{r.Header.All(), r.URI().QueryArgs().All()} {
		for name, value := range fields {
			if string(value) == "private" && strings.EqualFold(string(name), "x-amz-acl") {
				return true
			}
		}
	}
	return false
}

// mkdir creates the directory of a bucket or a key, with the ACL of the request.
func (r *request) mkdir(p dfs.Path, opts ...client.MkdirOption) error {
	if !r.private {
		return r.c.Mkdir(r.ctx, string(p), opts...)
	}
	if err := r.c.Mkdir(r.ctx, string(p), append(opts, client.WithMode(privateDirectoryMode))...); err != nil {
		return err
	}

	s, err := r.c.Stat(r.ctx, string(p)) // The directory may have existed.
	if err != nil {
		return err
	}
	return object.Restrict(r.ctx, r.c.Client, s, privateDirectoryMode)
}

// PutObjectAcl makes an object private. It supports no other ACL.
//
//nolint:staticcheck // versitygw chose the name.
func (b *store) PutObjectAcl(ctx context.Context, in *s3.PutObjectAclInput) error {
	return serveVoid(ctx, b, text(in.Bucket), func(r *request) error {
		if !r.private {
			return notImplemented("ACLs other than the canned ACL private")
		}

		s, err := r.find(r.bucket, text(in.Key), "")
		if err != nil {
			return err
		}
		return object.Restrict(r.ctx, r.c.Client, s, privateFileMode)
	})
}
