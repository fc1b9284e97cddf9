//go:build e2e

package integration_test

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	protobuf "google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/testenv"
)

// raw returns a message whose encoding is wire.
func raw(wire []byte) protobuf.Message {
	m := &emptypb.Empty{}
	m.ProtoReflect().SetUnknown(wire)
	return m
}

const maxMessageBytes = 16<<20 - 64

// hostileMessages returns encodings of d of the maximum size: one for each list in d or below it,
// with as many empty elements as fit.
func hostileMessages(d protoreflect.MessageDescriptor, yield func([]byte)) {
	for i := range d.Fields().Len() {
		field := d.Fields().Get(i)
		nest := func(inner []byte) []byte {
			return protowire.AppendBytes(protowire.AppendTag(nil, field.Number(), protowire.BytesType), inner)
		}
		if empty := nest(nil); field.IsPacked() {
			yield(nest(make([]byte, maxMessageBytes)))
		} else if field.IsList() || field.IsMap() {
			yield(bytes.Repeat(empty, maxMessageBytes/len(empty)))
		}

		if field.Message() != nil {
			hostileMessages(field.Message(), func(inner []byte) { yield(nest(inner)) })
		}
	}
}

func (f *fixture) peakMiB(pid int) int {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	f.ok(err)
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	kib, err := strconv.Atoi(strings.Fields(rest)[0])
	f.ok(err)
	return kib >> 10
}

// TestHostileMessages sends every RPC messages of 16 MiB that would take up to a gigabyte if they
// were decoded, from the role that may make the call.
func TestHostileMessages(t *testing.T) {
	f := startUp(t) // The owner of a loopback cluster has all roles.
	before := f.peakMiB(f.masterPID)
	sent := 0
	for method := range allMethods {
		conn := f.dial(f.adminHost, f.serverOf(method))
		hostileMessages(method.Input(), func(wire []byte) {
			sent++
			if f.send(conn, method, raw(wire)) == nil {
				t.Errorf("%s accepted a hostile message", method.FullName())
			}
		})
	}

	after := f.peakMiB(f.masterPID)
	t.Logf("%d messages raised the peak memory from %d to %d MiB", sent, before, after)
	if sent < 30 || after > before+400 {
		t.Error("want at least 30 messages, and at most 400 MiB more")
	}

	f.ok(f.root.WriteFile(f.ctx, "/still-works", []byte("x")))
	testenv.UntilWithin(f, time.Minute, "they are audited", func() bool {
		return f.auditCount(security.Denial, "") >= sent
	})
}

// TestResponsesAreBounded checks that a small batch cannot make the master build a huge response.
func TestResponsesAreBounded(t *testing.T) {
	f := startUp(t)
	f.mustRun("fs", "mount", "/many", "synthetic://1000/flat", "--read-only")
	f.mustRun("fs", "ls", "/many")

	batch := &pb.OperationBatch{TimeoutNs: int64(time.Minute)}
	for i := range 4096 {
		list := &pb.ListStatus{Path: "/many", StartAfter: fmt.Sprint("!", i)}
		batch.Operations = append(batch.Operations, &pb.Operation{Kind: &pb.Operation_ListStatus{ListStatus: list}})
	}

	response, err := pb.NewMetadataClient(f.dial(f.adminHost, f.masters[0])).Execute(f.ctx, batch)
	f.ok(err)
	if first, last := response.Results[0], response.Results[4095]; len(first.Entries) == 0 ||
		last.Error.GetKind() != pb.ErrorKind(dfs.ResourceExhausted) {
		t.Errorf("the first result has %d entries, and the last the error %v", len(first.Entries), last.Error)
	}
}

// TestRateLimit checks that a user's flood is held to the rate, and does not count against others.
func TestRateLimit(t *testing.T) {
	const rate, floods = 100, 300
	f := startTLS(t, fmt.Sprint("FOREBAY_SECURITY_RATE=", rate))
	mallory := f.client(f.hostOf("user/mallory"))
	began := time.Now()
	var flood sync.WaitGroup
	for range floods {
		flood.Go(func() {
			for range 2 {
				if _, err := mallory.Stat(f.ctx, "/", client.WithoutSync()); err != nil {
					t.Error(err)
				}
			}
		})
	}

	conn := f.dial(f.hostOf("user/alice"), f.masters[0])
	for range rate / 2 { // Without a client, a refusal is not retried.
		f.ok(failure(f.execute(conn, &pb.OperationBatch{},
			&pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: &pb.GetStatus{Path: "/"}}})))
	}

	flood.Wait()
	// The burst and the last batch, of at most floods operations, pass without a delay.
	if took, least := time.Since(began), (floods-rate)*time.Second/rate; took < least {
		t.Errorf("%d operations took %v, want at least %v", 2*floods, took, least)
	}
}
