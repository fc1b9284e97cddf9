package admin

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// Setting is a configuration key of a running server. Secrets are masked.
type Setting struct {
	Key     string `json:"key"`
	Value   string `json:"value"`
	Default string `json:"default"`
	Doc     string `json:"doc"`
}

// Diagnostics describes a running master or worker.
type Diagnostics struct {
	Settings   []Setting
	Metrics    []byte // in the Prometheus text format
	Log        []byte // the last 1,000 lines
	Goroutines []byte // a goroutine profile, as text
}

// Diagnostics describes the master at address. Like the other methods in this file, it needs the
// admin or gateway role.
func (m *Masters) Diagnostics(ctx context.Context, address string) (Diagnostics, error) {
	return m.diagnostics(ctx, address, pb.Admin_GetDiagnostics_FullMethodName, false)
}

// WorkerDiagnostics describes the worker at address.
func (m *Masters) WorkerDiagnostics(ctx context.Context, address string) (Diagnostics, error) {
	return m.diagnostics(ctx, address, pb.Data_GetDiagnostics_FullMethodName, false)
}

// Settings returns the configuration of the master at address.
func (m *Masters) Settings(ctx context.Context, address string) ([]Setting, error) {
	d, err := m.diagnostics(ctx, address, pb.Admin_GetDiagnostics_FullMethodName, true)
	return d.Settings, err
}

// WorkerSettings returns the configuration of the worker at address.
func (m *Masters) WorkerSettings(ctx context.Context, address string) ([]Setting, error) {
	d, err := m.diagnostics(ctx, address, pb.Data_GetDiagnostics_FullMethodName, true)
	return d.Settings, err
}

func (m *Masters) diagnostics(ctx context.Context, address, method string, settingsOnly bool) (Diagnostics, error) {
	reply, err := call(ctx, m, address, m.timeout, func(ctx context.Context, conn host.Conn) (*pb.Diagnostics, error) {
		reply := &pb.Diagnostics{}
		return reply, conn.Invoke(ctx, method, &pb.GetDiagnosticsRequest{SettingsOnly: settingsOnly}, reply)
	})
	if err != nil {
		return Diagnostics{}, dfs.Wrap(err, "get diagnostics", address)
	}

	d := Diagnostics{Metrics: reply.Metrics, Log: reply.Log, Goroutines: reply.Goroutines}
	for _, s := range reply.Settings {
		d.Settings = append(d.Settings, Setting{s.Key, s.Value, s.DefaultValue, s.Doc})
	}
	return d, nil
}
