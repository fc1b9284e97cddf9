// Package s3api serves the S3 API. versitygw parses and authenticates the requests, and this
// package is its storage backend.
//
// A bucket is a top-level directory, and a key is a path below it. Directories come and go with
// their keys. Permissions are those of the namespace: versitygw is told that every account is an
// administrator, and the cluster checks each operation against the permissions of the account's
// user.
package s3api

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net"
	"net/url"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/valyala/fasthttp"
	vauth "github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/s3api"
	"github.com/versity/versitygw/s3api/middlewares"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"
	"go.opentelemetry.io/otel/trace"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/gateway/internal/connlimit"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/proto"
)

// Config configures a Server. Only Domain, Requests and Tracer are optional.
type Config struct {
	Auth           *auth.Authenticator
	WriteType      dfs.WriteType // the default of the gateway's client
	Region, Domain string
	UploadExpiry   time.Duration
	MaxConnections int // must exceed the listener's limit, because closed connections count briefly
	Log            *slog.Logger
	Requests       *metrics.Requests
	Tracer         trace.Tracer

	// PartialListings lets a listing omit what it cannot map or list, instead of failing.
	PartialListings bool
}

// Server is a running S3 endpoint.
type Server struct {
	app      *fiber.App
	listener net.Listener
	cancel   context.CancelFunc
	running  sync.WaitGroup
}

// Start serves on l in the background. own must be the superuser's client. Handlers never get it,
// so that they can access files only as their caller.
func Start(l net.Listener, own *client.Client, cfg Config) (*Server, error) {
	utils.SetBucketNameValidationStrict(false) // Any top-level directory can be used. CreateBucket is strict.
	ctx, cancel := context.WithCancel(context.Background())
	b := &store{
		Config: cfg, ctx: ctx, uploads: admin.For(own).Records(proto.RecordKind_RECORD_KIND_UPLOAD),
		passedParts: admin.For(own).Records(proto.RecordKind_RECORD_KIND_PART), passed: admin.For(own).Uploads(),
		statTopLevel: func(name string) (*dfs.FileStatus, error) {
			return own.Stat(ctx, "/"+name, client.AsBulkWork())
		},
		inSnapshot: func(p dfs.Path) bool { return inSnapshot(ctx, own, p) },
	}

	options := []s3api.Option{
		s3api.WithQuiet(), s3api.WithKeepAlive(), s3api.WithMpMaxParts(maxParts),
		s3api.WithMiddleware("/", b.observe), s3api.WithMiddleware("/", b.auditRefusals),
		s3api.WithMiddleware("/", b.screen), s3api.WithMiddleware("/", preparePayload),
		s3api.WithMiddleware("/", correctResponse),
		s3api.WithConcurrencyLimiter(cfg.MaxConnections, cfg.MaxConnections), // serve limits the requests.
	}

	if cfg.Domain != "" {
		options = append(options, s3api.WithHostStyle(cfg.Domain))
	}

	root := middlewares.RootUserConfig{Access: rand.Text(), Secret: rand.Text()} // required, but never used
	server, err := s3api.New(b, root, cfg.Region, accounts{store: b}, nil, nil, nil, actionNamer{}, options...)
	if err != nil {
		cancel()
		return nil, err
	}

	// versitygw serves only listeners that it creates, and those have no timeouts. To serve l
	// instead, read its private fiber.App by reflection.
	s := &Server{
		app:      (*fiber.App)(reflect.ValueOf(server).Elem().FieldByName("app").UnsafePointer()),
		listener: l, cancel: cancel,
	}
	s.app.Server().Name = "Forebay"
	s.app.Server().Handler = closeAfterOpenBody(correctHeaders(s.app.Server().Handler))
	s.app.Server().ErrorHandler = reportTimeouts(s.app.Server().ErrorHandler)

	s.app.Server().ConnState = func(c net.Conn, state fasthttp.ConnState) {
		if state == fasthttp.StateIdle {
			connlimit.MarkIdle(c)
		}
	}

	s.running.Go(func() { _ = s.app.Listener(l, fiber.ListenConfig{DisableStartupMessage: true}) })
	s.running.Go(func() { b.expireUploads(own.As) })
	return s, nil
}

// reportTimeouts wraps the handler for requests that cannot be read, which would answer a timeout
// with an internal error. Clients open spare connections that they may never use. They recognize
// the status 408 on such a connection, and open another.
func reportTimeouts(next func(*fasthttp.RequestCtx, error)) func(*fasthttp.RequestCtx, error) {
	return func(ctx *fasthttp.RequestCtx, err error) {
		evicted := errors.Is(err, net.ErrClosed)
		if evicted || (errors.Is(err, os.ErrDeadlineExceeded) && len(ctx.Request.Header.Host()) == 0) {
			ctx.SetStatusCode(fasthttp.StatusRequestTimeout)
		} else {
			next(ctx, err)
		}
	}
}

// Stop waits for running requests until ctx ends, and then cancels them.
func (s *Server) Stop(ctx context.Context) error {
	_ = s.app.ShutdownWithContext(ctx) // It fails only if ctx ends, or if serving has not begun.
	_ = s.listener.Close()
	s.cancel()
	s.running.Wait()
	return nil
}

// accounts implements versitygw's IAMService. Its other methods serve only the admin API, which is
// off.
type accounts struct {
	vauth.IAMService
	store *store
}

// GetUserAccount returns the account of an access key.
func (a accounts) GetUserAccount(id string) (vauth.Account, error) {
	c, _, err := a.store.Auth.Lookup(a.store.ctx, auth.Key, id)
	if errors.Is(err, auth.ErrUnauthenticated) {
		return vauth.Account{}, vauth.ErrNoSuchUser
	}
	return vauth.Account{Access: c.ID, Secret: c.Secret, Role: vauth.RoleAdmin}, a.store.convert(err)
}

// ResolveAccounts returns those of the access keys that do not exist.
func (a accounts) ResolveAccounts(ids []string) ([]string, error) {
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool {
		_, err := a.GetUserAccount(id)
		return err == nil
	}), nil
}

// unsupportedHeaders lists the name prefixes of request headers that the gateway refuses, because
// versitygw would silently ignore them. Each prefix maps to the values that are still accepted,
// because they select the default behavior.
var unsupportedHeaders = map[string][]string{
	"x-amz-server-side-encryption-customer-":   nil,
	"x-amz-server-side-encryption-context":     nil,
	"x-amz-copy-source-server-side-encryption": nil,
	"x-amz-object-lock-":                       nil,
	"x-amz-grant-":                             nil,
	"x-amz-write-offset-bytes":                 nil,
	"content-range":                            nil,
	"x-amz-rename-source":                      nil,
	"x-amz-bucket-object-lock-enabled":         {"false"},
	"x-amz-acl":                                {"", "private", "bucket-owner-full-control"},
}

// queryParameters lists the parameters that versitygw knows for the requests that change something.
// It would take a request with any other parameter, such as a newer operation of S3, for a plain
// PUT or DELETE.
var queryParameters = map[string][]string{
	"PUT object":    {"tagging", "retention", "legal-hold", "acl", "uploadId", "partNumber"},
	"DELETE object": {"tagging", "uploadId", "versionId"},
	"PUT bucket":    {"tagging", "ownershipControls", "versioning", "object-lock", "cors", "policy", "acl", "website"},
	"DELETE bucket": {"tagging", "ownershipControls", "policy", "cors", "website"},
}

// isUnsupportedHeader reports whether a header, whose name is in lower case, asks for a missing
// feature.
func isUnsupportedHeader(name, value string) bool {
	for prefix, harmless := range unsupportedHeaders {
		if strings.HasPrefix(name, prefix) && !slices.Contains(harmless, value) {
			return true
		}
	}
	return false
}

// isUnsupportedParameter reports whether a request must be refused because of a query parameter.
// target is "object" or "bucket".
func isUnsupportedParameter(method, target, name string, query *fasthttp.Args) bool {
	known, changes := queryParameters[method+" "+target]
	switch lower := strings.ToLower(name); {
	case strings.HasPrefix(lower, "x-"): // A presigned URL has its signature and headers here.
		value := string(query.Peek(name))
		return isUnsupportedHeader(lower, value) || (slices.Contains(storageHeaders, lower) && value != standardClass)
	case name == "versionId" && query.Has("tagging"):
		return false
	}
	return (changes && !slices.Contains(known, name)) || name == "annotation" || name == "torrent"
}

// readsObject is the key of a request's local value that is set for a GET or HEAD of an object.
const readsObject = "forebay-reads-object"

// auditRefusals records the requests that end with 403 Forbidden. versitygw checks signatures
// itself, so this is the only place that sees a wrong one.
func (b *store) auditRefusals(c fiber.Ctx) error {
	err := c.Next()
	if c.Response().StatusCode() == fiber.StatusForbidden {
		b.Auth.Refused(b.ctx, c.RequestCtx().RemoteAddr().String(), "S3 "+c.Method()+" "+c.Path(), errForbidden)
	}
	return err
}

var errForbidden = errors.New("403 Forbidden")

// screen refuses requests that are malformed, or that ask for features that do not exist.
func (b *store) screen(c fiber.Ctx) error {
	request := c.Request()
	query := c.Request().URI().QueryArgs()

	if _, err := url.PathUnescape(string(request.URI().PathOriginal())); err != nil {
		return refuse(c, s3err.GetAPIError(s3err.ErrInvalidURI))
	}

	for name, value := range request.Header.All() {
		if name := strings.ToLower(string(name)); isUnsupportedHeader(name, string(value)) {
			return refuse(c, notImplemented("the header "+name))
		}
	}

	_, key, _ := strings.Cut(strings.TrimPrefix(c.Path(), "/"), "/")
	if b.Domain != "" && strings.Contains(string(request.Host()), "."+b.Domain) {
		key = strings.TrimPrefix(c.Path(), "/")
	}

	target := "object"
	if key == "" {
		target = "bucket"
	}

	for name := range query.All() {
		if isUnsupportedParameter(c.Method(), target, string(name), query) {
			return refuse(c, notImplemented("the parameter "+string(name)+" in this request"))
		}
	}

	plain := key != "" && !slices.ContainsFunc([]string{"acl", "tagging", "retention", "legal-hold"}, query.Has)
	switch method := c.Method(); {
	case method == fiber.MethodPost &&
		strings.HasPrefix(strings.ToLower(c.Get("Content-Type")), "multipart/") && key == "":
		return refuse(c, notImplemented("uploads from HTML forms"))
	case (method == fiber.MethodGet || method == fiber.MethodHead) && plain && !query.Has("uploadId"):
		c.Locals(readsObject, true)
	}
	return c.Next()
}

// refuse responds with an error, and closes the connection, because the body may be unread.
func refuse(c fiber.Ctx, err s3err.APIError) error {
	c.Response().SetConnectionClose()
	c.Response().Header.SetContentType(fiber.MIMEApplicationXML)
	return c.Status(err.StatusCode()).Send(err.XMLBody(utils.EnsureRequestIDs(c)))
}
