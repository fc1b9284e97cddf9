// Package azure implements an under store on Azure Blob Storage, using Microsoft's SDK. It provides
// the protocol for package objectstore. A blob's ETag is its version.
package azure

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

// maxParts is Azure's limit on the blocks of a blob.
const maxParts = 50_000

// bucket implements objectstore.Bucket for a container.
type bucket struct {
	objectstore.Succession
	h         host.Host
	client    *container.Client
	transport *http.Transport
	storage   dfs.Storage // the defaults for new blobs
	// readOnly is the error for all writes, or nil.
	readOnly error
}

type options struct {
	objectstore.Options
	account, endpoint                      string
	accountKey, sasToken, connectionString string
	anonymous                              bool
	storageClass, encryptionScope          string
}

// Open opens the store at az://name/prefix, with the options that docs/guide/stores/azure.md lists.
func Open(ctx context.Context, h host.Host, name, prefix string, mountOptions map[string]string) (ufs.Store, error) {
	var o options
	err := ufs.ParseOptions("az", mountOptions, o.Fields(map[string]any{
		"account": &o.account, "endpoint": &o.endpoint, "account_key": &o.accountKey, "sas_token": &o.sasToken,
		"connection_string": &o.connectionString, "anonymous": &o.anonymous, "storage_class": &o.storageClass,
		"encryption_scope": &o.encryptionScope,
	}))
	if err != nil {
		return nil, err
	}

	b := &bucket{h: h}
	b.transport, err = o.Transport()
	if err != nil {
		return nil, err
	}

	b.client, err = o.connect(name, objectstore.SameOrigin{Transport: b.transport})
	if err != nil {
		return nil, err
	}

	switch blob.AccessTier(o.storageClass) {
	case blob.AccessTierHot, blob.AccessTierCool, blob.AccessTierCold, "":
	default:
		return nil, ufs.InvalidOption("storage_class", "want Hot, Cool or Cold")
	}

	account, _, _ := strings.Cut(b.client.URL(), "?")
	b.storage = dfs.Storage{
		Class: o.storageClass, Key: o.encryptionScope, Bucket: name,
		Service: objectstore.ServiceName("az", strings.TrimSuffix(account, name)),
	}

	// If the request fails, for example for lack of permission, assume a flat namespace.
	if info, err := b.client.GetAccountInfo(ctx, nil); err == nil && valueOf(info.IsHierarchicalNamespaceEnabled) {
		b.readOnly = dfs.Errorf(dfs.ReadOnly, "", "",
			"Forebay cannot write to an account with a hierarchical namespace: mount it with --read-only")
	}

	return objectstore.Open(ctx, h, b, objectstore.Config{
		URI: "az://" + name, Prefix: prefix, PartBytes: o.PartBytes, MaxParts: maxParts, Storage: b.storage,
		Forbidden: `\`, // The server turns it into a slash.
	})
}

// connect returns a client with the configured credentials. Without any, it uses those in the
// variables of Azure's command line tool, or else the SDK's default chain.
func (o options) connect(name string, transport http.RoundTripper) (c *container.Client, err error) {
	checkAccount := o.connectionString != "" // The account tells the mount's store from others.
	if !o.anonymous && o.accountKey+o.sasToken+o.connectionString == "" {
		o.accountKey, o.sasToken = os.Getenv("AZURE_STORAGE_KEY"), os.Getenv("AZURE_STORAGE_SAS_TOKEN")
		if o.account+o.endpoint == "" {
			o.connectionString = os.Getenv("AZURE_STORAGE_CONNECTION_STRING")
		}
	}

	// The SDK's second attempt covers an idle connection that the server has closed.
	base := azcore.ClientOptions{
		Transport: &http.Client{Transport: transport},
		Retry:     policy.RetryOptions{MaxRetries: 1, RetryDelay: time.Millisecond, MaxRetryDelay: time.Second},
	}
	co := &container.ClientOptions{ClientOptions: base}
	o.account = cmp.Or(o.account, os.Getenv("AZURE_STORAGE_ACCOUNT"))
	url := strings.TrimSuffix(cmp.Or(o.endpoint, "https://"+o.account+".blob.core.windows.net"), "/") + "/" + name
	switch {
	case o.connectionString != "":
		c, err = container.NewClientFromConnectionString(o.connectionString, name, co)
		if err != nil {
			return nil, ufs.InvalidOption("connection_string", "%v", err)
		} else if checkAccount && (o.account == "" || !strings.Contains(c.URL(), "/"+o.account)) {
			return nil, ufs.InvalidOption("account", "give the name of the account that the connection string is for")
		}
		return c, nil
	case o.account == "" && (o.endpoint == "" || o.accountKey != ""):
		return nil, ufs.InvalidOption("account", "give the name of the storage account")
	case o.accountKey != "":
		key, err := container.NewSharedKeyCredential(o.account, o.accountKey)
		if err != nil {
			return nil, ufs.InvalidOption("account_key", "it is not in base64")
		}
		return container.NewClientWithSharedKeyCredential(url, key, co)
	case o.sasToken != "":
		return container.NewClientWithNoCredential(url+"?"+strings.TrimPrefix(o.sasToken, "?"), co)
	case o.anonymous:
		return container.NewClientWithNoCredential(url, co)
	}

	identity, err := azidentity.NewDefaultAzureCredential(nil)
	if err != nil {
		return nil, ufs.InvalidOption("account_key", "it is not set, and there are no default credentials: %v", err)
	}
	return container.NewClient(url, tokenSource{identity}, co)
}

// tokenSource explains the errors of the SDK's default chain.
type tokenSource struct{ azcore.TokenCredential }

// GetToken implements azcore.TokenCredential.
func (s tokenSource) GetToken(ctx context.Context, o policy.TokenRequestOptions) (azcore.AccessToken, error) {
	token, err := s.TokenCredential.GetToken(ctx, o)
	if err != nil && ctx.Err() == nil {
		err = dfs.Errorf(dfs.PermissionDenied, "", "",
			"cannot obtain credentials: %s: set account_key, sas_token or anonymous",
			strings.Join(strings.Fields(err.Error()), " "))
	}
	return token, err
}

func (b *bucket) Close() { b.transport.CloseIdleConnections() }

// valueOf returns *p, or the zero value if p is nil.
func valueOf[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}

func versionOf(etag *azcore.ETag) string { return objectstore.Unquote(string(valueOf(etag))) }

// isFolder reports whether a blob stands for a directory, as Hadoop, BlobFuse and accounts with a
// hierarchical namespace mark them.
func isFolder(o objectstore.Object, metadata map[string]*string) bool {
	for name, value := range metadata {
		if strings.EqualFold(name, "hdi_isfolder") && strings.EqualFold(valueOf(value), "true") {
			return o.Size == 0 && !strings.HasSuffix(o.Key, "/")
		}
	}
	return false
}

// List drops the keys up to q.StartAfter itself, because StartFrom is inclusive, and older servers
// ignore it.
func (b *bucket) List(ctx context.Context, q objectstore.Query) (page objectstore.Page, err error) {
	o := container.ListBlobsHierarchyOptions{
		Prefix: &q.Prefix, MaxResults: new(int32(q.Limit)), Include: container.ListBlobsInclude{Metadata: true},
	}
	if q.Token != "" {
		o.Marker = &q.Token
	} else if q.StartAfter != "" {
		o.StartFrom = new(strings.ToValidUTF8(q.StartAfter, ""))
	}

	var items []*container.BlobItem
	if q.Delimited {
		r, err := b.client.NewListBlobsHierarchyPager("/", &o).NextPage(ctx)
		if err != nil || r.Segment == nil {
			return page, cmp.Or(err, errNoListing)
		}
		items, page.Next = r.Segment.BlobItems, valueOf(r.NextMarker)
		for _, p := range r.Segment.BlobPrefixes {
			if name := valueOf(p.Name); name > q.StartAfter {
				page.Prefixes = append(page.Prefixes, name)
			}
		}
	} else {
		r, err := b.client.NewListBlobsFlatPager(&container.ListBlobsFlatOptions{
			Prefix: o.Prefix, MaxResults: o.MaxResults, Include: o.Include, Marker: o.Marker, StartFrom: o.StartFrom,
		}).NextPage(ctx)
		if err != nil || r.Segment == nil {
			return page, cmp.Or(err, errNoListing)
		}
		items, page.Next = r.Segment.BlobItems, valueOf(r.NextMarker)
	}

	for _, item := range items {
		p := valueOf(item.Properties)
		o := objectstore.Object{
			Key: valueOf(item.Name), Size: valueOf(p.ContentLength), ModTime: valueOf(p.LastModified),
			Version: versionOf(p.ETag),
		}
		o.Dir = isFolder(o, item.Metadata)
		if o.Key > q.StartAfter {
			page.Objects = append(page.Objects, o)
		}
	}
	return page, nil
}

var errNoListing = errors.New("the response is not a listing of blobs: check the endpoint")

func (b *bucket) Head(ctx context.Context, key string) (objectstore.Object, error) {
	p, err := b.client.NewBlobClient(key).GetProperties(ctx, nil)
	o := objectstore.Object{
		Key: key, Size: valueOf(p.ContentLength), ModTime: valueOf(p.LastModified),
		Version: versionOf(p.ETag), DriverMetadata: p, Properties: b.propertiesOf(p),
		TagCount: int(valueOf(p.TagCount)),
	}
	o.Dir = isFolder(o, p.Metadata)
	return o, err
}

func (b *bucket) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, string, error) {
	return download(ctx, b.client.NewBlobClient(key), offset, length)
}

func download(ctx context.Context, client *blob.Client, offset, length int64) (io.ReadCloser, string, error) {
	r, err := client.DownloadStream(ctx,
		&blob.DownloadStreamOptions{Range: blob.HTTPRange{Offset: offset, Count: length}})
	if statusOf(err) == http.StatusRequestedRangeNotSatisfiable {
		return nil, "", objectstore.ErrRange
	} else if err != nil {
		return nil, "", err
	}

	if err := objectstore.CheckRange(valueOf(r.ContentRange), valueOf(r.ContentLength), offset); err != nil {
		return nil, "", errors.Join(err, r.Body.Close())
	}
	return r.Body, versionOf(r.ETag), nil
}

// Delete refuses a blob that has snapshots, which Azure could only delete with it.
func (b *bucket) Delete(ctx context.Context, key, version string) error {
	if b.readOnly != nil {
		return b.readOnly
	}
	_, err := b.client.NewBlobClient(key).Delete(ctx,
		&blob.DeleteOptions{AccessConditions: conditions(ufs.Condition{Fingerprint: version})})
	return err
}

// statusOf returns the HTTP status of an error, or 0.
func statusOf(err error) int {
	if r, ok := errors.AsType[*azcore.ResponseError](err); ok {
		return r.StatusCode
	}
	return 0
}

// codes maps the error codes that say more than their HTTP status to kinds and remedies.
var codes = map[string]struct {
	kind   dfs.Kind
	remedy string
}{
	"BlobAlreadyExists":    {dfs.Conflict, "the blob exists"},
	"AuthenticationFailed": {dfs.PermissionDenied, "correct account_key or this machine's clock, or renew sas_token"},
	"BlobArchived":         {dfs.UnsupportedFeature, "the blob is archived: rehydrate it first"},
	"SnapshotsPresent":     {dfs.PermissionDenied, "the blob has snapshots: delete them first"},
	"LeaseIdMissing":       {dfs.PermissionDenied, "another program has a lease on the blob"},
	"InvalidBlobType":      {dfs.UnsupportedFeature, "an append or page blob has this name: remove it first"},
	"InvalidBlockList":     {dfs.UnderStore, "another program wrote the blob during the upload: write it again"},
	"Md5Mismatch":          {dfs.Unavailable, "the data was damaged on its way to the server"},
	"PendingCopyOperation": {dfs.Unavailable, "a copy to the blob is in progress"},
	"ServerBusy":           {dfs.Unavailable, "the server is throttling requests: lower the mount's max_requests"},
}

// Classify uses only the code of an error, because the SDK's message has many lines and the URL.
func (*bucket) Classify(err error) (dfs.Kind, string, bool) {
	var r *azcore.ResponseError
	if !errors.As(err, &r) {
		return 0, "", false
	} else if known, ok := codes[r.ErrorCode]; ok {
		return known.kind, r.ErrorCode + ": " + known.remedy, true
	}
	kind, detail := objectstore.ClassifyStatus(r.StatusCode, cmp.Or(r.ErrorCode, http.StatusText(r.StatusCode)))
	return kind, detail, true
}
