package ufs_test

import (
	"context"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"iter"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// The tests in this file call every method that can send a request, and check that none escapes a
// wrapper. A new method is held to the strictest rules until it is added to one of these lists.
var (
	// reads are the methods that ReadOnly allows.
	reads = []string{
		"Stat", "StatAs", "List", "ListKeys", "Open", "OpenVersion", "Tags", "KeepsVersions", "FindVersions",
		"VersionStorage", "ID", "Ancestors", "HasWriter",
	}
	// notRepeated are the methods that Retry calls only once. HasWriter and Sweep return no error.
	notRepeated = []string{"BeginUpload", "PutPart", "Symlink", "HasWriter", "Sweep"}
	// sentDuringOutage are the methods that the circuit breaker does not stop.
	sentDuringOutage = []string{"Create", "HasWriter"}
	// unlimitedSteps are the methods of a Writer that Throttle does not delay.
	unlimitedSteps = []string{"Prepare", "Commit"}
)

// forEachRequest runs check in virtual time for each method that takes a context, in every
// interface of a store. It reads the package's source, so that it also finds a new interface.
func forEachRequest(t *testing.T, check func(t *testing.T, v *hosttest.Virtual, method string)) {
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}

	var methods []string
	for _, name := range files {
		if !strings.HasSuffix(name, "_test.go") {
			methods = append(methods, requestsIn(t, name)...)
		}
	}
	if !slices.Contains(methods, "Stat") || !slices.Contains(methods, "SetAttr") {
		t.Fatalf("found only the methods %v", methods)
	}

	for _, method := range methods {
		t.Run(method, func(t *testing.T) {
			if !reflect.ValueOf(&recorder{}).MethodByName(method).IsValid() {
				t.Fatal("add the method to recorder")
			}
			if !reflect.ValueOf(ufs.Final(&recorder{})).MethodByName(method).IsValid() {
				t.Fatal("add the method to wrapper")
			}
			virtual(t, func(v *hosttest.Virtual) { check(t, v, method) })
		})
	}
}

// requestsIn returns the methods that take a context in the store interfaces of a source file.
func requestsIn(t *testing.T, name string) (methods []string) {
	file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}

	for node := range ast.Preorder(file) {
		spec, ok := node.(*ast.TypeSpec)
		if !ok || !spec.Name.IsExported() || spec.Name.Name == "Writer" || spec.Name.Name == "Source" {
			continue
		}
		declared, ok := spec.Type.(*ast.InterfaceType)
		if !ok {
			continue
		}

		for _, method := range declared.Methods.List {
			if strings.Contains(types.ExprString(method.Type), "context.Context") {
				methods = append(methods, method.Names[0].Name)
			}
		}
	}
	return methods
}

// invoke calls a method of a store or a writer with minimal arguments, and returns its error. It
// finishes the listing, reader or writer that the method returns.
func invoke(receiver any, method string) (err error) {
	f := reflect.ValueOf(receiver).MethodByName(method)
	var args []reflect.Value
	for in := range f.Type().Ins() {
		switch {
		case in == reflect.TypeFor[context.Context]():
			args = append(args, reflect.ValueOf(context.Background()))
		case in.Kind() == reflect.Slice:
			args = append(args, reflect.MakeSlice(in, 1, 1))
		default:
			args = append(args, reflect.Zero(in))
		}
	}

	for _, result := range f.Call(args) {
		switch result := result.Interface().(type) {
		case error:
			err = result
		case iter.Seq2[ufs.Entry, error]:
			for _, listErr := range result {
				err = listErr
			}
		case io.ReadCloser:
			err = result.Close()
		case ufs.Writer:
			result.Abort()
		}
	}
	return err
}

// TestEveryRequestIsCounted checks that Metrics counts each method once.
func TestEveryRequestIsCounted(t *testing.T) {
	forEachRequest(t, func(t *testing.T, v *hosttest.Virtual, method string) {
		var c ufs.Counters
		driver := &recorder{}
		err := invoke(ufs.Metrics(v, driver, &c), method)

		var counted int64
		for _, op := range c.Snapshot() {
			counted += op.Calls
		}
		if err != nil || counted != 1 || driver.calls != 1 {
			t.Errorf("%d of %d calls were counted: %v", counted, driver.calls, err)
		}
	})
}

// TestEveryRequestIsLimited checks that each method costs one request of Throttle's limit.
func TestEveryRequestIsLimited(t *testing.T) {
	forEachRequest(t, func(t *testing.T, v *hosttest.Virtual, method string) {
		s := ufs.Throttle(v, &recorder{}, ufs.ThrottleOptions{RequestsPerSecond: 1})
		wantLimited(t, v, s, method)
	})
}

// wantLimited checks that, once a limit of one unit per second has no burst left, a call of the
// method takes one second.
func wantLimited(t *testing.T, v *hosttest.Virtual, receiver any, method string) {
	for range 3 {
		_ = invoke(receiver, method)
	}

	began := v.Now()
	err := invoke(receiver, method)
	if took := v.Now().Sub(began).Round(time.Millisecond); err != nil || took != time.Second {
		t.Errorf("%s took %v: %v", method, took, err)
	}
}

// TestEveryRequestIsRetried checks that Retry overcomes one failure of each method, unless the
// method must not be repeated.
func TestEveryRequestIsRetried(t *testing.T) {
	forEachRequest(t, func(t *testing.T, v *hosttest.Virtual, method string) {
		driver := &recorder{failures: 1}
		err := invoke(ufs.Retry(v, driver, ufs.RetryOptions{}), method)

		if slices.Contains(notRepeated, method) {
			if driver.calls != 1 {
				t.Errorf("it was called %d times", driver.calls)
			}
		} else if err != nil || driver.calls < 2 {
			t.Errorf("after %d calls: %v", driver.calls, err)
		}
	})
}

// TestEveryRequestHeedsOutage checks that no method reaches a store that is away, and that Final
// converts the error.
func TestEveryRequestHeedsOutage(t *testing.T) {
	forEachRequest(t, func(t *testing.T, v *hosttest.Virtual, method string) {
		driver := &recorder{failures: 1000}
		s := ufs.Final(ufs.Retry(v, driver, ufs.RetryOptions{ProbeInterval: time.Hour}))
		defer s.Close()

		_ = invoke(s, "Stat")
		_ = v.Sleep(context.Background(), time.Second) // The probe fails meanwhile.

		driver.calls = 0
		err := invoke(s, method)
		if sent := driver.calls > 0; sent != slices.Contains(sentDuringOutage, method) {
			t.Errorf("the store received %d calls", driver.calls)
		}
		if dfs.IsKind(err, dfs.Unavailable) {
			t.Errorf("the error was not converted: %v", err)
		}
	})
}

// TestEveryChangeIsRefused checks that only reads pass ReadOnly.
func TestEveryChangeIsRefused(t *testing.T) {
	forEachRequest(t, func(t *testing.T, _ *hosttest.Virtual, method string) {
		driver := &recorder{}
		err := invoke(ufs.ReadOnly(driver), method)
		if sent := driver.calls > 0; sent != slices.Contains(reads, method) {
			t.Errorf("the store received %d calls: %v", driver.calls, err)
		}
	})
}

// expiringSource replaces its store whenever it is refreshed.
type expiringSource struct{ current ufs.Store }

func (s *expiringSource) Current() ufs.Store      { return s.current }
func (s *expiringSource) Refresh(context.Context) { s.current = &recorder{} }
func (s *expiringSource) Close() error            { return nil }

// TestEveryRequestIsFollowed checks that Follow refreshes its source before it chooses the store.
func TestEveryRequestIsFollowed(t *testing.T) {
	forEachRequest(t, func(t *testing.T, _ *hosttest.Virtual, method string) {
		expired := &recorder{failures: 1}
		err := invoke(ufs.Follow(&expiringSource{expired}), method)
		if err != nil || expired.calls > 0 {
			t.Errorf("the replaced store received %d calls: %v", expired.calls, err)
		}
	})
}

// TestEveryStepIsIntercepted checks that each method of a Writer is limited and retried, and that
// its error is counted and converted.
func TestEveryStepIsIntercepted(t *testing.T) {
	for m := range reflect.TypeFor[ufs.Writer]().Methods() {
		if m.Name == "Abort" {
			continue
		}

		virtual(t, func(v *hosttest.Virtual) {
			driver := &recorder{}
			create := func(s ufs.Store, failures int) ufs.Writer {
				w, _ := s.Create(context.Background(), "o", ufs.CreateOptions{})
				driver.failures = failures
				return w
			}

			if !slices.Contains(unlimitedSteps, m.Name) {
				limits := ufs.ThrottleOptions{RequestsPerSecond: 1, BytesPerSecond: 1}
				wantLimited(t, v, create(ufs.Throttle(v, driver, limits), 0), m.Name)
			}

			if err := invoke(create(ufs.Retry(v, driver, ufs.RetryOptions{}), 1), m.Name); err != nil {
				t.Errorf("%s was not retried: %v", m.Name, err)
			}

			var c ufs.Counters
			w := create(ufs.Final(ufs.Metrics(v, driver, &c)), 1)
			err := invoke(w, m.Name)
			w.Abort()

			counted := c.Snapshot()[ufs.OpWrite].Errors
			if !dfs.IsKind(err, dfs.StoreUnavailable) || counted[dfs.Unavailable] != 1 {
				t.Errorf("%s returned %v, and the counted errors are %v", m.Name, err, counted)
			}
		})
	}
}

// TestAsFollowsDriver checks that a wrapper does not lend a driver an interface that it lacks.
func TestAsFollowsDriver(t *testing.T) {
	plain := struct{ ufs.Store }{&recorder{}}
	if _, ok := ufs.As[ufs.AttrSetter](ufs.Final(plain)); ok || ufs.IsPOSIX(ufs.Final(plain)) {
		t.Error("a wrapped store has more interfaces than its driver")
	}
}

// TestLostSymlinkIsUncertain checks that the caller learns that a link may have been created.
func TestLostSymlinkIsUncertain(t *testing.T) {
	err := ufs.Symlink(t.Context(), ufs.Final(&recorder{failures: 1}), "link", "target", ufs.Attributes{})
	if !dfs.IsKind(err, dfs.StoreUnavailable) || !errors.Is(err, ufs.ErrOutcomeUnknown) {
		t.Errorf("got %v", err)
	}
}

// TestWrappersDoNotAllocate checks that the most frequent calls cost no allocation.
func TestWrappersDoNotAllocate(t *testing.T) { testenv.Virtual(t, testWrappersDoNotAllocate) }

func testWrappersDoNotAllocate(t *testing.T) {
	h := host.NewReal()
	s := ufs.Metrics(h, &recorder{}, &ufs.Counters{})
	s = ufs.Final(ufs.Retry(h, ufs.Throttle(h, s, ufs.ThrottleOptions{}), ufs.RetryOptions{}))

	ctx := t.Context()
	r, _ := s.Open(ctx, "o", 0, 1)
	w, _ := s.Create(ctx, "o", ufs.CreateOptions{})
	p := make([]byte, 1)

	for name, call := range map[string]func(){
		"Stat":  func() { _, _ = s.Stat(ctx, "o") },
		"Read":  func() { _, _ = r.Read(p) },
		"Write": func() { _, _ = w.Write(p) },
	} {
		if n := testing.AllocsPerRun(100, call); n > 0 {
			t.Errorf("%s allocates %v times", name, n)
		}
	}
}
