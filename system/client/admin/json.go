package admin

import (
	"fmt"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// This file has the JSON forms that the command line and the REST API share.

// FileInfo is the JSON form of a file status. Lengths are in bytes, times in RFC 3339, durations in
// Go syntax, the mode in octal and xattr values in base64. CachedBytes is zero unless locations
// were requested, and may be too low if CachedUncertain is set.
type FileInfo struct {
	Path               string            `json:"path"`
	Name               string            `json:"name"`
	Type               string            `json:"type"`
	Length             int64             `json:"length"`
	ID                 uint64            `json:"id"`
	Version            uint64            `json:"version"`
	Completed          bool              `json:"completed"`
	BlockSize          int64             `json:"blockSize"`
	Mode               string            `json:"mode"`
	Owner              string            `json:"owner"`
	Group              string            `json:"group"`
	ModTime            time.Time         `json:"modTime"`
	Persist            string            `json:"persist"`
	MountID            uint64            `json:"mountId"`
	MountPoint         bool              `json:"mountPoint"`
	UfsPath            string            `json:"ufsPath"`
	Pinned             bool              `json:"pinned"`
	ReplicationMin     int32             `json:"replicationMin"`
	ReplicationMax     int32             `json:"replicationMax"`
	ReplicationDurable int32             `json:"replicationDurable"`
	Xattr              map[string][]byte `json:"xattr,omitempty"`
	Fingerprint        string            `json:"fingerprint"`
	CachedBytes        int64             `json:"cachedBytes"`
	CachedUncertain    bool              `json:"cachedUncertain,omitempty"`
	Target             string            `json:"target,omitempty"`     // the path that a symbolic link points to
	AccessTime         *time.Time        `json:"accessTime,omitempty"` // accurate to a day; set only on request
	InSnapshot         bool              `json:"inSnapshot,omitempty"` // it belongs to a dataset snapshot
}

// JobInfo is the JSON form of a job. Started and Finished are null until the job starts or
// finishes.
//
// Found, Done, Unchanged, Failed and Vanished count files, and Done includes Unchanged. A vanished
// file was removed before the job reached it. Bytes includes data that was transferred again by a
// retry. Removed counts the entries deleted from the target of a copy. Tasks counts the unfinished
// tasks.
type JobInfo struct {
	ID         uint64     `json:"id"`
	Kind       string     `json:"kind"`
	State      string     `json:"state"`
	Reason     string     `json:"reason,omitempty"`
	Paths      []string   `json:"paths"`
	Target     string     `json:"target,omitempty"`
	User       string     `json:"user"`
	Created    *time.Time `json:"created"`
	Started    *time.Time `json:"started"`
	Finished   *time.Time `json:"finished"`
	Listed     bool       `json:"listed"` // all directories have been listed, so Found is final
	Found      int64      `json:"found"`
	FoundBytes int64      `json:"foundBytes"`
	Done       int64      `json:"done"`
	Unchanged  int64      `json:"unchanged"`
	Failed     int64      `json:"failed"`
	Vanished   int64      `json:"vanished"`
	Bytes      int64      `json:"bytes"`
	Retries    int64      `json:"retries"`
	Tasks      int32      `json:"tasks"`
	Running    int32      `json:"running"`
	Problems   []string   `json:"problems,omitempty"`
	Removed    int64      `json:"removed"`
	Repaired   int64      `json:"repaired,omitempty"` // differences fixed by check --repair
	Priority   int32      `json:"priority"`
	After      uint64     `json:"after,omitempty"`
	Planned    []string   `json:"planned,omitempty"` // the first actions of a dry run
	MaxRate    int64      `json:"maxRate,omitempty"` // bytes per second
	MaxReqs    int32      `json:"maxRequests,omitempty"`
	LastRetry  string     `json:"lastRetry,omitempty"` // the error behind the latest retry
	Pass       string     `json:"pass,omitempty"`      // of a migration: copy, catch-up, final or cache
	// Snapshot is the dataset snapshot that the job has created or imported.
	Snapshot *SnapshotInfo `json:"snapshot,omitempty"`
}

// PolicyInfo is the JSON form of a policy. An action that the policy does not set is omitted. An
// action set to false is disabled, even if a policy further down the list enables it. Ages are Go
// durations and sizes are bytes.
type PolicyInfo struct {
	Name        string `json:"name"`
	Pattern     string `json:"pattern"`
	OlderThan   string `json:"olderThan,omitempty"`
	YoungerThan string `json:"youngerThan,omitempty"`
	UnreadFor   string `json:"unreadFor,omitempty"`
	ReadWithin  string `json:"readWithin,omitempty"`
	LargerThan  int64  `json:"largerThan,omitempty"`
	SmallerThan int64  `json:"smallerThan,omitempty"`
	Pin         *bool  `json:"pin,omitempty"`
	Replicas    *int32 `json:"replicas,omitempty"`
	Free        *bool  `json:"free,omitempty"`
	Persist     *bool  `json:"persist,omitempty"`
	Expire      *bool  `json:"expire,omitempty"`
	MoveTo      string `json:"moveTo,omitempty"`
}

// MountInfo is the JSON form of an under-store mount. SyncInterval is "auto", "never" or a Go
// duration.
type MountInfo struct {
	Path         string            `json:"path"`
	URI          string            `json:"uri"`
	ID           uint64            `json:"id"`
	ReadOnly     bool              `json:"readOnly"`
	Shared       bool              `json:"shared"`
	SyncInterval string            `json:"syncInterval"`
	Options      map[string]string `json:"options,omitempty"`
	FrozenBy     uint64            `json:"frozenBy,omitempty"` // the migrate job that keeps the mount read-only
}

// DescribeJob returns the JSON form of a job.
func DescribeJob(j *pb.Job) JobInfo {
	at := func(nanos int64) *time.Time {
		if nanos == 0 {
			return nil
		}
		return new(time.Unix(0, nanos).UTC())
	}

	n := j.GetCounts()
	return JobInfo{
		ID: j.Id, Kind: j.GetSpec().GetKind(), State: JobState(j), Reason: j.Reason, Paths: j.GetSpec().GetPaths(),
		Target: j.GetSpec().GetTarget(),
		User:   j.GetOwner().GetUser(), Created: at(j.Created), Started: at(j.Started),
		Finished: at(j.Finished), Listed: j.Listed,
		Found: n.GetFound(), FoundBytes: n.GetFoundBytes(), Done: n.GetDone(), Unchanged: n.GetUnchanged(),
		Failed: n.GetFailed(), Vanished: n.GetVanished(), Bytes: n.GetBytes(),
		Retries: n.GetRetries(), Tasks: j.Tasks, Running: j.Running, Problems: j.Problems, Removed: n.GetRemoved(),
		Repaired: n.GetRepaired(), Planned: j.Planned,
		Priority: j.GetSpec().GetPriority(), After: j.GetSpec().GetAfter(), MaxRate: j.GetSpec().GetMaxRate(),
		MaxReqs:   j.GetSpec().GetMaxRequests(),
		LastRetry: j.LastRetry, Pass: MigrationPass(j), Snapshot: DescribeSnapshotJob(j),
	}
}

// DescribePolicy returns the JSON form of a policy.
func DescribePolicy(p *pb.Policy) PolicyInfo {
	span := func(nanos int64) string {
		if nanos == 0 {
			return ""
		}
		return time.Duration(nanos).String()
	}

	return PolicyInfo{
		Name: p.Name, Pattern: p.Pattern, OlderThan: span(p.OlderNs), YoungerThan: span(p.YoungerNs),
		UnreadFor: span(p.UnreadNs), ReadWithin: span(p.ReadNs), LargerThan: p.LargerBytes,
		SmallerThan: p.SmallerBytes, Pin: p.Pin, Replicas: p.Replicas, Free: p.Free,
		Persist: p.Persist, Expire: p.Expire,
		MoveTo: p.MoveTo,
	}
}

// JobState returns the name of the job's state in lower case.
func JobState(j *pb.Job) string { return strings.ToLower(strings.TrimPrefix(j.State.String(), "JOB_")) }

// DescribeFile converts a status to its JSON form.
func DescribeFile(s *dfs.FileStatus) FileInfo {
	i := FileInfo{
		Path: string(s.Path), Name: s.Name, Type: TypeName(s), Length: s.Length, ID: uint64(s.ID), Version: s.Version,
		Completed: s.Completed, BlockSize: s.BlockSize, Mode: fmt.Sprintf("%04o", s.Mode),
		Owner: s.Owner, Group: s.Group,
		ModTime: s.ModTime, Persist: s.Persist.String(), MountID: uint64(s.MountID), MountPoint: s.MountPoint,
		InSnapshot: s.Snapshot != nil,
		UfsPath:    s.UfsPath, Pinned: s.Pinned,
		ReplicationMin: s.ReplicationMin, ReplicationMax: s.ReplicationMax, ReplicationDurable: s.ReplicationDurable,
		Xattr: s.Xattr, Fingerprint: s.Fingerprint, CachedBytes: s.CachedBytes,
		CachedUncertain: s.CachedUncertain,
		Target:          s.Symlink(),
	}

	if !s.AccessTime.IsZero() {
		i.AccessTime = &s.AccessTime
	}
	return i
}

// SyncText formats an interval in the syntax of --sync.
func SyncText(d time.Duration) string {
	if d == dfs.SyncAuto {
		return "auto"
	}
	if d < 0 {
		return "never"
	}
	return d.String()
}

// TypeName returns "file", "directory", "symlink" or "special".
func TypeName(s *dfs.FileStatus) string {
	switch {
	case s.IsDir():
		return "directory"
	case s.Symlink() != "":
		return "symlink"
	case s.Special() != "":
		return "special"
	}
	return "file"
}

// DescribeMount returns the JSON form of an under-store mount.
func DescribeMount(m Mount) MountInfo {
	return MountInfo{
		string(m.Path), m.URI, uint64(m.ID), m.ReadOnly, m.Shared, SyncText(m.SyncInterval), m.Options, m.FrozenBy,
	}
}
