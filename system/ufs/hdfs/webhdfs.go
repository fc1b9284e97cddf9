package hdfs

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/bits"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/colinmarc/hdfs/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// The library cannot decode erasure-coded files, but the WebHDFS of every DataNode can. A client
// normally asks the NameNode's web server, which authenticates it and redirects it to a DataNode.
// This driver builds that redirect itself, from the file's block locations and a delegation token.
// It therefore needs no address of a web server and no SPNEGO, and follows a failover like any
// other call.

const (
	// tokenReuse is how long one delegation token is used for new reads. By default, a token that
	// is not renewed expires after a day.
	tokenReuse = time.Hour
	// maxErrorBytes limits what is read of an error response.
	maxErrorBytes = 64 << 10
)

// webHDFS reads files through the DataNodes' web servers. It is safe for concurrent use.
type webHDFS struct {
	transport *http.Transport

	mu       sync.Mutex
	token    string // encoded for a URL; empty if there is none
	obtained time.Time
}

// newWebHDFS returns a client that trusts the certificates in ca besides the system's. Like all
// connections to DataNodes, its own use no proxy.
func newWebHDFS(ca string, timeout time.Duration) (*webHDFS, error) {
	t := &http.Transport{DialContext: dialWithTimeout(timeout), DisableKeepAlives: true, DisableCompression: true}
	if ca != "" {
		roots, err := x509.SystemCertPool()
		if err != nil {
			roots = x509.NewCertPool()
		}
		if !roots.AppendCertsFromPEM([]byte(ca)) {
			return nil, ufs.InvalidOption("ca", "it has no certificate in PEM: to name a file, use ca_file")
		}
		t.TLSClientConfig = &tls.Config{RootCAs: roots}
	}
	return &webHDFS{transport: t}, nil
}

// webRead is a request for a range of a file, which any of nodes can serve.
type webRead struct {
	name   string
	query  url.Values
	length int64
	nodes  []dataNode
}

// newWebRead prepares to read a range of the erasure-coded file name. st must include block
// locations, and the range must be within the file and not empty.
func (s *Store) newWebRead(c *client, name string, st *hdfs.FileStatus, offset, length int64) (*webRead, error) {
	// A DataNode looks up the file again as it reads, so it must not find one that has replaced
	// this.
	r := &webRead{name: nameOfInode(st), length: length}
	if strings.Contains(name, "/.snapshot/") { // An inode's name would lead out of the HDFS snapshot.
		r.name = name
	} else if strings.HasPrefix(name, "/.reserved/raw/") {
		return nil, dfs.Errorf(dfs.UnsupportedFeature, "", "",
			"erasure-coded files cannot be read below /.reserved/raw: mount their usual directory")
	}

	for _, group := range st.GetLocations().GetBlocks() {
		begin, size := int64(group.GetOffset()), int64(group.GetB().GetNumBytes())
		if begin+size <= offset || begin >= offset+length {
			continue
		}

		if int64(len(group.GetLocs())) < blocksNeeded(st, size) {
			return nil, errMissingBlock
		}
		if r.nodes == nil {
			r.nodes = s.dataNodesOf(group.ProtoReflect())
		}
	}

	if r.nodes == nil {
		return nil, errMissingBlock
	}

	defaults, err := c.ServerDefaults() // The client asks only once.
	if err != nil {
		return nil, err
	}
	if defaults.EncryptDataTransfer || s.pool.options.DataTransferProtection == hdfs.DataTransferProtectionPrivacy {
		if err := r.requireTLS(); err != nil {
			return nil, err
		}
	}

	r.query = url.Values{
		"op": {"OPEN"}, "offset": {fmt.Sprint(offset)}, "length": {fmt.Sprint(length)},
		"namenoderpcaddress": {c.nameNodeAddress()},
	}
	if s.pool.options.KerberosClient == nil {
		r.query.Set("user.name", c.User())
		return r, nil
	}

	token, err := s.web.delegationToken(c)
	r.query.Set("delegation", token)
	return r, err
}

// requireTLS leaves out the DataNodes that would get the token and send the data unencrypted.
func (r *webRead) requireTLS() error {
	r.nodes = slices.DeleteFunc(r.nodes, func(d dataNode) bool { return !d.hasHTTPS() })
	if len(r.nodes) == 0 {
		return dfs.Errorf(dfs.UnsupportedFeature, "", "", "the cluster encrypts its data transfers, but erasure-coded "+
			"files are read through the DataNodes' WebHDFS, which has no HTTPS: set their dfs.http.policy to "+
			"HTTPS_ONLY or HTTP_AND_HTTPS")
	}
	return nil
}

func (d dataNode) hasHTTPS() bool { return d.idField("infoSecurePort").Uint() != 0 }

// builtInDataUnits has the number of data blocks in a group for each of Hadoop's own erasure coding
// policies, of which the NameNode sends only the ID. Their cells have builtInCellBytes.
var builtInDataUnits = map[uint32]uint32{1: 6, 2: 3, 3: 6, 4: 2, 5: 10}

const builtInCellBytes = 1 << 20

// blocksNeeded returns how many blocks it takes to decode a block group of st with the given size.
func blocksNeeded(st *hdfs.FileStatus, sizeBytes int64) int64 {
	policy := st.GetEcPolicy()
	dataUnits := cmp.Or(policy.GetSchema().GetDataUnits(), builtInDataUnits[policy.GetId()], 1)
	cells := (sizeBytes-1)/int64(cmp.Or(policy.GetCellSize(), builtInCellBytes)) + 1
	return min(cells, int64(dataUnits))
}

// delegationToken returns a token with which a DataNode can act as the user of c.
func (w *webHDFS) delegationToken(c *client) (string, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.token != "" && time.Since(w.obtained) < tokenReuse {
		return w.token, nil
	}

	token, err := c.GetDelegationToken(c.User())
	if err != nil {
		return "", err
	}

	var encoded []byte
	for _, part := range [][]byte{token.Identifier, token.Password, []byte(token.Kind), []byte(token.Service)} {
		encoded = appendWritableLength(encoded, len(part))
		encoded = append(encoded, part...)
	}

	w.token = base64.RawURLEncoding.EncodeToString(encoded)
	w.obtained = time.Now()
	return w.token, nil
}

func (w *webHDFS) forgetToken() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.token = ""
}

// appendWritableLength appends n, which is not negative, as Hadoop's WritableUtils.writeVInt does.
func appendWritableLength(b []byte, n int) []byte {
	if n <= 127 {
		return append(b, byte(n))
	}

	size := (bits.Len(uint(n)) + 7) / 8
	b = append(b, byte(-112-size))
	for i := size - 1; i >= 0; i-- {
		b = append(b, byte(n>>(8*i)))
	}
	return b
}

// openWeb sends r to one DataNode after another until one responds, and returns the content.
func (s *Store) openWeb(ctx context.Context, r *webRead) (io.ReadCloser, error) {
	nodes := slices.DeleteFunc(slices.Clone(r.nodes), s.failed.has)
	if len(nodes) == 0 {
		nodes = r.nodes
	}

	var failures []*dataNodeError
	for _, d := range nodes {
		response, err := s.web.get(ctx, d, r)
		if err == nil {
			for _, failure := range failures {
				s.failed.add(failure.node)
			}
			return s.web.content(response, r.length)
		}

		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		failures = append(failures, &dataNodeError{node: d, err: err})
	}
	return nil, explainWebFailures(ctx, failures)
}

// explainWebFailures returns the error for a read to which no DataNode's web server has responded.
// Waiting does not help if a DataNode is otherwise well.
func explainWebFailures(ctx context.Context, failures []*dataNodeError) error {
	const what = "erasure-coded files are read through the WebHDFS of a DataNode"
	for _, failure := range failures {
		var certificate *tls.CertificateVerificationError
		var network interface{ Timeout() bool }
		switch {
		case errors.As(failure.err, &certificate):
			return dfs.Errorf(dfs.UnderStore, "", "", "%s: %v: trust its issuer with the option ca_file",
				what, failure.err)
		case errors.As(failure.err, &network) && network.Timeout() && !isDialError(failure.err):
			// The DataNode has accepted the request, and may be waiting for a NameNode.
		case failure.node.answers(ctx):
			return dfs.Errorf(dfs.UnderStore, "", "", "%s: %v: let this machine reach the DataNodes' "+
				"dfs.datanode.http.address or dfs.datanode.https.address", what, failure.err)
		}
	}
	return dfs.Errorf(dfs.Unavailable, "", "", "%s, and none responds: %v", what, failures[0].err)
}

// get sends r to d, with TLS if d offers that. Its errors omit the query, which may have a token.
func (w *webHDFS) get(ctx context.Context, d dataNode, r *webRead) (*http.Response, error) {
	target := url.URL{Scheme: "http", Host: d.addressOn(d.host, "infoPort")}
	if d.hasHTTPS() {
		target = url.URL{Scheme: "https", Host: d.addressOn(d.idField("hostName").String(), "infoSecurePort")}
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), nil)
	if err != nil {
		return nil, err
	}
	request.URL.Path = "/webhdfs/v1" + r.name
	request.URL.RawPath = strings.ReplaceAll(request.URL.EscapedPath(), "+", "%2B") // Hadoop may read a space.
	request.URL.RawQuery = r.query.Encode()

	response, err := w.transport.RoundTrip(request)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", &target, err)
	}
	return response, nil
}

// content returns the body of a response that has length bytes of a file. It closes any other.
func (w *webHDFS) content(response *http.Response, length int64) (io.ReadCloser, error) {
	if response.StatusCode == http.StatusOK && response.ContentLength == length {
		return response.Body, nil
	}
	defer response.Body.Close()

	server := "the WebHDFS of the DataNode " + response.Request.URL.Host
	if response.StatusCode == http.StatusOK {
		return nil, dfs.Errorf(dfs.UnderStore, "", "", "%s sent %d bytes instead of %d: see its log",
			server, response.ContentLength, length)
	}

	var body struct {
		RemoteException struct{ Exception, Message string }
	}
	_ = json.NewDecoder(io.LimitReader(response.Body, maxErrorBytes)).Decode(&body) // The status remains.
	class := body.RemoteException.Exception
	message, _, _ := strings.Cut(body.RemoteException.Message, "\n")

	kind, known := exceptions[class]
	switch {
	case kind == dfs.NotFound:
		return nil, errChangedWhileOpening
	case class == "InvalidToken":
		w.forgetToken()
		kind = dfs.Unavailable
	case !known:
		kind = dfs.UnderStore
	}
	return nil, dfs.Errorf(kind, "", "", "%s responded with %s: %s: %s", server, response.Status, class, message)
}
