package rest

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/proto"
)

func (s *server) registerMounts() {
	register(s, route{"GET", "/mounts", "list-mounts", "List the under-store mounts", users, 0, nil}, listMounts)
	register(s,
		route{"POST", "/mounts", "mount", "Mount an under store", superuser, http.StatusCreated, nil}, onPath(mount))
	register(s, route{"PATCH", "/mounts", "update-mount", "Change a mount's settings", superuser, 0, nil},
		onPath(updateMount))
	register(s,
		route{"DELETE", "/mounts", "unmount", "Unmount an under store, which stays unchanged", superuser, 0, nil},
		onPath(func(ctx context.Context, c auth.Caller, p dfs.Path, _ PathParam) (*none, error) {
			return nil, admin.For(c.Client).Unmount(ctx, p)
		}))
}

func listMounts(ctx context.Context, c auth.Caller, _ *none) (*body[[]admin.MountInfo], error) {
	mounts, err := admin.For(c.Client).Mounts(ctx)
	all := []admin.MountInfo{}
	for _, m := range mounts {
		all = append(all, admin.DescribeMount(m))
	}
	return reply(all, err)
}

// MountSettings are the settings of a mount that can be changed.
type MountSettings struct {
	ReadOnly     *bool             `json:"readOnly,omitempty"`
	Shared       *bool             `json:"shared,omitempty" doc:"Let every user access the mount."`
	SyncInterval string            `json:"syncInterval,omitempty" example:"1m" doc:"A Go duration, auto or never."`
	Options      map[string]string `json:"options,omitempty" doc:"The driver's options."`
}

// NewMount describes an under store to mount.
type NewMount struct {
	URI string `json:"uri" minLength:"1" example:"s3://bucket/prefix"`
	MountSettings
}

type mountInput struct {
	PathParam
	Body NewMount
}

func mount(ctx context.Context, c auth.Caller, p dfs.Path, in mountInput) (_ *none, err error) {
	b := in.Body
	m := admin.Mount{
		Path: p, URI: b.URI, ReadOnly: b.ReadOnly != nil && *b.ReadOnly, Shared: b.Shared != nil && *b.Shared,
		Options: b.Options, SyncInterval: dfs.SyncAuto,
	}
	if b.SyncInterval != "" {
		m.SyncInterval, err = dfs.ParseSyncInterval(b.SyncInterval)
		if err != nil {
			return nil, err
		}
	}
	return nil, admin.For(c.Client).Mount(ctx, m)
}

// MountChange is a change to a mount. Omitted fields and options keep their values.
type MountChange struct {
	MountSettings
	UnsetOptions []string `json:"unsetOptions,omitempty"`
}

type updateMountInput struct {
	PathParam
	Body MountChange
}

func updateMount(ctx context.Context, c auth.Caller, p dfs.Path, in updateMountInput) (*none, error) {
	b := in.Body
	u := admin.MountUpdate{SetOptions: b.Options, UnsetOptions: b.UnsetOptions, ReadOnly: b.ReadOnly, Shared: b.Shared}
	if b.SyncInterval != "" {
		d, err := dfs.ParseSyncInterval(b.SyncInterval)
		u.SyncInterval = &d
		if err != nil {
			return nil, err
		}
	}
	return nil, admin.For(c.Client).UpdateMount(ctx, p, u)
}

func (s *server) registerJobs() {
	register(s, route{"GET", "/jobs", "list-jobs", "List the caller's jobs, newest first", users, 0, nil}, listJobs)
	register(s, route{"POST", "/jobs", "submit-job", "Submit a job", users, http.StatusCreated, nil}, submitJob)
	register(s, route{"GET", "/jobs/{id}", "get-job", "Get the state of a job", users, 0, nil},
		func(ctx context.Context, c auth.Caller, in *JobParam) (*body[admin.JobInfo], error) {
			return replyJob(admin.For(c.Client).Job(ctx, uint64(in.ID)))
		})

	register(s, route{"POST", "/jobs/{id}/{action}", "control-job", "Pause, resume or cancel a job", users, 0, nil},
		func(ctx context.Context, c auth.Caller, in *controlInput) (*body[admin.JobInfo], error) {
			action := proto.ControlJobRequest_Action(proto.ControlJobRequest_Action_value[strings.ToUpper(in.Action)])
			return replyJob(admin.For(c.Client).ControlJob(ctx, uint64(in.ID), action))
		})
}

// JobParam names a job.
type JobParam struct {
	ID int64 `path:"id" minimum:"1"`
}

type controlInput struct {
	JobParam
	Action string `path:"action" enum:"pause,resume,cancel"`
}

func replyJob(j *proto.Job, err error) (*body[admin.JobInfo], error) {
	if err != nil {
		return nil, err
	}
	return reply(admin.DescribeJob(j), nil)
}

type listJobsInput struct {
	PageParams
	Finished bool `query:"finished" doc:"List the finished jobs instead of the active ones."`
}

func listJobs(ctx context.Context, c auth.Caller, in *listJobsInput) (*body[Page[admin.JobInfo]], error) {
	before, err := strconv.ParseUint(in.After, 10, 64)
	if in.After != "" && err != nil {
		return nil, dfs.Errorf(dfs.InvalidArgument, "read after", in.After,
			"want the value of next in the previous page")
	}

	page := Page[admin.JobInfo]{Items: []admin.JobInfo{}}
	for j, err := range admin.For(c.Client).Jobs(ctx, in.Finished) {
		if err != nil {
			return nil, err
		}
		if (in.After == "" || j.Id < before) &&
			!page.add(admin.DescribeJob(j), strconv.FormatUint(j.Id, 10), in.Limit) {
			break
		}
	}
	return reply(page, nil)
}

// NewJob describes a job to submit. The fields are the flags of the commands that submit jobs.
type NewJob struct {
	Kind           string   `json:"kind" enum:"load,free,persist,replicate,copy,move,check,remove,setattr"`
	Paths          []string `json:"paths" minItems:"1" maxItems:"1000" nullable:"false"`
	Target         string   `json:"target,omitempty" doc:"For copy and move, the new path of the source."`
	Replicas       int32    `json:"replicas,omitempty" minimum:"0" maximum:"1000"`
	Priority       int32    `json:"priority,omitempty" minimum:"-1" maximum:"1"`
	After          int64    `json:"after,omitempty" minimum:"0" doc:"A job that must succeed first."`
	MaxRate        int64    `json:"maxRate,omitempty" minimum:"0" doc:"In bytes per second."`
	MaxRequests    int32    `json:"maxRequests,omitempty" minimum:"0" doc:"Under-store requests per second."`
	Inventory      string   `json:"inventory,omitempty"`
	MetadataOnly   bool     `json:"metadataOnly,omitempty"`
	DryRun         bool     `json:"dryRun,omitempty"`
	Force          bool     `json:"force,omitempty"`
	Delete         bool     `json:"delete,omitempty"`
	Verify         bool     `json:"verify,omitempty"`
	Repair         bool     `json:"repair,omitempty"`
	Data           bool     `json:"data,omitempty"`
	SkipUnmappable bool     `json:"skipUnmappable,omitempty"`

	Attributes *Attributes `json:"attributes,omitempty" doc:"For setattr, the changes to everything in the trees."`
}

func submitJob(ctx context.Context, c auth.Caller, in *body[NewJob]) (*body[admin.JobInfo], error) {
	j := in.Body
	var attributes *proto.SetAttribute
	if j.Attributes != nil {
		a := j.Attributes.parse()
		a.Recursive = true
		attributes = admin.JobAttributes(a)
	}

	return replyJob(admin.For(c.Client).SubmitJob(ctx, &proto.JobSpec{
		Kind: j.Kind, Paths: j.Paths, Target: j.Target, Replicas: j.Replicas, Priority: j.Priority,
		After:   uint64(j.After),
		MaxRate: j.MaxRate, MaxRequests: j.MaxRequests, Inventory: j.Inventory, MetadataOnly: j.MetadataOnly,
		DryRun: j.DryRun, Force: j.Force, Delete: j.Delete, Verify: j.Verify, Repair: j.Repair, Data: j.Data,
		SkipUnmappable: j.SkipUnmappable, Attributes: attributes,
	}))
}

func (s *server) registerPolicies() {
	register(s, route{"GET", "/policies", "list-policies", "List the policies in order of precedence", users, 0, nil},
		func(ctx context.Context, c auth.Caller, _ *none) (*body[[]admin.PolicyInfo], error) {
			return replyPolicies(admin.For(c.Client).Policies(ctx))
		})
	register(s,
		route{"POST", "/policies", "put-policy", "Add a policy, or replace the one with its name", superuser, 0, nil},
		putPolicy)
	register(s, route{"DELETE", "/policies/{name}", "remove-policy", "Remove a policy", superuser, 0, nil},
		func(ctx context.Context, c auth.Caller, in *policyParam) (*body[[]admin.PolicyInfo], error) {
			return replyPolicies(admin.For(c.Client).RemovePolicy(ctx, in.Name))
		})
}

type policyParam struct {
	Name string `path:"name" pattern:"^[!-~]+$"`
}

func replyPolicies(set *proto.PolicySet, err error) (*body[[]admin.PolicyInfo], error) {
	all := []admin.PolicyInfo{}
	for _, p := range set.GetPolicies() {
		all = append(all, admin.DescribePolicy(p))
	}
	return reply(all, err)
}

type policyInput struct {
	Before string `query:"before" doc:"The policy ahead of which to put this one. The default is the end of the list."`
	Body   admin.PolicyInfo
}

func putPolicy(ctx context.Context, c auth.Caller, in *policyInput) (*body[[]admin.PolicyInfo], error) {
	var errs []error
	age := func(field, text string) int64 {
		d, err := parseDuration(field, text)
		errs = append(errs, err)
		return int64(d)
	}

	b := in.Body
	p := &proto.Policy{
		Name: b.Name, Pattern: b.Pattern, OlderNs: age("olderThan", b.OlderThan),
		YoungerNs: age("youngerThan", b.YoungerThan),
		UnreadNs:  age("unreadFor", b.UnreadFor), ReadNs: age("readWithin", b.ReadWithin), LargerBytes: b.LargerThan,
		SmallerBytes: b.SmallerThan, Pin: b.Pin, Replicas: b.Replicas, Free: b.Free,
		Persist: b.Persist, Expire: b.Expire, MoveTo: b.MoveTo,
	}

	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	return replyPolicies(admin.For(c.Client).PutPolicy(ctx, p, in.Before))
}
