package s3api

import (
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/gofiber/fiber/v3"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"

	"github.com/forebay/forebay/system/gateway/internal/object"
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
		utils.ContextKeyBodyReader.Set(c, &encodedBody{r: body})
	case strings.HasPrefix(payload, "STREAMING-"):
		return refuse(c, notImplemented("the payload type "+payload+" in this request"))
	case presigned && payload != "" && !utils.IsSpecialPayload(payload):
		hashed, err := utils.NewHashReader(body, payload, utils.HashTypeSha256Hex)
		if err != nil {
			return err
		}
		utils.ContextKeyBodyReader.Set(c, hashed)
	}
	return c.Next()
}

// encodedBody is a body in the aws-chunked encoding, which is self-delimiting.
type encodedBody struct {
	r   io.Reader
	err error
}

func (b *encodedBody) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}

	n, err := b.r.Read(p)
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
func uploadedData(body io.Reader, length int64) io.Reader {
	return object.RequestBody(decodedBody{body}, length)
}

// decodedBody reports every failure of a decoder as an error, so that the write is aborted.
type decodedBody struct{ r io.Reader }

func (b decodedBody) Read(p []byte) (n int, err error) {
	defer func() {
		if recover() != nil {
			err = s3err.GetAPIError(s3err.ErrIncompleteBody)
		}
	}()
	return b.r.Read(p)
}
