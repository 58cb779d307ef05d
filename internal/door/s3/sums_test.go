package s3

import (
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/vfs"
)

func sumOf(a checksum.Algorithm, text string) string {
	h := a.New()
	_, _ = io.WriteString(h, text)
	return checksum.Text(h.Sum(nil))
}

// A checksum is compared, or it is refused: who sends one relies on it.
func TestChecksumsOfBodies(t *testing.T) {
	r := newRig(t)
	r.openBox()
	sum := md5.Sum([]byte("hello"))
	for _, tt := range []struct {
		header, value, code string
	}{
		{"x-amz-checksum-md5", base64.StdEncoding.EncodeToString(sum[:]), ""},
		{"x-amz-checksum-md5", base64.StdEncoding.EncodeToString(make([]byte, 16)), "BadDigest"},
		{"x-amz-checksum-sha512", sumOf(checksum.SHA512, "hello"), ""},
		{"x-amz-checksum-sha512", sumOf(checksum.SHA512, "other"), "BadDigest"},
		{"x-amz-checksum-xxhash64", sumOf(checksum.XXHash64, "hello"), ""},
		{"x-amz-checksum-xxhash3", sumOf(checksum.XXHash3, "hello"), ""},
		{"x-amz-checksum-xxhash128", sumOf(checksum.XXHash128, "hello"), ""},
		{"x-amz-checksum-xxhash128", sumOf(checksum.XXHash128, "other"), "BadDigest"},
		{"x-amz-checksum-blake3", "AAAAAAAAAAA=", "InvalidRequest"},
		{"x-amz-trailer", "x-amz-checksum-blake3", "InvalidRequest"},
	} {
		resp, answer := r.do("PUT", "/box/f", "hello", tt.header, tt.value)
		if tt.code == "" && (resp.StatusCode != http.StatusOK || resp.Header.Get(tt.header) != tt.value) || !strings.Contains(answer, tt.code) {
			t.Errorf("%s %s: %d, %s, want %q", tt.header, tt.value, resp.StatusCode, answer, tt.code)
		}
	}
}

// Each part can be read with its own checksum, and the end of an upload names that of all
// with or without the number of parts.
func TestChecksumsOfParts(t *testing.T) {
	r := newRig(t)
	bodies := []string{strings.Repeat("a", minPartBytes), "the end"}
	digests := ""
	up, err := r.CreateMultipartUpload(t.Context(), &s3.CreateMultipartUploadInput{Bucket: box(), Key: aws.String("f"), ChecksumAlgorithm: types.ChecksumAlgorithmSha256})
	must(t, err)
	var parts []types.CompletedPart
	for i, body := range bodies {
		n := aws.Int32(int32(i + 1))
		p, err := r.UploadPart(t.Context(), &s3.UploadPartInput{
			Bucket: box(), Key: aws.String("f"), UploadId: up.UploadId, PartNumber: n, Body: strings.NewReader(body), ChecksumAlgorithm: types.ChecksumAlgorithmSha256,
		})
		must(t, err)
		parts = append(parts, types.CompletedPart{PartNumber: n, ETag: p.ETag, ChecksumSHA256: p.ChecksumSHA256})
		raw, err := base64.StdEncoding.DecodeString(*p.ChecksumSHA256)
		must(t, err)
		digests += string(raw)
	}
	whole := sumOf(checksum.SHA256, digests)
	in := &s3.CompleteMultipartUploadInput{
		Bucket: box(), Key: aws.String("f"), UploadId: up.UploadId, ChecksumSHA256: aws.String(sumOf(checksum.SHA256, "other")),
		MultipartUpload: &types.CompletedMultipartUpload{Parts: parts},
	}
	_, err = r.CompleteMultipartUpload(t.Context(), in)
	refused(t, err, "BadDigest")
	in.ChecksumSHA256 = &whole
	done, err := r.CompleteMultipartUpload(t.Context(), in)
	must(t, err)
	if *done.ChecksumSHA256 != whole+"-2" {
		t.Errorf("the object has %s, want %s-2", *done.ChecksumSHA256, whole)
	}
	for i, body := range bodies {
		got, err := r.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: aws.String("f"), PartNumber: aws.Int32(int32(i + 1)), ChecksumMode: types.ChecksumModeEnabled})
		must(t, err)
		if want := sumOf(checksum.SHA256, body); aws.ToString(got.ChecksumSHA256) != want {
			t.Errorf("part %d has %q, want %s", i+1, aws.ToString(got.ChecksumSHA256), want)
		}
	}
	some, err := r.GetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: aws.String("f"), Range: aws.String("bytes=1-3"), ChecksumMode: types.ChecksumModeEnabled})
	must(t, err)
	must(t, some.Body.Close())
	if some.ChecksumSHA256 != nil {
		t.Errorf("a range that is no part has the checksum %s", *some.ChecksumSHA256)
	}
}

// A copy gets the checksum that is asked for, and an object may be copied onto itself to
// change how it is encrypted.
func TestChecksumsOfCopies(t *testing.T) {
	r := newRig(t)
	r.put("f", "hello")
	copied, err := r.CopyObject(t.Context(), &s3.CopyObjectInput{Bucket: box(), Key: aws.String("g"), CopySource: aws.String("box/f"), ChecksumAlgorithm: types.ChecksumAlgorithmSha1})
	must(t, err)
	want := sumOf(checksum.SHA1, "hello")
	got, err := r.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: aws.String("g"), ChecksumMode: types.ChecksumModeEnabled})
	must(t, err)
	if aws.ToString(copied.CopyObjectResult.ChecksumSHA1) != want || aws.ToString(got.ChecksumSHA1) != want || got.ChecksumType != types.ChecksumTypeFullObject {
		t.Errorf("the copy has %q, then %q %s, want %s", aws.ToString(copied.CopyObjectResult.ChecksumSHA1), aws.ToString(got.ChecksumSHA1), got.ChecksumType, want)
	}
	in := &s3.CopyObjectInput{Bucket: box(), Key: aws.String("f"), CopySource: aws.String("box/f")}
	_, err = r.CopyObject(t.Context(), in)
	refused(t, err, "InvalidRequest")
	in.ServerSideEncryption = types.ServerSideEncryptionAes256
	_, err = r.CopyObject(t.Context(), in)
	must(t, err)
}

// What comes without a checksum gets the one that AWS gives it, and clients that read it can
// compare.
func TestDefaultChecksum(t *testing.T) {
	r := newRig(t)
	r.openBox()
	large := strings.Repeat("0123456789abcdef", maxSmallPutBytes/16+1)
	for key, body := range map[string]string{"empty": "", "small": "hello", "large": large, "folder/": ""} {
		want := sumOf(checksum.CRC64NVME, body)
		resp, answer := r.do("PUT", "/box/"+key, body)
		if resp.StatusCode != http.StatusOK || resp.Header.Get("x-amz-checksum-crc64nvme") != want || resp.Header.Get("x-amz-checksum-type") != "FULL_OBJECT" {
			t.Errorf("PUT %s: %d %s %v, want %s", key, resp.StatusCode, answer, resp.Header, want)
		}
		r.hasDefaultSum(key, body)
		_, err := r.CopyObject(t.Context(), &s3.CopyObjectInput{Bucket: box(), Key: aws.String("copy"), CopySource: aws.String("box/" + key)})
		must(t, err)
		r.hasDefaultSum("copy", body)
	}
}

// hasDefaultSum looks at an object in each way in which its checksum can be learnt.
func (r *rig) hasDefaultSum(key, body string) {
	r.t.Helper()
	want := sumOf(checksum.CRC64NVME, body)
	for _, method := range []string{"HEAD", "GET"} {
		resp, _ := r.do(method, "/box/"+key, "", "x-amz-checksum-mode", "ENABLED")
		if got := resp.Header.Get("x-amz-checksum-crc64nvme"); got != want || resp.Header.Get("x-amz-checksum-type") != "FULL_OBJECT" {
			r.t.Errorf("%s %s has %q %s, want %s", method, key, got, resp.Header.Get("x-amz-checksum-type"), want)
		}
	}
	a, err := r.GetObjectAttributes(r.t.Context(), &s3.GetObjectAttributesInput{Bucket: box(), Key: &key, ObjectAttributes: []types.ObjectAttributes{types.ObjectAttributesChecksum}})
	must(r.t, err)
	if a.Checksum == nil || aws.ToString(a.Checksum.ChecksumCRC64NVME) != want || a.Checksum.ChecksumType != types.ChecksumTypeFullObject {
		r.t.Errorf("the attributes of %s have %+v, want %s", key, a.Checksum, want)
	}
}

// begin begins an upload without an algorithm: Amazon's client would name one.
func (r *rig) begin(path string) (id string) {
	r.t.Helper()
	_, answer := r.do("POST", path+"?uploads", "")
	_, id, _ = strings.Cut(answer, "<UploadId>")
	id, _, ok := strings.Cut(id, "<")
	if !ok {
		r.t.Fatal(answer)
	}
	return id
}

// An upload without an algorithm gets the checksum of all its bytes, whatever its parts came
// with, and those of the parts hold, too.
func TestDefaultChecksumOfParts(t *testing.T) {
	r := newRig(t)
	r.openBox()
	r.put("source", strings.Repeat("c", minPartBytes))
	bodies := []string{strings.Repeat("a", minPartBytes), strings.Repeat("b", minPartBytes+1), strings.Repeat("c", minPartBytes), "the end"}
	id := r.begin("/box/f")
	etags := make([]string, len(bodies))
	for i, body := range bodies {
		headers := []string{"x-amz-checksum-sha1", sumOf(checksum.SHA1, body)}
		switch i {
		case 0:
			headers = nil
		case 2:
			headers, body = []string{"x-amz-copy-source", "box/source"}, ""
		}
		resp, answer := r.do("PUT", fmt.Sprintf("/box/f?partNumber=%d&uploadId=%s", i+1, id), body, headers...)
		if resp.StatusCode != http.StatusOK {
			t.Fatalf("part %d: %d %s", i+1, resp.StatusCode, answer)
		}
		sum := md5.Sum([]byte(bodies[i]))
		etags[i] = hex.EncodeToString(sum[:])
	}
	complete := func(sha1 string) string {
		text := "<CompleteMultipartUpload>"
		for i, tag := range etags {
			text += fmt.Sprintf("<Part><PartNumber>%d</PartNumber><ETag>%s</ETag>", i+1, tag)
			if i == 1 {
				text += "<ChecksumSHA1>" + sha1 + "</ChecksumSHA1>"
			}
			text += "</Part>"
		}
		_, answer := r.do("POST", "/box/f?uploadId="+id, text+"</CompleteMultipartUpload>")
		return answer
	}
	if answer := complete(sumOf(checksum.SHA1, "other")); !strings.Contains(answer, "InvalidPart") {
		t.Errorf("a part that the client has other bytes of: %s", answer)
	}
	all := strings.Join(bodies, "")
	if answer := complete(sumOf(checksum.SHA1, bodies[1])); !strings.Contains(answer, "<ChecksumCRC64NVME>"+sumOf(checksum.CRC64NVME, all)+"</ChecksumCRC64NVME><ChecksumType>FULL_OBJECT<") {
		t.Errorf("the end of the upload: %s", answer)
	}
	r.hasDefaultSum("f", all)
	for i, body := range bodies {
		got, err := r.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: aws.String("f"), PartNumber: aws.Int32(int32(i + 1)), ChecksumMode: types.ChecksumModeEnabled})
		must(t, err)
		if want := sumOf(checksum.CRC64NVME, body); aws.ToString(got.ChecksumCRC64NVME) != want {
			t.Errorf("part %d has %q, want %s", i+1, aws.ToString(got.ChecksumCRC64NVME), want)
		}
	}
}

// An upload that an earlier version began goes on as that would have: without a checksum, and
// so is what it stored.
func TestUploadOfEarlierVersion(t *testing.T) {
	r := newRig(t)
	r.openBox()
	id := r.begin("/box/f")
	up, err := vfs.Walk(t.Context(), r.fs, r.door.serverCred, "box/"+vfs.UploadsName+"/"+id, true)
	must(t, err)
	must(t, r.fs.Setxattr(t.Context(), r.door.serverCred, up.Ino, "user.s3.upload", []byte(`{"key":"f","owner":"","record":{}}`), 0))
	resp, answer := r.do("PUT", "/box/f?partNumber=1&uploadId="+id, "hello")
	if resp.StatusCode != http.StatusOK {
		t.Fatal(answer)
	}
	_, answer = r.do("POST", "/box/f?uploadId="+id, "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>"+resp.Header.Get("ETag")+"</ETag></Part></CompleteMultipartUpload>")
	resp, body := r.do("GET", "/box/f", "", "x-amz-checksum-mode", "ENABLED")
	if body != "hello" || resp.Header.Get("x-amz-checksum-type") != "" {
		t.Errorf("%s, then %s %v", answer, body, resp.Header)
	}
}

// Clients that move a folder copy the empty object that stands for it.
func TestCopyFolder(t *testing.T) {
	r := newRig(t)
	r.put("from/", "")
	r.put("from/f", "hello")
	_, err := r.CopyObject(t.Context(), &s3.CopyObjectInput{Bucket: box(), Key: aws.String("to/"), CopySource: aws.String("box/from/"), ChecksumAlgorithm: types.ChecksumAlgorithmSha256})
	must(t, err)
	got, err := r.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: aws.String("to/"), ChecksumMode: types.ChecksumModeEnabled})
	must(t, err)
	if want := sumOf(checksum.SHA256, ""); aws.ToString(got.ChecksumSHA256) != want {
		t.Errorf("the copy has %q, want %s", aws.ToString(got.ChecksumSHA256), want)
	}
	if a, err := vfs.Walk(t.Context(), r.fs, r.door.serverCred, "box/to", true); err != nil || a.Type != fsapi.TypeDirectory {
		t.Errorf("it is %v, %v on a mount, want a directory", a.Type, err)
	}
}
