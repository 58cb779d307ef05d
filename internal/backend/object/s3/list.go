package s3

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/xml"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxListing limits the XML of one page, in bytes. It allows for 1000 escaped keys of 1024 bytes with their
// attributes.
const maxListing = 16 << 20

// listing is a leniently parsed response to ListObjectsV2 or ListObjects (Amazon S3 API Reference). Compatible
// services may omit any field but the key, or format it in a way that the SDK's parser rejects.
type listing struct {
	XMLName   xml.Name `xml:"ListBucketResult"` // if another document passed as an empty listing, all objects would seem lost
	Truncated string   `xml:"IsTruncated"`
	Next      string   `xml:"NextContinuationToken"`
	Encoding  string   `xml:"EncodingType"`
	Contents  []struct {
		Key, Size, LastModified, ETag string
	}
}

// afterKey starts the token that is made up for a truncated page without a continuation token. The page's last
// key follows it.
const afterKey = "after:"

// List implements provider.API.
func (b *bucket) List(ctx context.Context, prefix, after, token string) (provider.Page, error) {
	var l listing
	var err error
	if last, ok := strings.CutPrefix(token, afterKey); ok { // every service supports the marker of ListObjects version 1
		_, err = b.client.ListObjects(ctx, &s3.ListObjectsInput{Bucket: &b.name, Prefix: &prefix, Marker: &last}, l.intercept())
	} else {
		in := &s3.ListObjectsV2Input{Bucket: &b.name, Prefix: &prefix}
		if token != "" {
			in.ContinuationToken = &token
		} else if after != "" {
			in.StartAfter = &after
		}
		_, err = b.client.ListObjectsV2(ctx, in, l.intercept())
	}
	if err != nil {
		return provider.Page{}, classify(err)
	}
	return l.page(prefix)
}

// intercept returns an SDK option that parses a successful response into l, bypassing the SDK's parser.
func (l *listing) intercept() func(*s3.Options) {
	return s3.WithAPIOptions(func(stack *middleware.Stack) error {
		read := func(
			ctx context.Context, in middleware.DeserializeInput, next middleware.DeserializeHandler,
		) (middleware.DeserializeOutput, middleware.Metadata, error) {
			out, metadata, err := next.HandleDeserialize(ctx, in)
			if resp, ok := out.RawResponse.(*smithyhttp.Response); ok && err == nil && resp.StatusCode == http.StatusOK {
				err = l.read(resp)
			}
			return out, metadata, err
		}
		return stack.Deserialize.Insert(middleware.DeserializeMiddlewareFunc("ReadListing", read), "OperationDeserializer", middleware.After)
	})
}

// read parses the response body, and replaces it by an empty listing for the SDK.
func (l *listing) read(resp *smithyhttp.Response) error {
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxListing))
	resp.Body.Close()
	resp.Body = io.NopCloser(strings.NewReader("<ListBucketResult/>"))
	if err != nil {
		return fsapi.Errorf(provider.KindOfFailure(err), "the listing broke off: %w", err)
	}
	*l = listing{}
	if err := xml.NewDecoder(bytes.NewReader(text)).Decode(l); err != nil {
		return fsapi.Errorf(fsapi.IO, "the answer is not a listing: a proxy on the way may be at fault: %v", err)
	}
	return nil
}

// page converts the listing of the keys under prefix into a provider.Page.
func (l *listing) page(prefix string) (provider.Page, error) {
	page := provider.Page{Objects: make([]object.Object, len(l.Contents))}
	last := "" // the last key, unescaped
	for i, c := range l.Contents {
		key := c.Key
		// Some services escape keys without being asked, and some do not say so.
		if l.Encoding == "url" || !strings.HasPrefix(key, prefix) {
			if plain, err := url.QueryUnescape(key); err == nil {
				key = plain
			}
		}
		o := object.Object{Key: key, Size: provider.UnknownSize, Modified: parseTime(c.LastModified), Version: version(c.ETag, "")}
		if n, err := strconv.ParseInt(strings.TrimSpace(c.Size), 10, 64); err == nil && n >= 0 {
			o.Size = n
		}
		if sum, err := hex.DecodeString(string(o.Version)); err == nil && len(sum) == 16 { // not so after a multipart upload
			o.MD5 = string(sum)
		}
		page.Objects[i], last = o, key
	}
	if strings.EqualFold(strings.TrimSpace(l.Truncated), "true") {
		page.Next = l.Next
		if page.Next == "" && last == "" {
			return page, fsapi.Errorf(fsapi.IO, "the listing is truncated and has no continuation marker")
		}
		page.Next = cmp.Or(page.Next, afterKey+last)
	}
	return page, nil
}

// parseTime parses the time formats that services use. It returns the zero time if none matches.
func parseTime(text string) time.Time {
	text = strings.TrimSpace(text)
	if t, err := http.ParseTime(text); err == nil {
		return t.UTC()
	}
	for _, form := range []string{time.RFC3339, "2006-01-02T15:04:05", "2006-01-02 15:04:05", time.RFC1123Z} {
		if t, err := time.Parse(form, text); err == nil { // with or without a fraction
			return t.UTC()
		}
	}
	return time.Time{}
}
