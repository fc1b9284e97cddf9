// Package rest serves the REST API. huma validates the requests, and generates the OpenAPI
// description from the types in this package.
//
// A path of the namespace is always a query parameter, because OpenAPI cannot describe a URL path
// with a variable number of segments.
package rest

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/gateway/internal/object"
)

// prefix begins the URL of every operation.
const prefix = "/api/v1"

// server holds what the operations need.
type server struct {
	api     huma.API
	auth    *auth.Authenticator
	masters *admin.Masters
	cluster clusterState
}

// clusterState is all that operations get of the gateway's own client, so that they can access
// files only as their caller.
type clusterState interface {
	Workers(ctx context.Context) ([]admin.Worker, error)
	CacheAdvice(ctx context.Context, window time.Duration) (*admin.CacheAdvice, error)
}

// New returns the handler of the REST API. It serves its description as /api/v1/openapi.json.
func New(a *auth.Authenticator, own *client.Client, masters *admin.Masters, version string) http.Handler {
	cfg := huma.DefaultConfig("Forebay", version)
	cfg.Info.Description = "The files, mounts, jobs, policies and state of a Forebay cluster."
	cfg.OpenAPIPath = prefix + "/openapi"
	cfg.DocsPath = ""
	cfg.SchemasPath = ""
	cfg.CreateHooks = nil
	cfg.RejectUnknownQueryParameters = true // A misspelled parameter must not select a default.
	cfg.Components.SecuritySchemes = map[string]*huma.SecurityScheme{
		"token": {Type: "http", Scheme: "bearer", Description: "Create a token with `forebay auth token create`."},
	}
	mux := http.NewServeMux()
	s := &server{humago.New(mux, cfg), a, masters, admin.For(own)}
	s.api.UseMiddleware(func(ctx huma.Context, next func(huma.Context)) {
		r, _ := humago.Unwrap(ctx)
		next(huma.WithValue(ctx, requestKey{}, r))
	})
	s.registerFiles()
	s.registerMetadata()
	s.registerMounts()
	s.registerNotifications(own)
	s.registerJobs()
	s.registerPolicies()
	s.registerCluster()

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Content-Type-Options", "nosniff")
		if _, pattern := mux.Handler(r); pattern != "" {
			mux.ServeHTTP(w, r)
			return
		}
		held := &heldResponse{ResponseWriter: w}
		mux.ServeHTTP(held, r)
		held.finish("see " + prefix + "/openapi.json for the operations")
	})
}

// requestKey is the context key of the *http.Request.
type requestKey struct{}

func requestOf(ctx context.Context) *http.Request { return ctx.Value(requestKey{}).(*http.Request) }

// access says which callers may attempt an operation. The cluster then checks their permissions.
type access int

const (
	users     access = iota
	anonymous        // also requests without a token; the handler must call Caller.CheckRead
	superuser
)

// route describes an operation.
type route struct {
	method, path, id, summary string
	access                    access
	status                    int             // of a success; 0 selects 200, or 204 if there is no body
	more                      *huma.Operation // what huma cannot derive from the types
}

// callerKey is the context key of the auth.Caller.
type callerKey struct{}

// authorize returns the caller of a request, if that caller may attempt the operation r.
func (s *server) authorize(ctx context.Context, r route) (auth.Caller, error) {
	c, err := s.auth.FromToken(ctx, auth.TokenOf(requestOf(ctx)))
	switch {
	case err != nil:
	case c.Anonymous && r.access != anonymous:
		err = auth.ErrUnauthenticated
	case !c.Superuser && r.access == superuser:
		err = dfs.Errorf(dfs.PermissionDenied, r.id, "", "only the superuser may do that, and %q is not",
			c.Identity().User)
	}

	if errors.Is(err, auth.ErrUnauthenticated) || dfs.IsKind(err, dfs.PermissionDenied) {
		s.auth.Refused(ctx, requestOf(ctx).RemoteAddr, "REST "+r.id, err)
	}
	return c, err
}

// register adds an operation, which authenticates its caller and converts its errors.
func register[I, O any](s *server, r route, handle func(context.Context, auth.Caller, *I) (*O, error)) {
	var op huma.Operation
	if r.more != nil {
		op = *r.more
	}

	op.Method = r.method
	op.Path = prefix + r.path
	op.OperationID = r.id
	op.Summary = r.summary
	op.DefaultStatus = r.status
	op.Security = []map[string][]string{{"token": {}}}
	if r.access == anonymous {
		op.Security = append(op.Security, map[string][]string{})
	}

	// Authenticate in a middleware, so that a refused request's body is never read.
	op.Middlewares = append(op.Middlewares, func(ctx huma.Context, next func(huma.Context)) {
		var done func()
		c, err := s.authorize(ctx.Context(), r)
		if err == nil {
			done, err = s.auth.Admit(ctx.Context(), c, ctx.Query("path"))
		}
		if err != nil {
			_, w := humago.Unwrap(ctx)
			Fail(w, err)
			return
		}

		defer done()
		next(huma.WithValue(ctx, callerKey{}, c))
	})

	huma.Register(s.api, op, func(ctx context.Context, in *I) (*O, error) {
		out, err := handle(ctx, ctx.Value(callerKey{}).(auth.Caller), in)
		if errors.Is(err, auth.ErrUnauthenticated) {
			s.auth.Refused(ctx, requestOf(ctx).RemoteAddr, "REST "+r.id, err)
		}
		if err != nil {
			p := problem(err)
			return nil, huma.ErrorWithHeaders(p, headersFor(p.Status))
		}
		return out, nil
	})

	item := s.api.OpenAPI().Paths[op.Path]
	for _, added := range []*huma.Operation{item.Get, item.Head, item.Put, item.Post, item.Patch, item.Delete} {
		if added != nil && added.Responses["default"] == nil { // huma omits it if there are several successes.
			added.Responses["default"] = &huma.Response{Description: "Error", Content: map[string]*huma.MediaType{
				problemType: {Schema: &huma.Schema{Ref: "#/components/schemas/ErrorModel"}},
			}}
		}
	}
}

// body is an output that has only a JSON body.
type body[T any] struct{ Body T }

// reply returns an output, or err if that is not nil.
func reply[T any](value T, err error) (*body[T], error) { return &body[T]{value}, err }

// none is an input without parameters, or an output without content.
type none struct{}

const problemType = "application/problem+json"

// statuses maps the kinds of errors to HTTP statuses. The other kinds are internal errors.
var statuses = map[dfs.Kind]int{
	dfs.NotFound:           http.StatusNotFound,
	dfs.AlreadyExists:      http.StatusConflict,
	dfs.NotDirectory:       http.StatusConflict,
	dfs.IsDirectory:        http.StatusConflict,
	dfs.NotEmpty:           http.StatusConflict,
	dfs.Incomplete:         http.StatusConflict,
	dfs.Conflict:           http.StatusConflict,
	dfs.Stale:              http.StatusConflict,
	dfs.CrossMount:         http.StatusConflict,
	dfs.InvalidArgument:    http.StatusUnprocessableEntity,
	dfs.NameTooLong:        http.StatusUnprocessableEntity,
	dfs.UnsupportedFeature: http.StatusUnprocessableEntity,
	dfs.PermissionDenied:   http.StatusForbidden,
	dfs.ReadOnly:           http.StatusForbidden,
	dfs.QuotaExceeded:      http.StatusForbidden,
	dfs.NoSpace:            http.StatusInsufficientStorage,
	dfs.UnderStore:         http.StatusFailedDependency,
	dfs.ResourceExhausted:  http.StatusTooManyRequests,
	dfs.StoreUnavailable:   http.StatusFailedDependency,
	dfs.Unavailable:        http.StatusServiceUnavailable,
	dfs.NotLeader:          http.StatusServiceUnavailable,
	dfs.DeadlineExceeded:   http.StatusServiceUnavailable,
	dfs.SessionExpired:     http.StatusServiceUnavailable,
	dfs.Canceled:           http.StatusServiceUnavailable,
}

func newProblem(status int, detail string) *huma.ErrorModel {
	return &huma.ErrorModel{Status: status, Title: http.StatusText(status), Detail: detail}
}

// problem returns the RFC 9457 form of err. Its type names the kind of a Forebay error.
func problem(err error) (p *huma.ErrorModel) {
	switch {
	case errors.As(err, &p):
		return p
	case errors.Is(err, auth.ErrUnauthenticated):
		return newProblem(http.StatusUnauthorized, err.Error())
	case errors.Is(err, object.ErrContentLost):
		return newProblem(http.StatusGone, err.Error())
	case errors.Is(err, object.ErrBody):
		return newProblem(http.StatusBadRequest, err.Error())
	}

	status, known := statuses[dfs.KindOf(err)]
	if !known {
		status = http.StatusInternalServerError
	}

	p = newProblem(status, err.Error())
	p.Type = "urn:forebay:error:" + strings.ReplaceAll(dfs.KindOf(err).String(), " ", "-")
	return p
}

// headersFor returns the headers that go with an error status.
func headersFor(status int) http.Header {
	switch status {
	case http.StatusUnauthorized:
		return http.Header{"Www-Authenticate": {"Bearer"}}
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		return http.Header{"Retry-After": {"1"}}
	}
	return nil
}

// Fail responds with err.
func Fail(w http.ResponseWriter, err error) {
	p := problem(err)
	maps.Copy(w.Header(), headersFor(p.Status))
	w.Header().Del("Content-Length")
	w.Header().Del("Content-Disposition")
	w.Header().Set("Content-Type", problemType)
	w.WriteHeader(p.Status)
	_ = json.NewEncoder(w).Encode(p) // It fails only if the client is gone.
}

// heldResponse replaces the plain-text errors of net/http's handlers with RFC 9457 problems. It
// delays the status until the first Write or finish, and discards the body of an error response.
type heldResponse struct {
	http.ResponseWriter
	status int
	sent   bool
}

// WriteHeader implements http.ResponseWriter.
func (h *heldResponse) WriteHeader(status int) { h.status = status }

// Write implements http.ResponseWriter.
func (h *heldResponse) Write(p []byte) (int, error) {
	if h.status >= http.StatusBadRequest {
		return len(p), nil
	}
	h.finish("")
	return h.ResponseWriter.Write(p)
}

// finish sends the status, unless it has been sent. If it is an error, the problem has the given
// detail.
func (h *heldResponse) finish(detail string) {
	if !h.sent && h.status >= http.StatusBadRequest {
		Fail(h.ResponseWriter, newProblem(h.status, detail))
	} else if !h.sent && h.status != 0 {
		h.ResponseWriter.WriteHeader(h.status)
	}
	h.sent = true
}
