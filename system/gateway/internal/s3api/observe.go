package s3api

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/gofiber/fiber/v3"

	"github.com/forebay/forebay/system/tracing"
)

// Keys of a request's local values.
const (
	actionKey = "forebay-action" // the operation's name
	traceKey  = "forebay-trace"  // a context with the request's span
)

// observe counts and traces requests. The body of a download is sent after it returns.
func (b *store) observe(c fiber.Ctx) error {
	began := time.Now()
	ctx, span := tracing.Begin(b.ctx, b.Tracer, "S3", c.Get(tracing.Header))
	c.Locals(traceKey, ctx)

	err := c.Next()
	status := c.Response().StatusCode()
	failure := err
	if refusal := (*fiber.Error)(nil); errors.As(err, &refusal) {
		status = refusal.Code
	} else if err != nil {
		status = fiber.StatusInternalServerError
	} else if status >= fiber.StatusInternalServerError {
		failure = errors.New(strconv.Itoa(status))
	}

	action, _ := c.Locals(actionKey).(string)
	action = cmp.Or(action, "other")
	b.Requests.Observe(action, strconv.Itoa(status), time.Since(began))
	span.SetName("S3 " + action)
	span.End(failure)
	return err
}

// requestContext returns the context for serving a request, given the one that versitygw passes.
func (b *store) requestContext(request context.Context) context.Context {
	if ctx, ok := request.Value(traceKey).(context.Context); ok {
		return ctx
	}
	return b.ctx
}

// actionNamer implements versitygw's metrics.Manager, which is how versitygw reports the operation
// that it has recognized.
type actionNamer struct{}

// Send saves the name of a request's operation.
func (actionNamer) Send(c fiber.Ctx, _ error, action string, _ int64, _ int) {
	if name, known := strings.CutPrefix(action, "s3_"); known {
		c.Locals(actionKey, name)
	}
}

// SendWithBucket does nothing. Only versitygw's RDMA routes call it, and they are off.
func (actionNamer) SendWithBucket(fiber.Ctx, error, string, int64, int, string) {}

// Close does nothing.
func (actionNamer) Close() {}
