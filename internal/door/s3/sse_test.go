package s3

import (
	"bytes"
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/vfs"
)

// sseRig sends requests as they are, to a bucket with versions that everybody may use.
type sseRig struct{ *volumeRig }

func newSSERig(t *testing.T, statements ...string) sseRig {
	return sseRig{newVolumeRig(t)}.public(statements...)
}

// public opens the bucket to everybody, with further statements of its policy.
func (r sseRig) public(statements ...string) sseRig {
	t := r.t
	statements = append(statements, `{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":["arn:aws:s3:::box","arn:aws:s3:::box/*"]}`)
	_, err := r.PutBucketPolicy(t.Context(), &s3.PutBucketPolicyInput{Bucket: box(), Policy: aws.String(`{"Version":"2012-10-17","Statement":[` + strings.Join(statements, ",") + `]}`)})
	must(t, err)
	return r
}

// withKey are the headers of the key that repeats a letter, and more. "" is no key.
func withKey(letter string, more ...string) []string {
	if letter == "" {
		return more
	}
	key := customerKey(strings.Repeat(letter, 32))
	return append([]string{customerAlgorithmHeader, "AES256", customerKeyHeader, base64.StdEncoding.EncodeToString(key), customerDigestHeader, key.digest()}, more...)
}

// copyOf are the headers of a copy from an object with a key.
func copyOf(name, letter string, more ...string) []string {
	h := withKey(letter)
	for i := 0; i < len(h); i += 2 {
		h[i] = strings.Replace(h[i], "X-Amz-", "X-Amz-Copy-Source-", 1)
	}
	return slices.Concat(h, more, []string{"X-Amz-Copy-Source", "box/" + name})
}

func secretText(n int) string {
	var b strings.Builder
	for b.Len() < n {
		fmt.Fprintf(&b, "secret %0500d ", b.Len())
	}
	return b.String()[:n]
}

func (r sseRig) ok(method, name, body string, header ...string) (http.Header, string) {
	r.t.Helper()
	resp, answer := r.do(method, "/box/"+name, body, header...)
	if resp.StatusCode > 299 {
		r.t.Fatalf("%s %s: %s: %s", method, name, resp.Status, answer)
	}
	return resp.Header, answer
}

func (r sseRig) fails(code, method, name string, header ...string) {
	r.t.Helper()
	if resp, answer := r.do(method, "/box/"+name, "", header...); !strings.Contains(answer, "<Code>"+code+"<") {
		r.t.Fatalf("%s %s: %s: %.300s, want %s", method, name, resp.Status, answer, code)
	}
}

// holds wants an object's content, whole and in a range, and its size in listings.
func (r sseRig) holds(name, letter, want string) {
	r.t.Helper()
	h, got := r.ok("GET", name, "", withKey(letter, "X-Amz-Checksum-Mode", "ENABLED")...)
	if got != want || (h.Get(customerDigestHeader) != "") != (letter != "") || h.Get(sseHeader) != "" {
		r.t.Fatalf("%s has %d bytes, want %d: %v", name, len(got), len(want), h)
	}
	if sum := h.Get(defaultChecksum.Header()); sum != "" && sum != sumOf(defaultChecksum, want) {
		r.t.Errorf("%s has the checksum %s", name, sum)
	}
	if from := len(want) / 3; from > 0 {
		h, got = r.ok("GET", name, "", withKey(letter, "Range", fmt.Sprintf("bytes=%d-%d", from, len(want)-2))...)
		if got != want[from:len(want)-1] || !strings.HasSuffix(h.Get("Content-Range"), fmt.Sprint("/", len(want))) {
			r.t.Errorf("a range of %s has %d bytes: %v", name, len(got), h)
		}
	}
	for _, query := range []string{"?list-type=2&prefix=", "?versions&prefix="} {
		if _, list := r.ok("GET", query+name, ""); !strings.Contains(list, fmt.Sprintf("<Size>%d<", len(want))) {
			r.t.Errorf("%s is listed as %s", name, list)
		}
	}
}

// stored is the file of an object and its record, as a mount sees them.
func (r sseRig) stored(name string) (content, record []byte) {
	a, err := r.mount.stat(name)
	must(r.t, err)
	f, err := r.local.Open(r.t.Context(), fsapi.Root, a.Ino, vfs.OpenRead)
	must(r.t, err)
	defer f.Close()
	content = make([]byte, a.Size)
	_, err = f.ReadAt(r.t.Context(), content, 0)
	must(r.t, err)
	record, err = r.local.Getxattr(r.t.Context(), fsapi.Root, a.Ino, vfs.ObjectXattr)
	must(r.t, err)
	return content, record
}

// hides wants nothing of the plaintext or of the key "a" in what is stored.
func (r sseRig) hides(name, text string) {
	r.t.Helper()
	content, record := r.stored(name)
	tag, key := md5.Sum([]byte(text)), withKey("a")
	for _, s := range []string{"secret", hex.EncodeToString(tag[:]), sumOf(defaultChecksum, text), sumOf(checksum.CRC32, text), strings.Repeat("a", 32), key[3], key[5]} {
		if bytes.Contains(content, []byte(s)) || bytes.Contains(record, []byte(s)) {
			r.t.Errorf("%s gives away %s: %s", name, s, record)
		}
	}
}

func between(text, before, after string) string {
	_, text, _ = strings.Cut(text, before)
	text, _, _ = strings.Cut(text, after)
	return text
}

// upload begins one, and returns its name with the query.
func (r sseRig) upload(name string, header ...string) string {
	r.t.Helper()
	_, answer := r.ok("POST", name+"?uploads", "", header...)
	return name + "?uploadId=" + between(answer, "<UploadId>", "<")
}

func completion(tags ...string) string {
	text := "<CompleteMultipartUpload>"
	for i, tag := range tags {
		text += fmt.Sprintf("<Part><PartNumber>%d</PartNumber><ETag>%s</ETag></Part>", i+1, tag)
	}
	return text + "</CompleteMultipartUpload>"
}

func TestClientKeys(t *testing.T) {
	r := newSSERig(t)
	for _, n := range []int{0, 13, 64 << 10, readSize + 70_001} {
		name, text := fmt.Sprint("f", n), secretText(n)
		h, _ := r.ok("PUT", name, text, withKey("a")...)
		if h.Get(defaultChecksum.Header()) != sumOf(defaultChecksum, text) || h.Get(customerDigestHeader) == "" {
			t.Errorf("the answer has %v", h)
		}
		r.holds(name, "a", text)
		r.hides(name, text)
		r.fails("InvalidRequest", "GET", name)
		r.fails("InvalidArgument", "GET", name, withKey("b")...)
		r.fails("InvalidRequest", "GET", name+"?attributes", "X-Amz-Object-Attributes", "ObjectSize")
		_, answer := r.ok("GET", name+"?attributes", "", withKey("a", "X-Amz-Object-Attributes", "ObjectSize,Checksum")...)
		if between(answer, "<ObjectSize>", "<") != fmt.Sprint(n) || !strings.Contains(answer, sumOf(defaultChecksum, text)) {
			t.Errorf("the attributes are %s", answer)
		}
	}
	first, _ := r.ok("PUT", "v", "one", withKey("a")...)
	second, _ := r.ok("PUT", "v", "one", withKey("a")...)
	if first.Get("ETag") == second.Get("ETag") {
		t.Error("the tags show that two objects are equal")
	}
	r.ok("PUT", "v", "two")
	r.fails("InvalidRequest", "GET", "v", withKey("a")...)
	if _, got := r.ok("GET", "v?versionId="+first.Get("X-Amz-Version-Id"), "", withKey("a")...); got != "one" {
		t.Errorf("the first version has %q", got)
	}
	r.ok("PUT", "folder/", "", withKey("a")...)
	r.ok("HEAD", "folder/", "", withKey("a")...)

	r.fails("InvalidArgument", "PUT", "x", withKey("a")[2:]...)
	r.fails("InvalidArgument", "PUT", "x", withKey("a")[:4]...)
	r.fails("InvalidArgument", "PUT", "x", withKey("ab")...)
	r.fails("InvalidArgument", "PUT", "x", withKey("a", sseHeader, "AES256")...)

	var form bytes.Buffer
	w := multipart.NewWriter(&form)
	for field := range slices.Chunk(withKey("a", "key", "posted", "file", "a secret"), 2) {
		must(t, w.WriteField(field[0], field[1]))
	}
	must(t, w.Close())
	r.ok("POST", "", form.String(), "Content-Type", w.FormDataContentType())
	r.holds("posted", "a", "a secret")
	r.hides("posted", "a secret")
}

func TestClientKeysNeedTLS(t *testing.T) {
	r := newSSERig(t)
	for scheme, want := range map[string]int{"http": http.StatusBadRequest, "https": http.StatusOK} {
		req, answer := httptest.NewRequest(http.MethodPut, scheme+"://example.org/box/f", strings.NewReader("x")), httptest.NewRecorder()
		for field := range slices.Chunk(withKey("a"), 2) {
			req.Header.Set(field[0], field[1])
		}
		if r.door.ServeHTTP(answer, req); answer.Code != want {
			t.Errorf("from another machine by %s: %d: %s", scheme, answer.Code, answer.Body)
		}
	}
}

func TestClientKeysOfUploads(t *testing.T) {
	r := newSSERig(t)
	text := secretText(minPartBytes + 1 + 100)
	parts := []string{text[:minPartBytes+1], text[minPartBytes+1:]}
	u := r.upload("big", withKey("a")...)
	r.fails("InvalidRequest", "PUT", u+"&partNumber=1")
	r.fails("InvalidArgument", "PUT", u+"&partNumber=1", withKey("b")...)
	r.fails("InvalidRequest", "PUT", r.upload("plain")+"&partNumber=1", withKey("a")...)
	var tags []string
	for i, part := range parts {
		h, _ := r.ok("PUT", fmt.Sprint(u, "&partNumber=", i+1), part, withKey("a")...)
		tags = append(tags, h.Get("ETag"))
	}
	r.ok("PUT", u+"&partNumber=2", parts[1], withKey("a", checksum.CRC32.Header(), sumOf(checksum.CRC32, parts[1]))...) // it keeps its tag
	dir := vfs.UploadsName + "/" + between(u, "=", "&")
	r.hides(dir+"/00002", parts[1])
	var earlier struct{ Key string }
	kept, err := r.local.Getxattr(t.Context(), fsapi.Root, r.mount.ino(dir), "user.s3.upload")
	must(t, err)
	if must(t, json.Unmarshal(kept, &earlier)); earlier.Key != "" {
		t.Error("an earlier release finds the upload, and would store plaintext")
	}
	if _, list := r.ok("GET", "?uploads", ""); !strings.Contains(list, "<Key>big<") {
		t.Errorf("the uploads are %s", list)
	}
	if _, list := r.ok("GET", u, ""); !strings.Contains(list, "<Size>100<") || strings.Contains(list, "Checksum") {
		t.Errorf("without the key the parts are %s", list)
	}
	if resp, answer := r.do("POST", "/box/"+u, completion(tags...)); resp.StatusCode != http.StatusBadRequest {
		t.Fatalf("checksums were joined without the key: %s", answer)
	}
	if _, answer := r.ok("POST", u, completion(tags...), withKey("a")...); !strings.Contains(answer, sumOf(defaultChecksum, text)) {
		t.Errorf("it ends with %s", answer)
	}
	if _, answer := r.ok("POST", u, completion(tags...), withKey("a")...); strings.Contains(answer, "Checksum") {
		t.Errorf("it ends again with %s", answer)
	}
	r.holds("big", "a", text)
	r.hides("big", text)
	h, got := r.ok("GET", "big?partNumber=2", "", withKey("a", "X-Amz-Checksum-Mode", "ENABLED")...)
	if got != parts[1] || h.Get(defaultChecksum.Header()) != sumOf(defaultChecksum, got) {
		t.Errorf("the second part is %q: %v", got, h)
	}
}

func TestClientKeysOfCopies(t *testing.T) {
	r := newSSERig(t)
	text := secretText(70_000)
	for _, from := range []string{"", "a"} {
		r.ok("PUT", "source", text, withKey(from)...)
		for _, to := range []string{"", "a", "b"} {
			name := "copy-" + from + "-" + to + "."
			r.ok("PUT", name, "", copyOf("source", from, withKey(to)...)...)
			r.holds(name, to, text)
			u := r.upload("part-"+name, withKey(to)...)
			_, answer := r.ok("PUT", u+"&partNumber=1", "", copyOf("source", from, withKey(to, "X-Amz-Copy-Source-Range", "bytes=7-69999")...)...)
			r.ok("POST", u, completion(between(answer, "<ETag>", "<"))) // without the key, as some clients do
			r.holds("part-"+name, to, text[7:])
			if to != "" {
				r.hides(name, text)
				r.hides("part-"+name, text[7:])
			}
		}
	}
	r.fails("InvalidRequest", "PUT", "x", copyOf("source", "")...)
	r.fails("InvalidArgument", "PUT", "x", copyOf("source", "b")...)
	r.ok("PUT", "source", "", copyOf("source", "a", withKey("b")...)...)
	r.holds("source", "b", text)
	if _, answer := r.ok("PUT", "source", "", copyOf("source", "b", withKey("b", "X-Amz-Checksum-Algorithm", "SHA1")...)...); !strings.Contains(answer, sumOf(checksum.SHA1, text)) {
		t.Errorf("a copy with a new checksum: %s", answer)
	}
}

// copyInParts is a multipart copy of a whole object, completed without a key.
func (r sseRig) copyInParts(source, from, name, to string) (status int) {
	r.t.Helper()
	u := r.upload(name, withKey(to)...)
	_, answer := r.ok("PUT", u+"&partNumber=1", "", copyOf(source, from, withKey(to)...)...)
	resp, _ := r.do("POST", "/box/"+u, completion(between(answer, "<ETag>", "<")))
	return resp.StatusCode
}

// trashed empties the trash, and returns the number of files that were in it.
func (r sseRig) trashed() (n int) {
	r.t.Helper()
	list, _, err := r.local.Trash(r.t.Context(), 0)
	must(r.t, err)
	for _, e := range list {
		if e.Attr.Type == fsapi.TypeRegular {
			n++
		}
	}
	_, err = r.local.EmptyTrash(r.t.Context(), 0, time.Time{})
	must(r.t, err)
	return n
}

// An object that gets a key, or another one, leaves nothing in the trash. Other overwrites can still be undone.
func TestNewKeyLeavesNothingInTheTrash(t *testing.T) {
	r := sseRig{newUnversionedRig(t)}.public()
	text := secretText(maxSmallEncryptedPutBytes + 1)
	inPlace := func(from, to string) { r.ok("PUT", "f", "", copyOf("f", from, withKey(to)...)...) }
	for _, step := range []struct {
		name, key string
		trashed   int
		do        func()
	}{
		{"multipart upload", "", 0, func() {
			u := r.upload("f")
			r.ok("PUT", u+"&partNumber=1", text)
			h, _ := r.ok("PUT", u+"&partNumber=1", text)
			r.ok("POST", u, completion(h.Get("ETag")))
		}},
		{"first key", "a", 0, func() { inPlace("", "a") }},
		{"other key", "b", 0, func() { inPlace("a", "b") }},
		{"other key in parts", "a", 0, func() { r.copyInParts("f", "b", "f", "a") }},
		{"overwrite with the same key", "a", 1, func() { r.ok("PUT", "f", text, withKey("a")...) }},
		{"copy of another object", "b", 1, func() {
			r.ok("PUT", "g", text)
			r.ok("PUT", "f", "", copyOf("g", "", withKey("b")...)...)
		}},
		{"no key", "", 1, func() { inPlace("b", "") }},
		{"first key in parts", "a", 0, func() { r.copyInParts("f", "", "f", "a") }},
		{"upload with a key over other content", "a", 2, func() {
			r.ok("PUT", "f", strings.Repeat("x", len(text)))
			r.ok("PUT", "f", text, withKey("a")...)
		}},
		{"no key again", "", 1, func() { inPlace("a", "") }},
		{"upload again with a key", "a", 0, func() { r.ok("PUT", "f", text, withKey("a")...) }},
	} {
		step.do()
		r.holds("f", step.key, text)
		if n := r.trashed(); n != step.trashed {
			t.Errorf("%s: %d files are in the trash, want %d", step.name, n, step.trashed)
		}
	}

	r.ok("PUT", "held", text)
	must(t, r.local.SetRetention(t.Context(), fsapi.Root, r.mount.ino("held"), policy.Retained{Hold: true}, policy.Override{}))
	r.fails("AccessDenied", "PUT", "held", copyOf("held", "", withKey("a")...)...)
	if status := r.copyInParts("held", "", "held", "a"); status != http.StatusForbidden {
		t.Errorf("a multipart copy onto a retained object: %d", status)
	}
	r.holds("held", "", text)
}

func TestClientKeysThroughOtherDoors(t *testing.T) {
	r := newSSERig(t)
	text := secretText(200_000)
	r.ok("PUT", "f", text, withKey("a")...)
	r.ok("PUT", "f?tagging", "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>")
	must(t, r.mount.rename("f", "g"))
	r.holds("g", "a", text)

	content, record := r.stored("g")
	must(t, r.mount.put("bare", string(content)))
	if _, got := r.ok("GET", "bare", "", withKey("a")...); got != text {
		t.Errorf("a copy without its record has %d bytes", len(got))
	}
	r.holds("bare", "", string(content))
	must(t, r.mount.batch(vfs.Op{Kind: vfs.OpXattr, Path: inBox("bare"), To: vfs.ObjectXattr, Data: record})) // as cp -a does
	r.holds("bare", "a", text)

	content[len(content)-1] ^= 1
	must(t, r.mount.put("g", string(content)))
	r.fails("InternalError", "GET", "g", withKey("a")...)
	r.fails("InternalError", "PUT", "x", copyOf("g", "a")...)
	must(t, r.mount.put("g", string(content[:100_000])))
	r.fails("InternalError", "GET", "g", withKey("a", "Range", "bytes=0-9")...)
	must(t, r.mount.put("g", "other bytes"))
	r.fails("InvalidRequest", "GET", "g", withKey("a")...)
	r.holds("g", "", "other bytes")
}

// Damage that is found after the answer has begun cuts the connection.
func TestLateDamageIsAnError(t *testing.T) {
	r := newSSERig(t)
	r.ok("PUT", "f", secretText(readSize+100_000), withKey("a")...)
	content, _ := r.stored("f")
	f, err := r.local.Open(t.Context(), fsapi.Root, r.mount.ino("f"), vfs.OpenWrite)
	must(t, err)
	_, err = f.WriteAt(t.Context(), []byte{^content[len(content)-20]}, int64(len(content)-20))
	must(t, err)
	must(t, f.Close())
	key := withKey("a")
	out, err := r.GetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: aws.String("f"), SSECustomerAlgorithm: &key[1], SSECustomerKey: &key[3], SSECustomerKeyMD5: &key[5]})
	must(t, err)
	defer out.Body.Close()
	if got, err := io.ReadAll(out.Body); err == nil || string(got) != secretText(len(got)) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
}

func TestKMSKeyIDs(t *testing.T) {
	r := newSSERig(t, `{"Effect":"Deny","Principal":"*","Action":"s3:PutObject","Resource":"arn:aws:s3:::box/strict/*",
		"Condition":{"StringNotEquals":{"s3:x-amz-server-side-encryption-aws-kms-key-id":"two"}}}`)
	kms := func(id string) []string { return []string{sseHeader, sseKMS, kmsKeyHeader, id} }
	shows := func(want string, header ...string) {
		t.Helper()
		r.ok("PUT", "f", "x", header...)
		if h, _ := r.ok("HEAD", "f", ""); h.Get(sseHeader)+" "+h.Get(kmsKeyHeader) != want {
			t.Errorf("want %s: %v", want, h)
		}
	}
	r.fails("KMS.NotFoundException", "PUT", "f", sseHeader, sseKMS)
	r.door.opts.KMSKeyIDs = []string{"one", "two"}
	r.fails("KMS.NotFoundException", "PUT", "f", kms("three")...)
	r.fails("InvalidArgument", "PUT", "f", kmsKeyHeader, "one")
	shows("aws:kms one", sseHeader, sseKMS)
	shows("aws:kms arn:aws:kms:two", kms("arn:aws:kms:two")...)
	r.fails("InvalidArgument", "GET", "f", sseHeader, sseKMS)

	r.fails("AccessDenied", "PUT", "strict/f", kms("one")...)
	r.fails("AccessDenied", "PUT", "strict/f", kms("three")...)
	u := r.upload("strict/f", kms("two")...)
	h, _ := r.ok("PUT", u+"&partNumber=1", "x")
	r.ok("POST", u, completion(h.Get("ETag")))

	rule := types.ServerSideEncryptionRule{
		ApplyServerSideEncryptionByDefault: &types.ServerSideEncryptionByDefault{SSEAlgorithm: sseKMS, KMSMasterKeyID: aws.String("two")},
		BucketKeyEnabled:                   aws.Bool(false), BlockedEncryptionTypes: &types.BlockedEncryptionTypes{EncryptionType: []types.EncryptionType{"SSE-C"}},
	}
	_, err := r.PutBucketEncryption(t.Context(), &s3.PutBucketEncryptionInput{Bucket: box(), ServerSideEncryptionConfiguration: &types.ServerSideEncryptionConfiguration{Rules: []types.ServerSideEncryptionRule{rule}}})
	must(t, err)
	got, err := r.GetBucketEncryption(t.Context(), &s3.GetBucketEncryptionInput{Bucket: box()})
	must(t, err)
	if !reflect.DeepEqual(got.ServerSideEncryptionConfiguration.Rules[0], rule) {
		t.Errorf("the rule comes back as %+v", got.ServerSideEncryptionConfiguration.Rules[0])
	}
	shows("aws:kms two")
	shows("AES256 ", sseHeader, sseS3)
	r.fails("AccessDenied", "PUT", "f", withKey("a")...)

	r.door.opts.IsEncrypted = func(string) bool { return false }
	r.fails("InvalidRequest", "PUT", "f", kms("one")...)
}
