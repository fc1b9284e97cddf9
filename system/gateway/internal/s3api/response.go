package s3api

import (
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/gofiber/fiber/v3"
	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"
)

// This file corrects the responses that versitygw's types cannot express as S3 does.

// documentKey is the key of a request's local value that replaces the XML of a successful response.
const documentKey = "forebay-document"

// setDocument makes document the body of the response, unless the request fails.
func setDocument(ctx context.Context, document any) {
	if request, ok := ctx.(*fasthttp.RequestCtx); ok {
		request.SetUserValue(documentKey, document)
	}
}

// setHeader sets a header of the response with exactly that spelling, unless value is empty.
func setHeader(ctx context.Context, name, value string) {
	if request, ok := ctx.(*fasthttp.RequestCtx); ok && value != "" {
		request.Response.Header.DisableNormalizing()
		request.Response.Header.Set(name, value)
	}
}

// corrections are replacements in versitygw's XML. S3 omits these elements instead of leaving them
// empty, and its times have milliseconds. No key can match, because "<" is escaped in text.
var corrections = []struct{ from, to string }{
	{"<ChecksumAlgorithm></ChecksumAlgorithm>", ""},
	{"<ChecksumType></ChecksumType>", ""},
	{"<Delimiter></Delimiter>", ""},
	{"Z</CreationDate>", ".000Z</CreationDate>"},
	{"Z</Initiated>", ".000Z</Initiated>"},
	{"Z</LastModified>", ".000Z</LastModified>"},
	{"<DeleteResult>", `<DeleteResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">`},
}

// correctResponse applies setDocument or the corrections. It never touches the data of an object,
// which is always a stream.
func correctResponse(c fiber.Ctx) error {
	err := c.Next()
	response := c.Response()
	if err != nil || response.StatusCode() != fiber.StatusOK || response.IsBodyStream() || len(response.Body()) == 0 {
		return err
	}

	if document := c.Locals(documentKey); document != nil {
		body, err := xml.Marshal(document)
		response.SetBodyRaw(append([]byte(xml.Header), body...))
		return err
	}

	body := response.Body()
	for _, correction := range corrections {
		if from := []byte(correction.from); bytes.Contains(body, from) {
			body = bytes.ReplaceAll(body, from, []byte(correction.to))
		}
	}
	response.SetBodyRaw(bytes.Clone(body)) // SetBodyRaw recycles the previous body.
	return nil
}

// correctHeaders wraps the server's handler, so that it also sees the responses to errors that
// versitygw's middleware returns.
func correctHeaders(next fasthttp.RequestHandler) fasthttp.RequestHandler {
	return func(ctx *fasthttp.RequestCtx) {
		next(ctx)
		header := &ctx.Response.Header

		// versitygw sets the IDs both before and after it turns off the normalization of names.
		header.DisableNormalizing()
		if len(header.Peek(utils.HeaderAmzRequestID)) > 0 {
			header.Del("X-Amz-Request-Id")
			header.Del("X-Amz-Id-2")
		}

		// A response without content has no type. versitygw sends a 304 as an error document, and a
		// cache would give its copy of the object that document's type.
		header.SetNoDefaultContentType(true)
		if header.StatusCode() == fasthttp.StatusNotModified {
			ctx.Response.ResetBody()
			header.SetContentType("")
		}
	}
}

// tagging returns the document for tags, sorted by key.
func tagging(tags map[string]string) (document s3response.Tagging) {
	for _, key := range slices.Sorted(maps.Keys(tags)) {
		document.TagSet.Tags = append(document.TagSet.Tags, s3response.Tag{Key: key, Value: tags[key]})
	}
	return document
}

// rangeError is InvalidRange with the object's size even if that is 0. Amazon's CRT client begins
// a download with a range, and recognizes an empty object by that element.
type rangeError struct{ s3err.InvalidRangeError }

// XMLBody implements s3err.S3Error.
func (e rangeError) XMLBody(requestID, hostID string) []byte {
	type Error struct {
		Code, Message, RangeRequested string
		ActualObjectSize              int64
		RequestID                     string `xml:"RequestId"`
		HostID                        string `xml:"HostId"`
	}

	// Strings and numbers can always be encoded.
	body, _ := xml.Marshal(Error{e.Code, e.Description, e.RangeRequested, e.ActualObjectSize, requestID, hostID})
	return append([]byte(xml.Header), body...)
}

// withObjectSize adds the object's size to the response if err is InvalidRange. It returns any
// other error, or nil, unchanged.
func withObjectSize(ctx context.Context, err error) error {
	var invalid s3err.InvalidRangeError
	if !errors.As(err, &invalid) {
		return err
	}

	setHeader(ctx, "Content-Range", fmt.Sprintf("bytes */%d", invalid.ActualObjectSize))
	return rangeError{invalid}
}
