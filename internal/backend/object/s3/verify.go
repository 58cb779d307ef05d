package s3

import (
	"bytes"
	"crypto/md5" // S3's ETag
	"encoding/hex"
	"encoding/xml"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"

	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/strakefs/strake/internal/backend/object/provider"
)

// verify reports whether a response is that of an S3 service to its request: see provider.NewClient. Garage and Cloudflare
// send no request ID, so every operation has another proof, or is followed by one that has.
func verify(r *provider.Response) bool {
	identified, ok := hasRequestID(r.Header), r.StatusCode == http.StatusOK
	if r.StatusCode >= http.StatusMultipleChoices {
		// Without its code, a 404 may be about the bucket or the access key.
		return parseDocument(r).isError() || identified && (r.StatusCode != http.StatusNotFound || r.Request.Method == http.MethodHead)
	}
	switch awsmiddleware.GetOperationName(r.Request.Context()) {
	case "GetObject":
		return (ok || r.StatusCode == http.StatusPartialContent) && (describesObject(r) || isCopiedObject(r))
	case "HeadObject":
		return ok && describesObject(r) && r.ContentLength >= 0
	case "PutObject": // isReceipt decides, which has the body
		return true
	case "UploadPart": // the service compares the ETag when the upload is completed
		return ok && r.Has("ETag") && len(bytes.TrimSpace(r.Text())) == 0
	case "DeleteObject", "AbortMultipartUpload":
		return identified && len(r.Text()) == 0
	case "ListObjects", "ListObjectsV2": // listing.read checks the document
		return ok
	case "CreateMultipartUpload":
		return parseDocument(r).UploadID != ""
	case "CompleteMultipartUpload":
		return isDocument(r, "CompleteMultipartUploadResult")
	case "DeleteObjects":
		return isDocument(r, "DeleteResult") || identified && len(r.Text()) == 0 // in quiet mode there may be nothing to report
	case "GetBucketVersioning":
		return isDocument(r, "VersioningConfiguration")
	case "GetBucketLifecycleConfiguration":
		return isDocument(r, "LifecycleConfiguration")
	}
	return false
}

// hasRequestID reports whether a response has the request ID of Amazon's protocol, or that of Google, Alibaba or Tencent.
func hasRequestID(h http.Header) bool {
	names := []string{"X-Amz-Request-Id", "X-Guploader-Uploadid", "X-Oss-Request-Id", "X-Cos-Request-Id"}
	return slices.ContainsFunc(names, func(name string) bool { return h.Get(name) != "" })
}

// describesObject reports whether a response has the headers of an object. A login page may be served from a bucket too.
func describesObject(r *provider.Response) bool {
	return r.Has("X-Amz-Meta-"+markName) || hasRequestID(r.Header) && (r.Has("ETag") || r.Has("Last-Modified")) && !provider.IsHTML(r.Header)
}

// digestETag matches the ETags of S3. Web servers derive theirs from a file's time and size.
var digestETag = regexp.MustCompile(`^[0-9a-fA-F]{32}(-[0-9]+)?$`)

// isCopiedObject recognizes the download of an object that another program has copied without its mark, from a service
// without request IDs.
func isCopiedObject(r *provider.Response) bool {
	ranged := r.Request.Header.Get("Range") != ""
	return ranged == r.Has("Content-Range") && !provider.IsHTML(r.Header) && digestETag.MatchString(string(version(r.Header.Get("ETag"), "")))
}

// isReceipt reports whether the response to PutObject proves that the service has body. An ETag alone does not, since web
// servers send one too. Nor need it be the MD5, under some kinds of encryption. sum is the checksum that was sent, or nil.
func isReceipt(r *http.Response, body *io.SectionReader, sum *string) bool {
	etag := r.Header.Get("ETag")
	if etag == "" {
		return false
	}
	if sum != nil && r.Header.Get("X-Amz-Checksum-Crc32c") == *sum || hasRequestID(r.Header) && r.ContentLength == 0 {
		return true
	}
	h := md5.New() // S3's ETag
	_, err := io.Copy(h, io.NewSectionReader(body, 0, body.Size()))
	return err == nil && strings.EqualFold(string(version(etag, "")), hex.EncodeToString(h.Sum(nil)))
}

// document holds the elements by which responses are recognized.
type document struct {
	XMLName  xml.Name
	Code     string
	UploadID string `xml:"UploadId"`
}

// parseDocument returns the zero document unless the body is complete XML.
func parseDocument(r *provider.Response) (d document) {
	if xml.Unmarshal(r.Text(), &d) != nil {
		return document{}
	}
	return d
}

func (d document) isError() bool { return d.XMLName.Local == "Error" && d.Code != "" }

// isDocument reports whether the body has the given root element. S3 may also report the failure of a POST with status 200.
func isDocument(r *provider.Response, root string) bool {
	d := parseDocument(r)
	return d.XMLName.Local == root || d.isError() && r.StatusCode == http.StatusOK && r.Request.Method == http.MethodPost
}

// rawResponse returns the response of a successful operation.
func rawResponse(m middleware.Metadata) *smithyhttp.Response {
	return awsmiddleware.GetRawResponse(m).(*smithyhttp.Response)
}
