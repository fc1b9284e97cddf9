package rest

import (
	"context"
	"net/url"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/gateway/internal/object"
	"github.com/forebay/forebay/system/ufs"
)

// Notification is an event message of S3. Only the bucket and the key of each record are used.
type Notification struct {
	_       struct{} `additionalProperties:"true"`
	Records []struct {
		_  struct{} `additionalProperties:"true"`
		S3 struct {
			_      struct{} `additionalProperties:"true"`
			Bucket struct {
				_    struct{} `additionalProperties:"true"`
				Name string   `json:"name"`
			} `json:"bucket"`
			Object struct {
				_   struct{} `additionalProperties:"true"`
				Key string   `json:"key,omitempty" nullable:"true" doc:"In URL encoding."`
			} `json:"object"`
		} `json:"s3"`
	} `json:"Records,omitempty" maxItems:"1000"`
}

// concurrentSyncs is the number of paths that one notification syncs at a time.
const concurrentSyncs = 16

// registerNotifications adds the webhook. A notification only makes the leader compare paths with
// their stores, and the response reveals nothing about the paths. Any user may therefore send one,
// and forged, reordered or duplicate notifications are harmless.
func (s *server) registerNotifications(own *client.Client) {
	register(s, route{"POST", "/notifications", "notify", "Report changes in an under store's bucket", users, 0, nil},
		func(ctx context.Context, _ auth.Caller, in *body[Notification]) (*none, error) {
			mounts, err := admin.For(own).Mounts(ctx)
			if err != nil {
				return nil, err
			}

			syncs, ctx := errgroup.WithContext(ctx)
			syncs.SetLimit(concurrentSyncs)

			for _, record := range in.Body.Records {
				key, _ := url.QueryUnescape(record.S3.Object.Key) // A malformed key names no object.
				for _, m := range mounts {
					if rest, inside := ufs.PathForKey(m.URI, record.S3.Bucket.Name, key); inside {
						syncs.Go(func() error { return syncKey(ctx, own, m.Path, rest) })
					}
				}
			}

			if syncs.Wait() != nil {
				return nil, dfs.Errorf(dfs.Unavailable, "sync", "", "the under store or the leader failed: try again")
			}
			return nil, nil
		})
}

// syncKey compares the path of a key with the store mounted at root. If the key is gone, its
// directories may be gone too, so it continues upward. It ignores a key that is not a path.
func syncKey(ctx context.Context, own *client.Client, root dfs.Path, key string) error {
	p, err := dfs.ParsePath(string(root) + "/" + key)
	if err != nil || strings.Contains(key, ufs.TempPrefix) || ufs.InRepository(key) {
		return nil
	}
	for ; p != root; p = p.Parent() {
		if _, err := own.Stat(ctx, string(p), client.WithSyncInterval(0)); !object.IsAbsent(err) {
			return err
		}
	}
	return nil
}
