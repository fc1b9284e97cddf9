package testbed

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/target"
	"github.com/forebay/forebay/workloads/target/s3target"
)

// location is a directory in a system that the user provides. Exactly one of dir, masters and
// s3.Bucket is set.
type location struct {
	name    string
	dir     string
	masters []string
	root    string // the directory in the cluster
	s3      s3target.Config
}

// parseLocation parses one of these forms:
//
//	/PATH or ./PATH
//	forebay://HOST:PORT[,HOST:PORT...][/PATH]
//	s3://BUCKET[/PREFIX][?endpoint=URL&region=REGION]
func parseLocation(text string) (*location, error) {
	l := &location{name: text}
	scheme, rest, hasScheme := strings.Cut(text, "://")
	switch {
	case !hasScheme && (strings.Contains(text, "/") || text == "."):
		l.dir = text
	case scheme == "forebay":
		masters, root, _ := strings.Cut(rest, "/")
		l.masters = strings.Split(masters, ",")
		l.root = path.Join("/", root)
		for _, m := range l.masters {
			if _, port, err := net.SplitHostPort(m); err != nil || port == "" {
				return nil, fmt.Errorf("target %q: want forebay://HOST:PORT/PATH, with commas between masters", text)
			}
		}
	case scheme == "s3":
		return parseBucket(text)
	default:
		return nil, fmt.Errorf("unknown target %q: want a path with a slash, forebay://HOST:PORT/PATH, "+
			"s3://BUCKET/PREFIX, or one of %s", text, strings.Join(Kinds(), ", "))
	}
	return l, nil
}

// parseBucket parses an s3:// location. Credentials come from the environment, from AWS's
// credentials file or from the instance's role. They are never part of the location, because the
// manifest records the command line.
func parseBucket(text string) (*location, error) {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || strings.Contains(u.Host, ":") {
		return nil,
			errors.New("an S3 target must have the form s3://BUCKET/PREFIX?endpoint=URL, with its credentials " +
				"in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}

	query := u.Query()
	for key := range query {
		if key != "endpoint" && key != "region" {
			return nil, fmt.Errorf("target s3://%s: unknown parameter %q: want endpoint or region", u.Host, key)
		}
	}

	endpoint := cmp.Or(query.Get("endpoint"), os.Getenv("AWS_ENDPOINT_URL"), "https://s3.amazonaws.com")
	if strings.ContainsAny(endpoint, "@?") {
		return nil, errors.New("the S3 endpoint must not hold credentials or parameters: want http://HOST:PORT")
	}

	return &location{name: "s3://" + u.Host + u.Path, s3: s3target.Config{
		Endpoint: endpoint, Bucket: u.Host, Prefix: u.Path,
		Region: cmp.Or(query.Get("region"), os.Getenv("AWS_REGION")),
		Credentials: credentials.NewChainCredentials(
			[]credentials.Provider{&credentials.EnvAWS{}, &credentials.FileAWSCredentials{}, &credentials.IAM{}}),
	}}, nil
}

// connection gives access to the subdirectories of a location.
type connection struct {
	*location
	client *client.Client // nil unless the location is in a cluster
}

func (l *location) connect() (c connection, err error) {
	c.location = l
	if l.masters != nil {
		c.client, err = client.New(
			client.Config{Masters: l.masters, Identity: client.CurrentUser(), Timeout: 5 * time.Minute})
	}
	return c, err
}

func (c connection) close() error {
	if c.client == nil {
		return nil
	}
	return c.client.Close()
}

// targetFor returns the target for a subdirectory. With the write type THROUGH, writes bypass the
// cache as far as the system allows.
func (c connection) targetFor(dir string, writeType dfs.WriteType) (workloads.Target, error) {
	switch {
	case c.client != nil:
		return target.Forebay{Client: c.client, Root: path.Join(c.root, dir), WriteType: writeType}, nil
	case c.dir != "":
		return target.Dir{Path: filepath.Join(c.dir, dir), Uncached: writeType == dfs.WriteThrough}, nil
	}
	cfg := c.s3
	cfg.Prefix = path.Join(cfg.Prefix, dir)
	return s3target.New(cfg)
}

// newName returns a name that no other run uses.
func newName() string { return "forebay-workload-" + strings.ToLower(rand.Text()[:10]) }

const (
	checkTimeout = 10 * time.Second
	// cleanTimeout limits the removal of a trial's files, which also runs after an interrupt.
	cleanTimeout = 10 * time.Minute
)

// check verifies that the location exists and can be written, and that a directory has need bytes
// free.
func (l *location) check(ctx context.Context, need int64) error {
	c, err := l.connect()
	if err != nil {
		return err
	}
	defer func() { _ = c.close() }()

	t, err := c.targetFor(".", dfs.WriteThrough)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()

	if c.client != nil { // A write would create missing parent directories.
		if _, err := c.client.Stat(ctx, c.root); err != nil {
			return fmt.Errorf("the target must be an existing directory of a running cluster: %w", err)
		}
	}

	name := newName()
	if err := t.Write(ctx, name, io.NewSectionReader(strings.NewReader("test"), 0, 4)); err != nil {
		return fmt.Errorf("the target must exist and be writable, but a test file cannot be written: %w", err)
	}
	if err := t.Remove(ctx, name); err != nil {
		return fmt.Errorf("the test file %s cannot be removed: %w", name, err)
	}
	if l.dir != "" {
		return harness.CheckSpace(l.dir, need, "lower --scale")
	}
	return nil
}

// start writes the data set to a new subdirectory of the location. Closing the instance removes the
// files that the workload created, and then the subdirectory.
func (l *location) start(
	ctx context.Context, in *Instance, w *workloads.Workload, writeType dfs.WriteType, watch workloads.Watcher,
) error {
	c, err := l.connect()
	if err != nil {
		return err
	}

	in.stops = append(in.stops, c.close)
	dir := newName()
	uncached, err := c.targetFor(dir, dfs.WriteThrough)
	if err != nil {
		return err
	}

	tracker := workloads.Track(uncached)
	in.Target = tracker

	in.stops = append(in.stops, func() error {
		ctx, cancel := context.WithTimeout(context.Background(), cleanTimeout)
		defer cancel()
		if err := tracker.Clean(ctx, host.NewReal()); err != nil {
			return fmt.Errorf("%s/%s was left behind, and can be removed by hand: %w", l.name, dir, err)
		}
		return nil
	})

	if err := tracker.Mkdir(ctx, "."); err != nil {
		return err
	}
	if err := w.Populate(ctx, host.NewReal(), tracker, watch); err != nil {
		return err
	}

	measured, err := c.targetFor(dir, writeType)
	if err == nil {
		tracker.Target = measured
	}
	return err
}
