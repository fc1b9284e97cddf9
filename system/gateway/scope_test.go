//go:build e2e

package gateway_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
)

func (f *fixture) restrictedRoot(scope dfs.Scope) (u user) {
	var errKey, errToken error
	u.key, errKey = f.store.Create(f.ctx, auth.Credential{Kind: auth.Key, User: "root", Scope: scope})
	u.token, errToken = f.store.Create(f.ctx, auth.Credential{Kind: auth.Token, User: "root", Scope: scope})
	f.ok(errors.Join(errKey, errToken))
	return u
}

// TestSecurityScopes checks that restricted keys of root work within their scope, and only there,
// on a gateway that also serves the unrestricted root.
func TestSecurityScopes(t *testing.T) {
	f := start(t, 1)
	f.put("out", []byte("secret"))
	limited, readOnly := f.restrictedRoot(dfs.Scope{Path: "/data/in"}), f.restrictedRoot(dfs.Scope{ReadOnly: true})
	c := limited.s3(f.gateway)
	reader := readOnly.s3(f.gateway)
	root := f.newUser("root").s3(f.gateway)
	b := new(bucket)
	in := new("in/file")
	out := new("out")

	upload, err := c.CreateMultipartUpload(f.ctx, &s3.CreateMultipartUploadInput{Bucket: b, Key: in})
	f.ok(err)
	part, err := c.UploadPart(f.ctx, &s3.UploadPartInput{
		Bucket: b, Key: in, UploadId: upload.UploadId, PartNumber: new(int32(1)), Body: strings.NewReader("data"),
	})
	f.ok(err)

	f.ok(errorOf(c.CompleteMultipartUpload(f.ctx, &s3.CompleteMultipartUploadInput{
		Bucket: b, Key: in, UploadId: upload.UploadId, MultipartUpload: &types.CompletedMultipartUpload{
			Parts: []types.CompletedPart{{ETag: part.ETag, PartNumber: new(int32(1))}},
		},
	})))

	f.ok(errorOf(get(f.ctx, c, bucket, *in)))
	f.ok(errorOf(c.ListObjectsV2(f.ctx, &s3.ListObjectsV2Input{Bucket: b, Prefix: new("in/")})))
	f.ok(errorOf(get(f.ctx, reader, bucket, *out)))

	const denied = "AccessDenied"
	f.fails(denied, errorOf(get(f.ctx, c, bucket, *out)))
	f.fails(denied, errorOf(c.ListObjectsV2(f.ctx, &s3.ListObjectsV2Input{Bucket: b})))
	f.fails(denied, errorOf(c.CopyObject(f.ctx, &s3.CopyObjectInput{Bucket: b, Key: in, CopySource: new("data/out")})))

	upload, err = root.CreateMultipartUpload(f.ctx, &s3.CreateMultipartUploadInput{Bucket: b, Key: out})
	f.ok(err)

	for _, u := range []user{limited, readOnly} {
		c := u.s3(f.gateway)
		f.fails(denied, errorOf(c.PutObject(f.ctx, &s3.PutObjectInput{Bucket: b, Key: out})))
		f.fails(denied, errorOf(c.DeleteObject(f.ctx, &s3.DeleteObjectInput{Bucket: b, Key: out})))
		f.fails(denied, errorOf(c.AbortMultipartUpload(f.ctx,
			&s3.AbortMultipartUploadInput{Bucket: b, Key: out, UploadId: upload.UploadId})))

		send := func(method, path string) response {
			return f.send(method, "http://"+f.gateway.REST+path, nil, "Authorization", "Bearer "+u.token.Secret)
		}
		f.expect(send("GET", "/api/v1/files?path=/data/in/file"), http.StatusOK)
		f.expect(send("DELETE", "/webhdfs/v1/data/out?op=DELETE"), http.StatusForbidden)
		for _, path := range []string{"jobs", "mounts", "cluster/masters", "policies"} {
			f.expect(send("GET", "/api/v1/"+path), http.StatusForbidden)
		}
	}
	f.holds("/data/out", []byte("secret"))
}
