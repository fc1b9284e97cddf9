package model

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/proto"
)

// sample returns a model in which all parameters differ.
func sample() *Model {
	return &Model{
		Version: Version, Commit: "abc", Time: time.Unix(1_700_000_000, 0).UTC(),
		Machine: Machine{CPU: "c", Memory: "m", Kernel: "k", Go: "g"},
		Cores:   2, LatencyNs: 1, WakeupNs: 2, StartNs: 3, StartShare: 0.5, IdleNs: 26, SleepNs: 28,
		MessageSpread: 0.25,
		Methods: map[string]Method{
			Other: {Client: End{4, 5, 6}, Server: End{7, 8, 9}},
			"/s/m": {
				Client: End{CallNs: 10, MessageNs: 100, KiBNs: 1000},
				Server: End{CallNs: 20, MessageNs: 200, KiBNs: 2000},
			},
		},
		Operations: map[string]Operation{
			Other: {10, 11, 12, 13}, Status: {ClientNs: 1e4, ServerNs: 2e4}, List: {ClientEntryNs: 7, ServerEntryNs: 9},
		},
		Journal: Journal{14, 15},
		Disk:    Disk{CreateNs: 16, WriteKiBNs: 17, SyncCPUNs: 18, SyncNs: 19, SyncSpread: 0.5, BytesPerSecond: 20},
		Store:   Store{21, 22, 23, 24, 25, 27},
	}
}

// TestFile checks that a model survives a round trip through a file.
func TestFile(t *testing.T) {
	text, err := sample().Encode()
	if err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(t.TempDir(), "model.json")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}

	m, err := Load(path)
	if err != nil {
		t.Fatal(err)
	}

	again, err := m.Encode()
	if err != nil || !bytes.Equal(text, again) {
		t.Errorf("the round trip changed the model: %v\n%s", err, again)
	}

	if m.Disk.SyncSpread != 0.5 || m.Store.CommitNs != 25 || m.Methods["/s/m"].Server.KiBNs != 2000 ||
		!m.Time.Equal(sample().Time) {
		t.Errorf("read back: %+v", m)
	}
	if _, err := Load(path + "x"); err == nil || !strings.Contains(err.Error(), "calibrate") {
		t.Errorf("missing file: %v", err)
	}
}

// modifiedSample returns the JSON of the sample model after applying change.
func modifiedSample(t testing.TB, change func(m map[string]any)) []byte {
	t.Helper()
	text, err := sample().Encode()
	if err != nil {
		t.Fatal(err)
	}

	var m map[string]any
	if err := json.Unmarshal(text, &m); err != nil {
		t.Fatal(err)
	}

	change(m)
	text, err = json.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func part(m map[string]any, key string) map[string]any { return m[key].(map[string]any) }

// TestParseErrors checks that Parse rejects invalid input with an error that identifies the
// problem.
func TestParseErrors(t *testing.T) {
	text, _ := sample().Encode()
	for _, c := range []struct {
		name string
		text []byte
		says []string
	}{
		{"nothing", nil, []string{"JSON"}},
		{"other text", []byte("hello"), []string{"JSON"}},
		{"a list", []byte("[]"), []string{"JSON"}},
		{"no version", []byte("{}"), []string{"version", "calibrate again"}},
		{"another version", modifiedSample(t, func(m map[string]any) {
			m["version"] = 1
			m["new"] = 1
		}), []string{"version is not 3"}},
		{"unknown key", modifiedSample(t, func(m map[string]any) { m["corse"] = 1 }), []string{"corse"}},
		{"unknown key inside", modifiedSample(t, func(m map[string]any) {
			part(m, "disk")["sync"] = 1
		}), []string{"sync"}},
		{"wrong kind", modifiedSample(t, func(m map[string]any) { m["cores"] = "two" }), []string{"cores"}},
		{"two values", append(text, text...), []string{"after top-level value"}},
		{"too large", bytes.Repeat([]byte(" "), maxFileBytes+1), []string{"bytes"}},
		{"all wrong at once", modifiedSample(t, func(m map[string]any) {
			m["cores"], m["wakeupNs"], m["latencyWaitNs"], m["startWaitNs"] = 0, -1, 2e9, -3
			m["idleNs"], m["messageSpread"], m["startQueueShare"] = -1, -1, 2
			part(m, "disk")["writeBytesPerSecond"] = 0
			part(m, "disk")["syncSpread"] = 4
			part(m, "disk")["syncWaitNs"] = -1
			part(m, "store")["openNs"] = -1
			part(m, "journal")["entryNs"] = -1
			part(part(part(m, "methods"), "/s/m"), "server")["kibNs"] = -1
			part(part(m, "operations"), "list")["clientEntryNs"] = -1
		}), []string{
			"cores: 0", "wakeupNs: -1", "latencyWaitNs", "startWaitNs", "idleNs", "startQueueShare: 2",
			"messageSpread: -1", "writeBytesPerSecond", "syncSpread", "disk.syncWaitNs",
			"store.openNs", "journal.entryNs", `methods["/s/m"].server.kibNs`,
			`operations["list"].clientEntryNs`,
		}},
		{"no others", modifiedSample(t, func(m map[string]any) {
			delete(part(m, "methods"), Other)
			delete(part(m, "operations"), Other)
		}), []string{`methods: missing the default entry "other"`, `operations: missing the default entry "other"`}},
		{"no such operation", modifiedSample(t, func(m map[string]any) {
			part(m, "operations")["stats"] = map[string]any{}
		}), []string{`"stats"`, "status"}},
	} {
		_, err := Parse(c.text)
		for _, want := range c.says {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v; want %q in it", c.name, err, want)
			}
		}
	}
}

// TestCharges checks that each cost of a message is charged once, at the right endpoint.
func TestCharges(t *testing.T) {
	m := sample()
	two := &proto.OperationBatch{Operations: []*proto.Operation{
		{Kind: &proto.Operation_GetStatus{}}, {Kind: &proto.Operation_Rename{}},
	}}
	answer := &proto.ResultBatch{Results: []*proto.Result{{Entries: make([]*proto.FileStatus, 5)}, {}}}
	for _, c := range []struct {
		name string
		x    world.Message
		want time.Duration
	}{
		{"client opens a stream", world.Message{Method: "/s/m"}, 10},
		{"server opens a stream", world.Message{Method: "/s/m", Server: true}, 20},
		{"2 KiB from the client",
			world.Message{Method: "/s/m", Sends: true, Bytes: 2048, Body: &proto.ReadRequest{}}, 2100},
		{"2 KiB at the server",
			world.Message{Method: "/s/m", Server: true, Bytes: 2048, Body: &proto.ReadRequest{}}, 4200},
		{"another method", world.Message{Method: "/s/n", Server: true, Bytes: 1024, Body: &proto.ReadRequest{}}, 17},
		{"operations at the client", world.Message{Method: "/s/m", Sends: true, Body: two}, 100 + 1e4 + 10},
		{"operations at the server", world.Message{Method: "/s/m", Server: true, Body: two}, 200 + 2e4 + 11},
		{"entries from the server", world.Message{Method: "/s/m", Server: true, Sends: true, Body: answer}, 200 + 5*9},
		{"entries at the client", world.Message{Method: "/s/m", Body: answer}, 100 + 5*7},
	} {
		if got := m.Message(c.x); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}

	if m.Wakeup() != 2 || m.Start(8) != 7 || m.Idle(0) != 26 || m.Idle(time.Millisecond) != 26+28 ||
		m.Spread() != 0.25 || m.Topology().Rack != 1 || m.Topology().Far != 1 {
		t.Error("wrong wakeup, start, idle or latency cost")
	}
	if d := m.DiskConfig(); d.Sync != 19 || d.Rate != 20 || d.Spread != 0.5 || !d.GroupCommit ||
		d.CPU != (world.DiskCPU{Create: 16, KiB: 17, Sync: 18}) {
		t.Errorf("disk %+v", d)
	}
}

// TestKinds checks that Kind distinguishes the separately calibrated operations.
func TestKinds(t *testing.T) {
	for want, op := range map[string]*proto.Operation{
		Status: {Kind: &proto.Operation_GetStatus{}}, List: {Kind: &proto.Operation_ListStatus{}},
		Mkdir:  {Kind: &proto.Operation_MakeDirectory{}},
		Create: {Kind: &proto.Operation_CreateFile{}}, Complete: {Kind: &proto.Operation_CompleteFile{}}, Other: {},
	} {
		if got := Kind(op); got != want {
			t.Errorf("%T is %q, want %q", op.Kind, got, want)
		}
	}
}

// FuzzParse checks that Parse never panics, and that every model it accepts survives a round trip.
func FuzzParse(f *testing.F) {
	text, err := sample().Encode()
	if err != nil {
		f.Fatal(err)
	}

	f.Add(text)
	f.Add([]byte(`{"version":3}`))
	f.Add(modifiedSample(f, func(m map[string]any) { m["wakeupNs"] = 1e300 }))
	f.Add([]byte(`{"version":3,"version":1}`))

	f.Fuzz(func(t *testing.T, text []byte) {
		m, err := Parse(text)
		if err != nil {
			return
		}

		again, err := m.Encode()
		if err != nil {
			t.Fatalf("a parsed model cannot be encoded: %v", err)
		}

		back, err := Parse(again)
		if err != nil {
			t.Fatalf("an encoded model cannot be parsed: %v\n%s", err, again)
		}

		if last, err := back.Encode(); err != nil || !bytes.Equal(last, again) {
			t.Fatalf("the round trip changed the model: %v", err)
		}
	})
}
