package s3

import (
	"bytes"
	"mime/multipart"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
)

// expectCode sends an anonymous request, and expects an error code, or success if code is empty.
func (r *rig) expectCode(code, method, path, body string, header ...string) http.Header {
	r.t.Helper()
	resp, text := r.do(method, path, body, header...)
	if code == "" && resp.StatusCode/100 != 2 || code != "" && !strings.Contains(text, "<Code>"+code+"<") {
		r.t.Errorf("%s %s %q: got %d %s, want %q", method, path, header, resp.StatusCode, text, code)
	}
	return resp.Header
}

func newOpenLockRig(t *testing.T) *volumeRig {
	r := newVolumeRig(t)
	r.openBox()
	r.expectCode("", "PUT", "/box?object-lock", "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>")
	return r
}

func TestFormAppliesProtectiveFields(t *testing.T) {
	r := newOpenLockRig(t)
	post := func(code, field, value string, header ...string) http.Header {
		t.Helper()
		var b bytes.Buffer
		w := multipart.NewWriter(&b)
		w.WriteField("key", "k")
		w.WriteField(field, value)
		w.WriteField("file", "content")
		w.Close()
		return r.expectCode(code, "POST", "/box", b.String(), append(header, "Content-Type", w.FormDataContentType())...)
	}
	id := post("", "x-amz-object-lock-legal-hold", "ON").Get("X-Amz-Version-Id")
	r.expectCode("AccessDenied", "DELETE", "/box/k?versionId="+id, "")
	post("NotImplemented", "x-amz-object-lock-event-hold", "ON")
	post("NotImplemented", "x-amz-copy-source", "box/k")
	post("NotImplemented", "acl", "private", "X-Amz-Object-Lock-Legal-Hold", "ON")
	post("PreconditionFailed", "If-None-Match", "*")
	post("AccessDenied", "x-amz-expected-bucket-owner", "other")
	post("BadDigest", "Content-MD5", sumOf(checksum.MD5, "other"))
}

func TestWritesApplyProtectiveFields(t *testing.T) {
	r := newOpenLockRig(t)
	id := r.expectCode("", "PUT", "/box/k?X-Amz-Object-Lock-Legal-Hold=ON", "x", "X-Amz-Object-Lock-Legal-Hold", "OFF").Get("X-Amz-Version-Id")
	r.expectCode("AccessDenied", "DELETE", "/box/k?versionId="+id, "")
	r.expectCode("PreconditionFailed", "DELETE", "/box/k", "", "If-None-Match", "*")
	r.expectCode("InvalidArgument", "PUT", "/box/k", "", "X-Amz-Copy-Source", "")
	r.expectCode("NotImplemented", "POST", "/box?delete", "<Delete><Object><Key>k</Key><IfOlder>1</IfOlder></Object></Delete>")
	r.expectCode("MalformedXML", "PUT", "/box?lifecycle", `<LifecycleConfiguration><Rule><Status>Enabled</Status>
		<Filter><Prefix>tmp/</Prefix><Prefix/></Filter><Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>`)
	if status, text := r.asAdmin("PUT", "/new", "", "X-Amz-Bucket-Object-Lock-Enabled", "Enabled"); status != http.StatusBadRequest {
		t.Errorf("a bucket with a misspelled lock: %d %s", status, text)
	}

	in := &s3.PutObjectInput{Bucket: box(), Key: aws.String("k"), ChecksumSHA256: aws.String(sumOf(checksum.SHA256, "right"))}
	signed, err := s3.NewPresignClient(r.Client).PresignPutObject(t.Context(), in)
	must(t, err)
	var header []string
	for name := range signed.SignedHeader {
		header = append(header, name, signed.SignedHeader.Get(name))
	}
	r.expectCode("BadDigest", "PUT", strings.TrimPrefix(signed.URL, r.url), "wrong", header...)
	r.expectCode("", "PUT", strings.TrimPrefix(signed.URL, r.url), "right", header...)
	r.expectCode("BadDigest", "PUT", "/box/k?x-amz-checksum-crc32="+url.QueryEscape(sumOf(checksum.CRC32, "y")), "x")
	r.expectCode("", "PUT", "/box/k?x-amz-checksum-crc32="+url.QueryEscape(sumOf(checksum.CRC32, "")), "x")

	chunked := []string{"X-Amz-Content-Sha256", sigv4.UnsignedChunksWithTrailer, "X-Amz-Decoded-Content-Length", "1"}
	announced := append([]string{"X-Amz-Trailer", "x-amz-checksum-crc32"}, chunked...)
	withTrailer := "1\r\nx\r\n0\r\nx-amz-checksum-crc32:" + sumOf(checksum.CRC32, "x") + "\r\n\r\n"
	r.expectCode("", "PUT", "/box/k", withTrailer, announced...)
	r.expectCode("MalformedTrailerError", "PUT", "/box/k", withTrailer, chunked...)
	r.expectCode("MalformedTrailerError", "PUT", "/box/k", "1\r\nx\r\n0\r\n\r\n", announced...)
}

func TestUploadsApplyProtectiveFields(t *testing.T) {
	r := newOpenLockRig(t)
	hold := []string{"X-Amz-Object-Lock-Legal-Hold", "ON"}
	_, text := r.do("POST", "/box/k?uploads", "", append(hold, "If-None-Match", "*")...)
	upload := "/box/k?uploadId=" + between(text, "<UploadId>", "<")
	crc := sumOf(checksum.CRC32, "x")
	etag := r.expectCode("", "PUT", upload+"&partNumber=1", "x", append(hold, "X-Amz-Checksum-Crc32", crc)...).Get("ETag")
	complete := func(code, element string, header ...string) {
		t.Helper()
		part := "<Part><PartNumber>1</PartNumber><ETag>" + etag + "</ETag>" + element + "</Part>"
		r.expectCode(code, "POST", upload, "<CompleteMultipartUpload>"+part+"</CompleteMultipartUpload>", header...)
	}
	complete("BadDigest", "", "X-Amz-Checksum-Crc32", sumOf(checksum.CRC32, "y"))
	complete("InvalidRequest", "", "X-Amz-Checksum-Sha1", sumOf(checksum.SHA1, "y"))
	complete("InvalidRequest", "", "X-Amz-Checksum-Blake3", "AAAA")
	complete("InvalidRequest", "<ChecksumSHA1>"+sumOf(checksum.SHA1, "y")+"</ChecksumSHA1>")
	complete("InvalidRequest", "", "X-Amz-Object-Lock-Mode", "COMPLIANCE")
	r.put("k", "written meanwhile")
	complete("PreconditionFailed", "")
	r.expectCode("PreconditionFailed", "POST", "/box/k?uploads", "", "If-None-Match", "*")
	r.drop("k", nil)
	complete("", "<ChecksumSHA1/><Size>1</Size>", append(hold, "X-Amz-Checksum-Crc32", crc)...)
}
