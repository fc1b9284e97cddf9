package restore

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/jobmaster"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// kinds lists the kinds of held order. A cursor is an index into it, followed by a position.
var kinds = []string{"job", "policy", "interrupted", "persist", "access"}

const (
	slowPageSize = 16 // replaces pageSize if each record takes a request to an under store
	pathsShown   = 3  // of one job
)

// pageSize is the number of records that one page examines.
var pageSize = host.NewLimit("restore.pageSize", 256, 1)

// Review lists, releases and discards held orders. It is safe for concurrent use.
type Review struct {
	*leadership.Epoch
	jobs   *jobmaster.Service
	stores *understore.Manager

	// checked is the last empty page that Problems has seen. Nothing is held before its cursor.
	checked atomic.Pointer[proto.HeldOrdersResponse]
}

// NewReview returns the Review of a leadership epoch.
func NewReview(epoch *leadership.Epoch, jobs *jobmaster.Service, stores *understore.Manager) *Review {
	return &Review{Epoch: epoch, jobs: jobs, stores: stores}
}

// order is a held order. end releases or discards it, and need not wait for the journal.
type order struct {
	name, detail string
	end          func(release bool) error
}

// Page applies the request's action to one page of the selected orders, and returns them. An order
// for which the action fails stays held, and has an error.
func (r *Review) Page(ctx context.Context, req *proto.HeldOrdersRequest) (*proto.HeldOrdersResponse, error) {
	at, from, err := parseRequest(req)
	if err != nil {
		return nil, err
	}

	if err := r.ReadIndex.Wait(ctx); err != nil {
		return nil, err
	}

	orders, next, err := r.find(ctx, kinds[at], from, req.Action)
	if err != nil {
		return nil, err
	}

	page := &proto.HeldOrdersResponse{}
	if next != "" {
		page.Cursor = append([]byte{byte(at)}, next...)
	} else if req.Kind == "" && at+1 < len(kinds) {
		page.Cursor = []byte{byte(at + 1)}
	}

	for _, o := range orders {
		if req.Name != "" && !strings.HasPrefix(o.name+"/", strings.TrimSuffix(req.Name, "/")+"/") {
			continue
		}

		held := &proto.HeldOrder{Kind: kinds[at], Name: o.name, Detail: o.detail}
		if req.Action != proto.HeldOrdersRequest_LIST {
			held.Error = rpc.ErrorToProto(o.end(req.Action == proto.HeldOrdersRequest_RELEASE))
		}
		page.Orders = append(page.Orders, held)
	}

	if req.Action == proto.HeldOrdersRequest_LIST {
		return page, nil
	}
	return page, r.Evaluator.AwaitApplied(ctx)
}

// parseRequest returns the index of the kind and the position at which a request begins.
func parseRequest(req *proto.HeldOrdersRequest) (at int, from string, err error) {
	const op = "review held orders"
	if _, known := proto.HeldOrdersRequest_Action_name[int32(req.Action)]; !known {
		return 0, "", dfs.Errorf(dfs.UnsupportedFeature, op, "", "unknown action %d: upgrade the masters", req.Action)
	}

	at = slices.Index(kinds, cmp.Or(req.Kind, kinds[0]))
	if len(req.Cursor) > 0 {
		at = int(req.Cursor[0])
		from = string(req.Cursor[1:])
	}
	if at < 0 || at >= len(kinds) {
		return 0, "", dfs.Errorf(dfs.InvalidArgument, op, req.Kind, "there is no such kind of order: want one of %s",
			strings.Join(kinds, ", "))
	}
	return at, from, nil
}

// find returns one page of the orders of a kind, and the position of the next page or "".
func (r *Review) find(
	ctx context.Context, kind, from string, action proto.HeldOrdersRequest_Action,
) ([]order, string, error) {
	switch {
	case kind == "job":
		return r.findJobs(ctx, from)
	case kind == "policy":
		orders, err := r.findPolicies(ctx)
		return orders, "", err
	case kind == "interrupted":
		return r.findInterrupted(ctx, from)
	case kind == "access":
		return r.findEntries(ctx, from)
	case action == proto.HeldOrdersRequest_DISCARD:
		return r.findFiles(ctx, from, slowPageSize)
	}
	return r.findFiles(ctx, from, pageSize.On(r.Host))
}

func (r *Review) findJobs(ctx context.Context, from string) (orders []order, next string, err error) {
	before, _ := strconv.ParseUint(from, 10, 64) // 0 starts at the newest job.
	var held []*proto.Job
	var more bool
	err = r.jobs.With(ctx, func(_ time.Time, s *job.Scheduler) error {
		held, more = s.List(false, before, pageSize.On(r.Host), (*proto.Job).GetHeld)
		return nil
	})

	for _, j := range held {
		end := func(release bool) error {
			return r.jobs.With(ctx, func(now time.Time, s *job.Scheduler) error {
				if release {
					return s.Release(j.Id)
				}
				_, err := s.Control(now, j.Id, proto.ControlJobRequest_CANCEL)
				return err
			})
		}
		orders = append(orders, order{fmt.Sprint(j.Id), describeJob(j), end})
	}

	if more {
		next = orders[len(orders)-1].name
	}
	return orders, next, err
}

func describeJob(j *proto.Job) string {
	paths := j.Spec.Paths
	text := j.Spec.Kind + " " + strings.Join(paths[:min(len(paths), pathsShown)], " ")
	if len(paths) > pathsShown {
		text += " ..."
	}
	if j.Spec.Target != "" {
		text += " to " + j.Spec.Target
	}
	if j.Spec.Delete {
		text += " and delete other files there"
	}
	return text + ", submitted by " + j.Owner.GetUser()
}

func (r *Review) findPolicies(ctx context.Context) (orders []order, err error) {
	var all []*proto.Policy
	err = r.jobs.With(ctx, func(_ time.Time, s *job.Scheduler) error {
		all = s.Policies().Policies
		return nil
	})

	for _, p := range all {
		end := func(release bool) error {
			return r.jobs.With(ctx, func(now time.Time, s *job.Scheduler) error {
				if release {
					return s.ReleasePolicy(now, p.Name)
				}
				return s.RemovePolicy(now, p.Name)
			})
		}

		if p.Held {
			p.Held = false // Describe this copy as it would act.
			orders = append(orders, order{p.Name, p.Pattern + ": " + job.DescribeActions(p), end})
		}
	}
	return orders, err
}

func (r *Review) findInterrupted(ctx context.Context, from string) (orders []order, next string, err error) {
	page := pageSize.On(r.Host)
	changes, err := r.State.InterruptedChanges(from, page+1)
	if len(changes) > page {
		next = string(changes[page].Path)
		changes = changes[:page]
	}

	for _, c := range changes {
		detail := c.Detail + " was in progress and is never continued: check the under store"
		end := func(bool) error { return r.Evaluator.DropInterrupted(ctx, c.Path) }
		orders = append(orders, order{string(c.Path), detail, end})
	}
	return orders, next, err
}

func (r *Review) findFiles(ctx context.Context, from string, limit int) ([]order, string, error) {
	files, next, err := r.State.HeldFiles([]byte(from), limit)

	var orders []order
	for _, f := range files {
		modified := f.Inode.ModTime.UTC()
		detail := fmt.Sprintf("write %d bytes from %s to the under store",
			f.Inode.Length, modified.Format(time.RFC3339))
		detail += fmt.Sprintf("; if discarded, an object at this path is shown with mode %04o, owner %s:%s",
			f.Inode.Mode, f.Inode.Owner, f.Inode.Group)

		end := func(release bool) error {
			if !release {
				if err := r.adoptStored(ctx, f); err != nil {
					return err
				}
			}
			_, err := r.Evaluator.EndHold(ctx, f.Inode.ID, release)
			return err
		}
		orders = append(orders, order{string(f.Path), detail, end})
	}
	return orders, string(next), err
}

// adoptStored replaces the unpersisted content of f with the under store's, if the store has any.
func (r *Review) adoptStored(ctx context.Context, f namespace.File) error {
	lock, err := r.Evaluator.LockPaths(ctx, f.Path)
	if err != nil {
		return err
	}
	defer lock.Unlock()

	at, err := r.stores.Locate(ctx, f.Path)
	if err != nil || at.Store == nil {
		return err
	}
	if err := r.stores.LoadStoredContent(ctx, lock, at, f.Inode); !understore.IsAbsent(err) {
		return err
	}
	return nil
}

func (r *Review) findEntries(ctx context.Context, from string) (orders []order, next string, err error) {
	first, _ := strconv.ParseUint(from, 10, 64)
	page := pageSize.On(r.Host)
	entries, err := r.State.HeldEntries(dfs.InodeID(first), page+1)
	if len(entries) > page {
		next = fmt.Sprint(uint64(entries[page].Inode.ID))
		entries = entries[:page]
	}

	for _, f := range entries {
		what := "file"
		if f.Inode.IsDir() {
			what = "directory"
		}
		detail := fmt.Sprintf("open this %s, which may have been private, with %s",
			what, namespace.DescribeHeld(f.Inode))

		end := func(release bool) error {
			if release {
				if err := r.openTree(ctx, f); err != nil {
					return err
				}
			}
			_, err := r.Evaluator.EndHeldAccess(ctx, f.Inode.ID)
			return err
		}
		orders = append(orders, order{string(f.Path), detail, end})
	}
	return orders, next, err
}

// openTree gives a held entry and its descendants their usual permissions.
func (r *Review) openTree(ctx context.Context, top namespace.File) error {
	return r.Walk(ctx, top.Path, func(p dfs.Path, n *inodestore.Inode) error {
		if p == top.Path && n.ID != top.Inode.ID {
			return dfs.Errorf(dfs.Stale, "release", string(p), "it was renamed meanwhile: try again")
		}
		if n.MountID != 0 {
			return leadership.ErrSkip
		}

		_, err := r.Evaluator.OpenHeld(ctx, top.Inode.ID, namespace.File{Path: p, Inode: n})
		if err != nil || !n.IsDir() {
			return err
		}
		return r.Evaluator.AwaitApplied(ctx) // The walk must see all that was loaded while n was closed.
	})
}

// Problems reports whether any order is held. If ctx ends, the next call continues the search.
func (r *Review) Problems(ctx context.Context) []string {
	if r.State.Identity().BaseVersion == 0 { // The cluster is in its first generation.
		return nil
	}

	// Any sync can hold an entry, so the search below could have passed it.
	if entries, err := r.State.HeldEntries(0, 1); err == nil && len(entries) > 0 {
		return []string{fmt.Sprintf("entries that may have been private before a restore or recovery are closed to "+
			"users, such as %s: review them and any held orders with 'forebay admin held ls', and release or "+
			"discard them", entries[0].Path)}
	}

	for last := r.checked.Load(); last == nil || len(last.Cursor) > 0; last = r.checked.Load() {
		page, err := r.Page(ctx, &proto.HeldOrdersRequest{Cursor: last.GetCursor()})
		if err != nil {
			return []string{"cannot search for held orders: " + err.Error()}
		}
		if len(page.Orders) > 0 {
			o := page.Orders[0]
			return []string{fmt.Sprintf("orders from before a restore or recovery are held, such as %s %s (%s): "+
				"review them with 'forebay admin held ls', and release or discard them", o.Kind, o.Name, o.Detail)}
		}
		r.checked.CompareAndSwap(last, page)
	}
	return nil
}

// searchAgain makes Problems start from the beginning, because another order is held now.
func (r *Review) searchAgain() { r.checked.Store(&proto.HeldOrdersResponse{Cursor: []byte{0}}) }
