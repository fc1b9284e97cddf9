package s3api

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/gofiber/fiber/v3"
	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"

	"github.com/forebay/forebay/system/gateway/internal/object"
)

// Keys of a request's local values. At most one is set.
const (
	encodedBodyKey = "forebay-encoded-body" // an *encodedBody
	plainLengthKey = "forebay-plain-length" // the Content-Length of any other body
)

// preparePayload selects the reader for a request's body by the type of its payload, and refuses
// the types that the gateway does not support.
func preparePayload(c fiber.Ctx) error {
	payload := c.Get("X-Amz-Content-Sha256")
	presigned := utils.IsPresignedURLAuth(c)
	body := c.Request().BodyStream()
	if body == nil {
		body = http.NoBody
	}

	switch {
	case utils.IsStreamingPayload(payload) && !presigned:
		return serveEncoded(c, &encodedBody{r: body})
	case strings.HasPrefix(payload, "STREAMING-"):
		return refuse(c, notImplemented("the payload type "+payload+" in this request"))
	case presigned && payload != "" && !utils.IsSpecialPayload(payload):
		hashed, err := utils.NewHashReader(body, payload, utils.HashTypeSha256Hex)
		if err != nil {
			return err
		}
		utils.ContextKeyBodyReader.Set(c, hashed)
	}

	c.Locals(plainLengthKey, int64(c.Request().Header.ContentLength()))
	return c.Next()
}

// serveEncoded serves a request whose body is in the aws-chunked encoding.
func serveEncoded(c fiber.Ctx, body *encodedBody) error {
	c.Locals(encodedBodyKey, body)
	utils.ContextKeyBodyReader.Set(c, body)
	if err := c.Next(); err != nil {
		return err
	}

	// Read the end of the HTTP body too, so that the client can reuse the connection.
	if hasOpenBody(c.Request()) && body.err == nil && c.Response().StatusCode() == fiber.StatusOK {
		if n, err := body.r.Read(make([]byte, 1)); n == 0 && errors.Is(err, io.EOF) {
			return c.Request().CloseBodyStream()
		}
	}
	return nil
}

// hasOpenBody reports whether a request has a body of unknown length that may have unread bytes.
func hasOpenBody(r *fasthttp.Request) bool {
	return r.Header.ContentLength() == -1 && r.IsBodyStream()
}

// closeAfterOpenBody wraps the server's handler, so that a connection is reused only after a whole
// request. versitygw does that for bodies of known length.
func closeAfterOpenBody(next fasthttp.RequestHandler) fasthttp.RequestHandler {
	return func(ctx *fasthttp.RequestCtx) {
		next(ctx)
		if hasOpenBody(&ctx.Request) {
			ctx.SetConnectionClose()
		}
	}
}

// encodedBody is a body in the aws-chunked encoding, which is self-delimiting.
type encodedBody struct {
	r           io.Reader
	budgetBytes int // how much more the decoder may read before it returns data
	err         error
}

// allow sets the budget for decoding dataBytes, which bounds the decoder's memory. A chunk has at
// least 8 KiB of data, and about 100 bytes of framing.
func (b *encodedBody) allow(dataBytes int) {
	const slackBytes = 16 << 10
	b.budgetBytes = dataBytes + dataBytes/8 + slackBytes
}

func (b *encodedBody) Read(p []byte) (int, error) {
	if b.err == nil && b.budgetBytes <= 0 {
		b.err = s3err.GetAPIError(s3err.ErrIncompleteBody)
	}
	if b.err != nil {
		return 0, b.err
	}

	n, err := b.r.Read(p)
	b.budgetBytes -= n
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = s3err.GetAPIError(s3err.ErrIncompleteBody)
	}
	b.err = err
	if n > 0 {
		return n, nil
	}
	return 0, err
}

// uploadedData returns the data of a PutObject or UploadPart request.
func uploadedData(request context.Context, body io.Reader, length int64) io.Reader {
	if encoded, ok := request.Value(encodedBodyKey).(*encodedBody); ok {
		body = decodedBody{r: body, source: encoded}
	} else if sent, ok := request.Value(plainLengthKey).(int64); ok && sent != length {
		body = object.RequestBody(body, sent)
	}
	return object.RequestBody(body, length)
}

// decodedBody reports every failure of a decoder as an error, so that the write is aborted.
type decodedBody struct {
	r      io.Reader
	source *encodedBody
}

func (b decodedBody) Read(p []byte) (n int, err error) {
	defer func() {
		if recover() != nil {
			err = s3err.GetAPIError(s3err.ErrIncompleteBody)
		}
	}()

	b.source.allow(len(p))
	return b.r.Read(p)
}
