package ufstest

import (
	"context"
	"fmt"
	"iter"
	"runtime"
	"sync"

	"github.com/forebay/forebay/system/ufs"
)

// Result is the outcome of one case of the suite. It has passed if it has no other fields than
// Case.
type Result struct {
	Case          string   `json:"case"`
	Failures      []string `json:"failures,omitempty"`
	NotApplicable string   `json:"notApplicable,omitempty"` // the reason
}

// maxFailures limits Result.Failures.
const maxFailures = 10

// Check runs the suite outside of a test, and yields the outcome of each case until ctx ends. open
// must return a new, empty store for the named case, which Check closes.
func Check(ctx context.Context, open func(name string) (ufs.Store, error), o Options) iter.Seq[Result] {
	return func(yield func(Result) bool) {
		for _, c := range cases {
			r := &recorder{ctx: ctx, Result: Result{Case: c.name}}
			var running sync.WaitGroup
			running.Go(func() { // Fatal ends this goroutine.
				s, err := open(c.name)
				if err != nil {
					r.Fatal(err)
				}
				r.NotApplicable = c.runOn(r, s, o)
			})

			running.Wait()
			if ctx.Err() != nil || !yield(r.Result) {
				return
			}
		}
	}
}

// recorder implements TB.
type recorder struct {
	ctx context.Context
	mu  sync.Mutex
	Result
}

func (r *recorder) Context() context.Context { return r.ctx }
func (r *recorder) Helper()                  {}
func (r *recorder) Error(args ...any)        { r.Errorf("%s", fmt.Sprint(args...)) }
func (r *recorder) Fatal(args ...any)        { r.Fatalf("%s", fmt.Sprint(args...)) }

func (r *recorder) Errorf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.Failures) < maxFailures {
		r.Failures = append(r.Failures, fmt.Sprintf("%.600s", fmt.Sprintf(format, args...)))
	}
}

func (r *recorder) Fatalf(format string, args ...any) {
	r.Errorf(format, args...)
	runtime.Goexit()
}

// OptionsFor derives the suite's options from the interfaces that s implements. They assume that an
// object store under test uses the minimum part_size.
func OptionsFor(s ufs.Store) Options {
	posix := ufs.IsPOSIX(s)
	return Options{
		BigObjectBytes: 11 << 20, NoAttributes: !posix, NoFileAsDirectory: !posix,
		NotFoundBelowFile: ufs.Supports[ufs.Hierarchical](s),
	}
}
