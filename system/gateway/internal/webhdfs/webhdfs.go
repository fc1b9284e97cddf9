// Package webhdfs serves WebHDFS, the HTTP protocol of HDFS, as Apache Hadoop 3.4 documents it in
// "WebHDFS REST API". A gateway plays both the NameNode and the DataNode, so it redirects requests
// for data to itself.
package webhdfs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/dfs/acledit"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/gateway/internal/object"
	"github.com/forebay/forebay/system/security"
)

// Prefix begins every URL that this package serves.
const Prefix = "/webhdfs/"

const (
	filesPath = Prefix + "v1"
	tokenPath = Prefix + "token"
)

// request is an authenticated request for one operation.
type request struct {
	*http.Request
	w      http.ResponseWriter
	ctx    context.Context
	c      auth.Caller
	path   dfs.Path
	params url.Values // with names in lower case
	// invalid is the first error in a parameter. An operation must check it before it changes
	// anything.
	invalid error
	// partial lets a listing omit the entries that have no path.
	partial bool
}

// fields is a JSON object.
type fields = map[string]any

// operations maps a method and an operation's name to its handler. A handler returns the JSON body
// of a response with status 200, or nil if it has no body or has responded already.
var operations = map[string]func(*request) (fields, error){
	"GET OPEN":                  (*request).open,
	"GET GETFILECHECKSUM":       (*request).checksum,
	"GET GETFILESTATUS":         (*request).fileStatus,
	"GET GETFILELINKSTATUS":     (*request).linkStatus,
	"GET GETLINKTARGET":         (*request).linkTarget,
	"GET LISTSTATUS":            (*request).list,
	"GET LISTSTATUS_BATCH":      (*request).listBatch,
	"GET GETCONTENTSUMMARY":     (*request).contentSummary,
	"GET GETQUOTAUSAGE":         (*request).quotaUsage,
	"GET GETFILEBLOCKLOCATIONS": (*request).blockLocations,
	"GET GET_BLOCK_LOCATIONS":   (*request).locatedBlocks,
	"GET GETHOMEDIRECTORY":      func(r *request) (fields, error) { return fields{"Path": r.home()}, nil },
	"GET GETTRASHROOT":          (*request).trashRoot,
	"GET GETTRASHROOTS":         (*request).trashRoots,
	// Return a null token, as HDFS does when Kerberos is disabled.
	"GET GETDELEGATIONTOKEN": func(*request) (fields, error) { return fields{"Token": nil}, nil },
	"GET GETSERVERDEFAULTS":  (*request).serverDefaults,
	"GET CHECKACCESS":        (*request).checkAccess,
	"GET GETACLSTATUS":       (*request).aclStatus,
	"GET GETXATTRS":          (*request).getXattrs,
	"GET LISTXATTRS":         (*request).listXattrs,
	"PUT CREATE":             (*request).create,
	"PUT MKDIRS":             (*request).mkdirs,
	"PUT CREATESYMLINK":      (*request).symlink,
	"PUT RENAME":             (*request).rename,
	"PUT SETPERMISSION":      (*request).setPermission,
	"PUT SETOWNER":           (*request).setOwner,
	"PUT SETTIMES":           (*request).setTimes,
	"PUT SETREPLICATION":     (*request).setReplication,
	"PUT SETACL":             editACL(acledit.Set),
	"PUT MODIFYACLENTRIES":   editACL(acledit.Modify),
	"PUT REMOVEACLENTRIES":   editACL(acledit.Remove),
	"PUT REMOVEDEFAULTACL":   editACL(acledit.RemoveDefault),
	"PUT REMOVEACL":          editACL(acledit.RemoveAll),
	"PUT SETXATTR":           (*request).setXattr,
	"PUT REMOVEXATTR":        (*request).removeXattr,
	"POST APPEND":            (*request).append,
	"POST CONCAT":            (*request).concat,
	"POST TRUNCATE":          (*request).truncate,
	"DELETE DELETE":          (*request).delete,
}

// Operations returns the method and name of each operation, such as "GET OPEN", in sorted order.
func Operations() []string { return slices.Sorted(maps.Keys(operations)) }

// OperationOf returns the name of the operation that r asks for, such as "OPEN", or "" if there is
// no such operation.
func OperationOf(r *http.Request) string {
	for key, values := range r.URL.Query() {
		if name := strings.ToUpper(values[0]); strings.EqualFold(key, "op") && operations[r.Method+" "+name] != nil {
			return name
		}
	}
	return ""
}

// New returns the handler for the URLs below Prefix.
func New(a *auth.Authenticator, partialListings bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Content-Type-Options", "nosniff")
		serve := func(a *auth.Authenticator, w http.ResponseWriter, r *http.Request) (fields, error) {
			return serveOperation(a, w, r, partialListings)
		}
		if r.URL.Path == tokenPath {
			serve = exchangeToken
		}

		if result, err := serve(a, w, r); err != nil {
			if errors.Is(err, auth.ErrUnauthenticated) || security.IsDenial(err) {
				a.Refused(r.Context(), r.RemoteAddr, "WebHDFS "+r.Method+" "+r.URL.Path, err)
			}
			Fail(w, err)
		} else if result != nil {
			respond(w, http.StatusOK, result)
		}
	})
}

// exchangeToken implements OAuth 2's client credentials grant, which is how Hadoop's stock client
// obtains a bearer token. The client's secret is a Forebay token, and is returned as it is.
func exchangeToken(a *auth.Authenticator, w http.ResponseWriter, r *http.Request) (fields, error) {
	r.Body = http.MaxBytesReader(w, r.Body, 64<<10)
	token := r.PostFormValue("client_secret")
	if token == "" {
		return nil, auth.ErrUnauthenticated
	}
	_, err := a.FromToken(r.Context(), token)
	return fields{"access_token": token, "token_type": "Bearer", "expires_in": "3600"}, err
}

func serveOperation(a *auth.Authenticator, w http.ResponseWriter, h *http.Request, partial bool) (_ fields, err error) {
	r := &request{Request: h, w: w, ctx: h.Context(), params: url.Values{}, partial: partial}
	query, err := url.ParseQuery(h.URL.RawQuery)
	if err != nil {
		return nil, illegal("read the query", "", "%v", err)
	}

	for name, values := range query {
		name = strings.ToLower(name)
		r.params[name] = append(r.params[name], values...)
	}

	r.c, err = a.FromToken(r.ctx, cmp.Or(auth.TokenOf(h), r.params.Get("delegation")))
	if err != nil {
		return nil, err
	}

	path, ok := strings.CutPrefix(h.URL.Path, filesPath)
	if !ok {
		return nil, illegal("serve", h.URL.Path, "the URL must begin with %s/", filesPath)
	}

	r.path, err = dfs.ParsePath(cmp.Or(path, "/"))
	if err != nil {
		return nil, err
	}

	name := strings.ToUpper(r.params.Get("op"))
	switch handle, user := operations[h.Method+" "+name], r.params.Get("doas"); {
	case r.c.Anonymous && (h.Method != http.MethodGet || r.c.CheckRead(r.path) != nil):
		return nil, auth.ErrUnauthenticated
	case user != "" && user != r.c.Identity().User:
		return nil, dfs.Errorf(dfs.PermissionDenied, "act as", user, "use a token of that user")
	case handle == nil:
		return nil, dfs.Errorf(dfs.UnsupportedFeature, h.Method+" "+name, "", "Forebay does not support this operation")
	default:
		done, err := a.Admit(r.ctx, r.c, string(r.path))
		if err != nil {
			return nil, err
		}
		defer done()
		return handle(r)
	}
}

func (r *request) home() string { return "/user/" + r.c.Identity().User }

func illegal(op, what, format string, args ...any) error {
	return dfs.Errorf(dfs.InvalidArgument, op, what, format, args...)
}

// refuse records that the named parameter is invalid.
func (r *request) refuse(name, want string) {
	r.invalid = cmp.Or(r.invalid, illegal("read the parameter "+name, r.params.Get(name), "want %s", want))
}

// number parses the named parameter as an integer in the given base. If the parameter is absent, it
// returns the default, otherwise. If the value is not between least and most, inclusive, it records
// an error in r.invalid.
func (r *request) number(name string, base int, least, most, otherwise int64) int64 {
	text := r.params.Get(name)
	if text == "" || text == "null" {
		return otherwise
	}
	n, err := strconv.ParseInt(text, base, 64)
	if err != nil || n < least || n > most {
		r.refuse(name, "a number from "+strconv.FormatInt(least, base)+" to "+strconv.FormatInt(most, base))
	}
	return n
}

// flag returns a boolean parameter, or otherwise if it is absent.
func (r *request) flag(name string, otherwise bool) bool {
	text := strings.ToLower(r.params.Get(name))
	if text != "" && text != "true" && text != "false" {
		r.refuse(name, "true or false")
	}
	return text == "true" || (text == "" && otherwise)
}

// mode returns the parameter permission.
func (r *request) mode(otherwise int64) uint32 {
	return uint32(r.number("permission", 8, 0, 0o1777, otherwise))
}

// redirect sends the first request of a two-step operation back to this gateway, and reports
// whether it has. The parameter data marks the second request, as in Hadoop's HttpFS.
func (r *request) redirect() bool {
	if r.flag("data", false) {
		return false
	}

	next := url.URL{Scheme: "http", Host: r.Host, Path: r.URL.Path, RawQuery: r.URL.RawQuery + "&data=true"}
	if r.TLS != nil || r.Header.Get("X-Forwarded-Proto") == "https" {
		next.Scheme = "https"
	}
	if r.flag("noredirect", false) {
		respond(r.w, http.StatusOK, fields{"Location": next.String()})
		return true
	}

	r.w.Header().Set("Location", next.String())
	r.w.WriteHeader(http.StatusTemporaryRedirect)
	return true
}

func respond(w http.ResponseWriter, status int, body fields) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // It fails only if the client is gone.
}

// exception is the Java class that Hadoop's client throws, and the HTTP status that goes with it.
type exception struct {
	class  string
	status int
}

var (
	illegalArgument = exception{"java.lang.IllegalArgumentException", http.StatusBadRequest}
	accessControl   = exception{"org.apache.hadoop.security.AccessControlException", http.StatusForbidden}
	retriable       = exception{"org.apache.hadoop.ipc.RetriableException", http.StatusServiceUnavailable}
	notFound        = exception{"java.io.FileNotFoundException", http.StatusNotFound}
	alreadyExists   = exception{"org.apache.hadoop.fs.FileAlreadyExistsException", http.StatusForbidden}

	// exceptions maps the kinds of errors to exceptions. The other kinds are an IOException.
	exceptions = map[dfs.Kind]exception{
		dfs.NotFound:           notFound,
		dfs.AlreadyExists:      alreadyExists,
		dfs.IsDirectory:        alreadyExists,
		dfs.NotDirectory:       {"org.apache.hadoop.fs.ParentNotDirectoryException", http.StatusForbidden},
		dfs.NotEmpty:           {"org.apache.hadoop.fs.PathIsNotEmptyDirectoryException", http.StatusForbidden},
		dfs.Incomplete:         {"org.apache.hadoop.hdfs.protocol.AlreadyBeingCreatedException", http.StatusForbidden},
		dfs.QuotaExceeded:      {"org.apache.hadoop.hdfs.protocol.QuotaExceededException", http.StatusForbidden},
		dfs.UnsupportedFeature: {"java.lang.UnsupportedOperationException", http.StatusBadRequest},
		dfs.InvalidArgument:    illegalArgument,
		dfs.NameTooLong:        illegalArgument,
		dfs.PermissionDenied:   accessControl,
		dfs.ReadOnly:           accessControl,
		dfs.ResourceExhausted:  retriable,
		dfs.Unavailable:        retriable,
		dfs.NotLeader:          retriable,
	}
)

// Fail responds with err as a RemoteException.
func Fail(w http.ResponseWriter, err error) {
	e, known := exceptions[dfs.KindOf(err)]
	switch {
	case errors.Is(err, auth.ErrUnauthenticated):
		w.Header().Set("WWW-Authenticate", "Bearer")
		e = exception{"java.lang.SecurityException", http.StatusUnauthorized}
	case errors.Is(err, object.ErrBody):
		e = exception{"java.io.EOFException", http.StatusBadRequest}
	case !known:
		e = exception{"java.io.IOException", http.StatusForbidden}
	}

	respond(w, e.status, fields{"RemoteException": fields{
		"exception": e.class[strings.LastIndexByte(e.class, '.')+1:], "javaClassName": e.class, "message": err.Error(),
	}})
}
