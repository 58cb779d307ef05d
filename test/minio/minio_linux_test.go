package minio

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

const (
	oldURL, newURL = "http://127.0.0.1:9000", "http://127.0.0.1:7421"
	insideEnv      = "STRAKE_TEST_MINIO"
)

func TestMove(t *testing.T) { inOwnNetwork(t, move) }

// inOwnNetwork runs the test binary again in a network of its own, where MinIO reaches nothing.
func inOwnNetwork(t *testing.T, test func(*testing.T)) {
	if os.Getenv(insideEnv) != "" {
		test(t)
		return
	}
	harness.Slow(t)
	harness.Root(t)
	path := os.Getenv("PATH")
	if _, err := exec.LookPath("minio"); err != nil {
		path = filepath.Dir(servers.Find(t, "minio.env/bin/minio")) + ":" + path
	}
	cmd := harness.NewMachine(t).Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v", "-test.timeout=5m")
	cmd.Env = append(cmd.Env, insideEnv+"=1", "PATH="+path, "STRAKE_BIN="+harness.Program(t))
	out, err := cmd.CombinedOutput()
	if t.Logf("%s", out); err != nil {
		t.Fatal(err)
	}
}

// world has both servers. old and now are clients with the keys of MinIO's user ann.
type world struct {
	*testing.T
	dir      string
	old, now *s3.Client
	strake   *harness.Process
}

func (w *world) must(_ any, err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) command(line string) *exec.Cmd {
	words := strings.Fields(line)
	if words[0] == "strake" {
		words[0] = os.Getenv("STRAKE_BIN")
	}
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Dir = w.dir
	cmd.Env = append(os.Environ(), "STRAKE_DATA="+filepath.Join(w.dir, "strake"),
		"MINIO_ROOT_USER=root", "MINIO_ROOT_PASSWORD=root-secret", "MINIO_UPDATE=off", "MINIO_BROWSER=off",
		"MINIO_KMS_SECRET_KEY=key:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=",
		"MC_HOST_old=http://root:root-secret@127.0.0.1:9000", "MC_HOST_ann=http://ann:ann-secret@127.0.0.1:7421", "MC_HOST_bob=http://bob:bob-secret@127.0.0.1:7421")
	return cmd
}

func (w *world) run(lines ...string) (last string) {
	w.Helper()
	for _, line := range lines {
		out, err := w.command(line).CombinedOutput()
		if last = string(out); err != nil {
			w.Fatalf("%s: %v\n%s", line, err, out)
		}
	}
	return last
}

func clientOf(url string) *s3.Client {
	return s3.New(s3.Options{
		BaseEndpoint: &url, UsePathStyle: true, Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("ann", "ann-secret", ""),
		RequestChecksumCalculation: aws.RequestChecksumCalculationWhenRequired,
	})
}

func (w *world) put(bucket, key, body string, change ...func(*s3.PutObjectInput)) *string {
	w.Helper()
	in := &s3.PutObjectInput{Bucket: &bucket, Key: &key, Body: strings.NewReader(body)}
	for _, f := range change {
		f(in)
	}
	out, err := w.old.PutObject(w.Context(), in)
	w.must(out, err)
	return out.VersionId
}

func (w *world) putParts(key string, sum types.ChecksumAlgorithm, sizes ...int) {
	bucket := aws.String("history")
	u, err := w.old.CreateMultipartUpload(w.Context(), &s3.CreateMultipartUploadInput{Bucket: bucket, Key: &key, ChecksumAlgorithm: sum})
	w.must(u, err)
	var parts []types.CompletedPart
	for i, size := range sizes {
		n := aws.Int32(int32(i + 1))
		p, err := w.old.UploadPart(w.Context(), &s3.UploadPartInput{
			Bucket: bucket, Key: &key, UploadId: u.UploadId, PartNumber: n, ChecksumAlgorithm: sum, Body: bytes.NewReader(bytes.Repeat([]byte{byte(i)}, size)),
		})
		w.must(p, err)
		parts = append(parts, types.CompletedPart{PartNumber: n, ETag: p.ETag, ChecksumCRC32C: p.ChecksumCRC32C})
	}
	w.must(w.old.CompleteMultipartUpload(w.Context(), &s3.CompleteMultipartUploadInput{Bucket: bucket, Key: &key, UploadId: u.UploadId, MultipartUpload: &types.CompletedMultipartUpload{Parts: parts}}))
}

func (w *world) remove(bucket, key string, version *string) {
	w.Helper()
	w.must(w.old.DeleteObject(w.Context(), &s3.DeleteObjectInput{Bucket: &bucket, Key: &key, VersionId: version}))
}

func lockFor(mode types.ObjectLockMode, d time.Duration) func(*s3.PutObjectInput) {
	return func(in *s3.PutObjectInput) {
		in.ObjectLockMode, in.ObjectLockRetainUntilDate, in.ChecksumAlgorithm = mode, aws.Time(time.Now().Add(d)), types.ChecksumAlgorithmCrc32
	}
}

const readPlain = `{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["s3:GetObject","s3:ListBucket","s3:GetBucketLocation"],"Resource":["arn:aws:s3:::plain","arn:aws:s3:::plain/*"]}]}`

func (w *world) fill() {
	w.must(nil, os.WriteFile(filepath.Join(w.dir, "read.json"), []byte(readPlain), 0o600))
	w.run("mc admin user add old ann ann-secret", "mc admin policy attach old readwrite --user ann",
		"mc admin user add old bob bob-secret", "mc admin policy create old read-plain read.json", "mc admin policy attach old read-plain --user bob",
		"mc mb old/plain old/history", "mc mb --with-lock old/locked", "mc quota set old/plain --size 1GiB", "mc tag set old/plain team=a",
		"mc anonymous set download old/plain/public", "mc ilm rule add old/plain --prefix tmp/ --expire-days 30")
	for _, key := range []string{"a b+c%2F&<ü>?#", "public/x", "folder/", "folder-2", "folder/in", ".s3~self", "d/.strake", "tab\there", "gone"} {
		w.put("plain", key, strings.Repeat(key, len(strings.TrimSuffix(key, "/"))/len(key)))
	}
	w.put("plain", "described", "not gzip", func(in *s3.PutObjectInput) {
		in.ContentType, in.ContentEncoding, in.CacheControl = aws.String("text/x-odd"), aws.String("gzip"), aws.String("max-age=5")
		in.Metadata, in.Tagging, in.ChecksumAlgorithm = map[string]string{"colour": "deep  red"}, aws.String("a=1&b=x%20y"), types.ChecksumAlgorithmSha256
	})
	w.put("plain", "encrypted", "secret", func(in *s3.PutObjectInput) { in.ServerSideEncryption = types.ServerSideEncryptionAes256 })
	w.put("plain", "empty", "")

	w.put("history", "doc", "null version")
	w.run("mc version enable old/history")
	w.put("history", "doc", "second")
	w.remove("history", "doc", nil)
	w.put("history", "doc", "third")
	w.put("history", "deleted", "x")
	w.remove("history", "deleted", nil)
	w.putParts("parts", "", 5<<20+1, 7)
	w.putParts("parts", types.ChecksumAlgorithmCrc32c, 5<<20, 3)

	w.put("locked", "free", "before the default")
	w.put("locked", "kept", "1", lockFor(types.ObjectLockModeCompliance, time.Hour))
	w.put("locked", "kept", "2", lockFor(types.ObjectLockModeGovernance, time.Hour))
	w.put("locked", "held", "x")
	w.run("mc legalhold set old/locked/held", "mc retention set --default governance 1d old/locked")
}

// describe lists all versions of a bucket, and what a GET says of each.
func (w *world) describe(c *s3.Client, bucket string) (lines []string) {
	w.Helper()
	l, err := c.ListObjectVersions(w.Context(), &s3.ListObjectVersionsInput{Bucket: &bucket})
	w.must(l, err)
	for _, d := range l.DeleteMarkers {
		lines = append(lines, fmt.Sprintln("marker", *d.Key, *d.VersionId, *d.IsLatest, d.LastModified))
	}
	for _, v := range l.Versions {
		if strings.HasSuffix(*v.Key, "/") { // a directory, which has a date of its own
			lines = append(lines, fmt.Sprintln(*v.Key, *v.VersionId, *v.ETag))
			continue
		}
		lines = append(lines, fmt.Sprintln(*v.Key, *v.VersionId, *v.IsLatest, v.LastModified, *v.ETag, *v.Size))
		in := &s3.GetObjectInput{Bucket: &bucket, Key: v.Key, VersionId: v.VersionId, ChecksumMode: types.ChecksumModeEnabled}
		o, err := c.GetObject(w.Context(), in)
		w.must(o, err)
		body, err := io.ReadAll(o.Body)
		w.must(body, err)
		lines = append(lines, fmt.Sprintf("%x until %v", sha256.Sum256(body), o.ObjectLockRetainUntilDate))
		h := middleware.GetRawResponse(o.ResultMetadata).(*smithyhttp.Response).Header
		for _, name := range strings.Fields(`Etag Last-Modified Content-Type Content-Encoding Cache-Control X-Amz-Meta-Colour X-Amz-Server-Side-Encryption
			X-Amz-Checksum-Crc32 X-Amz-Checksum-Crc32c X-Amz-Checksum-Sha256 X-Amz-Object-Lock-Mode X-Amz-Object-Lock-Legal-Hold`) {
			lines = append(lines, name+": "+h.Get(name))
		}
		tags, err := c.GetObjectTagging(w.Context(), &s3.GetObjectTaggingInput{Bucket: &bucket, Key: v.Key, VersionId: v.VersionId})
		w.must(tags, err)
		var pairs []string
		for _, tag := range tags.TagSet {
			pairs = append(pairs, *tag.Key+"="+*tag.Value)
		}
		lines = append(lines, slices.Sorted(slices.Values(pairs))...)
		if strings.Contains(*v.ETag, "-") {
			p, err := c.HeadObject(w.Context(), &s3.HeadObjectInput{Bucket: &bucket, Key: v.Key, VersionId: v.VersionId, PartNumber: aws.Int32(2)})
			w.must(p, err)
			lines = append(lines, fmt.Sprintln("part 2 of", *p.PartsCount, *p.ContentLength))
		}
	}
	return lines
}

func (w *world) compare() {
	w.Helper()
	for _, bucket := range []string{"plain", "history", "locked"} {
		if diff := cmp.Diff(w.describe(w.old, bucket), w.describe(w.now, bucket)); diff != "" {
			w.Errorf("%s (-MinIO +Strake):\n%s", bucket, diff)
		}
	}
}

func (w *world) says(line string, words ...string) {
	w.Helper()
	out := w.run(line)
	for _, word := range words {
		if !strings.Contains(out, word) {
			w.Errorf("%s does not say %q:\n%s", line, word, out)
		}
	}
}

func (w *world) fails(line string) string {
	w.Helper()
	out, err := w.command(line).CombinedOutput()
	if err == nil {
		w.Errorf("%s succeeds:\n%s", line, out)
	}
	return string(out)
}

func status(url string) error {
	resp, err := http.Get(url)
	if err == nil && resp.Body.Close() == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", url, resp.Status)
	}
	return err
}

// newWorld starts both servers.
func newWorld(t *testing.T) (w *world, minio *harness.Process) {
	w = &world{T: t, dir: t.TempDir(), old: clientOf(oldURL), now: clientOf(newURL)}
	minio = harness.Start(t, w.command("minio server --address 127.0.0.1:9000 minio"))
	w.strake = harness.ServeUntilEnd(t, w.command("strake serve"))
	w.must(nil, minio.Await(func() error { return status(oldURL + "/minio/health/cluster") }))
	return w, minio
}

func move(t *testing.T) {
	w, minio := newWorld(t)
	w.fill()
	w.run("mc admin cluster iam export old")

	const migrate = "strake migrate s3:// --alias old --iam old-iam-info.zip"
	w.says(migrate+" --dry-run", "create locked", "would copy 22 versions")
	if out := w.run("strake access-key list") + w.run("strake ls /"); strings.Contains(out, "migrate") || strings.Contains(out, "ann") || strings.Contains(out, "plain") {
		t.Fatalf("a dry run leaves:\n%s", out)
	}
	w.says(migrate+" --verify", "copied 22 versions", "2 delete markers", "verified 22", "0 failed", ": the source can be erased")
	w.compare()

	w.put("plain", "described", "replaced")
	w.remove("plain", "gone", nil)
	brief := w.put("history", "doc", "fourth")
	w.put("locked", "new", "under the default", func(in *s3.PutObjectInput) { in.ChecksumAlgorithm = types.ChecksumAlgorithmCrc32 })
	w.remove("locked", "held", nil)
	w.run("mc tag set old/locked/kept state=new", "mc retention set governance 3d old/locked/kept", "mc tag set old/plain team=b")
	w.says("strake migrate s3:// --from "+oldURL, "copied 3 versions", "updated 1; deleted 1")
	w.remove("history", "doc", brief)
	w.run("mc version suspend old/history")
	w.put("history", "doc", "another null version")
	w.says(migrate, "copied 1 version,")
	w.compare()

	w.takeAway()
	w.hiddenKeys()

	w.run("mc retention clear old/locked/kept")
	w.says("strake migrate s3://locked --alias old", "keeps its lock in Strake")
	minio.Kill()
	w.secondServer()
	w.goOn()
}

// goOn uses Strake with the keys of MinIO.
func (w *world) goOn() {
	w.says("mc cat bob/plain/described", "replaced")
	w.fails("mc cp read.json bob/plain/")
	w.fails("mc cat bob/history/doc")
	w.run("mc cp read.json ann/history/doc", "mc cp read.json ann/plain/folder/in", "mc rm ann/plain/empty", "mc version enable ann/history", "mc cp read.json ann/history/parts")
	w.says("mc undo ann/history/deleted", "reverted")
	w.says("mc cat ann/history/deleted", "x")
	w.says("mc tag list ann/plain", ": b")
	w.says("mc ilm rule export ann/plain", "tmp/")
	w.says("mc retention info --default ann/locked", "GOVERNANCE")
	w.says("strake quota show /plain", "1.0 GiB")
	w.must(nil, status(newURL+"/plain/public/x"))
	l, err := w.now.ListObjectVersions(w.Context(), &s3.ListObjectVersionsInput{Bucket: aws.String("locked")})
	w.must(l, err)
	for _, v := range l.Versions {
		_, err := w.now.DeleteObject(w.Context(), &s3.DeleteObjectInput{Bucket: aws.String("locked"), Key: v.Key, VersionId: v.VersionId})
		if (err == nil) != (*v.Key == "free") {
			w.Errorf("delete %s %s: %v", *v.Key, *v.VersionId, err)
		}
	}
	if exec.Command("python3", "-c", "import boto3").Run() != nil {
		w.Log("boto3 is not installed, and is not tried")
		return
	}
	w.must(nil, os.WriteFile(filepath.Join(w.dir, "client.py"), []byte(boto), 0o600))
	w.says("python3 client.py", "3 versions, the oldest of 5242888 bytes")
}

const boto = `import boto3
s3 = boto3.client("s3", endpoint_url="` + newURL + `", aws_access_key_id="ann", aws_secret_access_key="ann-secret")
versions = s3.list_object_versions(Bucket="history", Prefix="parts")["Versions"]
bodies = [s3.get_object(Bucket="history", Key="parts", VersionId=v["VersionId"])["Body"].read() for v in versions]
s3.put_object(Bucket="history", Key="parts", Body=b"new", IfMatch=versions[0]["ETag"])
print(len(versions), "versions, the oldest of", len(bodies[-1]), "bytes")
`
