//go:build e2e

package hdfs

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// TestWebHDFSUnreachable checks that a read waits for a DataNode that is down, but not for one of
// which only the web server cannot be reached.
func TestWebHDFSUnreachable(t *testing.T) {
	transfer := httptest.NewServer(http.NotFoundHandler()) // Like a DataNode, it closes an empty connection.
	defer transfer.Close()

	const closedPort = uint32(1)
	info := newMessage("DatanodeInfoProto", fields{
		"id": fields{"xferPort": uint32(transfer.Listener.Addr().(*net.TCPAddr).Port), "infoPort": closedPort},
	})
	read := &webRead{name: "/f", length: 1, nodes: []dataNode{{info: info, host: "127.0.0.1"}}}

	web, err := newWebHDFS("", time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	s := &Store{web: web, failed: newFailedDataNodes(host.NewReal())}

	_, err = s.openWeb(t.Context(), read)
	if !dfs.IsKind(err, dfs.UnderStore) || !strings.Contains(err.Error(), "dfs.datanode.http.address") {
		t.Errorf("with a DataNode that is running: %v", err)
	}

	transfer.Close()
	if _, err := s.openWeb(t.Context(), read); !dfs.IsKind(err, dfs.Unavailable) {
		t.Errorf("with a DataNode that is down: %v", err)
	}
}
