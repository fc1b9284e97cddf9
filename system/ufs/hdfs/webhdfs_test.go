package hdfs

import (
	"bytes"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

func TestWritableLength(t *testing.T) {
	for n, want := range map[int][]byte{0: {0}, 127: {127}, 128: {0x8f, 128}, 255: {0x8f, 255}, 256: {0x8e, 1, 0}} {
		if got := appendWritableLength(nil, n); !bytes.Equal(got, want) {
			t.Errorf("%d is encoded as %x, want %x", n, got, want)
		}
	}
}

func TestRequireTLS(t *testing.T) {
	withPort := func(secure uint32) dataNode {
		return dataNode{info: newMessage("DatanodeInfoProto", fields{"id": fields{"infoSecurePort": secure}})}
	}

	r := &webRead{nodes: []dataNode{withPort(0), withPort(9865), withPort(0)}}
	if err := r.requireTLS(); err != nil || len(r.nodes) != 1 || !r.nodes[0].hasHTTPS() {
		t.Errorf("with one DataNode that has HTTPS: %v, and %d DataNodes", err, len(r.nodes))
	}

	r = &webRead{nodes: []dataNode{withPort(0)}}
	if err := r.requireTLS(); !dfs.IsKind(err, dfs.UnsupportedFeature) {
		t.Errorf("without HTTPS: %v", err)
	}
}
