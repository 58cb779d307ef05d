package buckets

import (
	"bytes"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/test/harness"
)

func TestCephAsSource(t *testing.T) {
	isolated(t, func() {
		startCeph(t)
		testAsSource(t, abilities{versions: true, tags: true, keys: []string{"a", "a/b", "/lead", "two//slashes", "up/../down"}})
	})
}

func TestGarageAsSource(t *testing.T) {
	isolated(t, func() {
		startGarage(t)
		testAsSource(t, abilities{largeMetadata: true, keys: []string{"a", "a/b", "two//slashes"}, warns: "leading slash"})
	})
}

func TestSeaweedFSAsSource(t *testing.T) {
	isolated(t, func() {
		startSeaweedFS(t)
		testAsSource(t, abilities{versions: true, tags: true, largeMetadata: true, keys: []string{"a", "a/b"}, warns: "leading slash"})
	})
}

func TestMinIOAsSource(t *testing.T) {
	isolated(t, func() { startMinIO(t); testAsSource(t, abilities{versions: true, tags: true, warns: "MinIO hides"}) })
}

// abilities are what a service can store.
type abilities struct {
	versions, tags, largeMetadata bool

	keys  []string // that not every service has
	warns string   // what a migration says of the keys that it lacks
}

const followerURL = "http://127.0.0.1:7521"

// startFollower starts a cluster, and returns its node that does not lead. Its commands go to its own REST door.
func startFollower(t *testing.T) *machine {
	config := func(name string, port int) string {
		return "--config=" + tempFile(t, fmt.Sprintf("[rest]\nlisten = \"127.0.0.1:%d\"\n[s3]\nlisten = \"127.0.0.1:%d\"\n"+
			"[cluster]\nname = %q\nlisten = \"127.0.0.1:%d\"\nmulticast = false\n", port, port+1, name, port+5))
	}
	leader, follower := newMachine(t), newMachine(t)
	harness.Serve(t, leader.command(t.Context(), "serve", config("n1", 7420)))
	leader.run("cluster", "init")
	leader.run("access-key", "create", "admin", "--id", accessKey, "--secret-file", tempFile(t, secretKey))
	follower.run("cluster", "join", regexp.MustCompile(`strake-join-\S+`).FindString(leader.run("cluster", "invite")), config("n2", 7520))
	node := harness.Start(t, follower.command(t.Context(), "serve", config("n2", 7520)))
	must(t, node.Await(func() error { _, err := clientAt(followerURL).ListBuckets(t.Context(), nil); return err }))
	follower.env = []string{
		"STRAKE_SERVER=http://127.0.0.1:7520", "STRAKE_TOKEN_FILE=" + leader.data + "/token", "AWS_ACCESS_KEY_ID=" + accessKey, "AWS_SECRET_ACCESS_KEY=" + secretKey,
	}
	return follower
}

func clientAt(url string) *s3.Client {
	return s3.New(s3.Options{
		BaseEndpoint: &url, Region: region, UsePathStyle: true, Credentials: credentials.NewStaticCredentialsProvider(accessKey, secretKey, ""),
		RequestChecksumCalculation: aws.RequestChecksumCalculationWhenRequired, ResponseChecksumValidation: aws.ResponseChecksumValidationWhenRequired,
	})
}

// source fills the running service, and remembers what clients can read from it.
type source struct {
	t       *testing.T
	c       *s3.Client
	written map[versionName]bool
}

// versionName names a version; an empty id: the newest.
type versionName struct{ bucket, key, id string }

func (s *source) ok(_ any, err error) {
	s.t.Helper()
	must(s.t, err)
}

func (s *source) put(bucket, key, body string, change ...func(*s3.PutObjectInput)) string {
	s.t.Helper()
	in := &s3.PutObjectInput{Bucket: &bucket, Key: &key, Body: strings.NewReader(body)}
	for _, f := range change {
		f(in)
	}
	out, err := s.c.PutObject(s.t.Context(), in)
	must(s.t, err)
	s.written[versionName{bucket, key, ""}], s.written[versionName{bucket, key, aws.ToString(out.VersionId)}] = true, true
	return aws.ToString(out.VersionId)
}

func (s *source) remove(bucket, key string, id *string) {
	s.t.Helper()
	s.ok(s.c.DeleteObject(s.t.Context(), &s3.DeleteObjectInput{Bucket: &bucket, Key: &key, VersionId: id}))
}

func (s *source) putParts(bucket, key string, sizes ...int) {
	u, err := s.c.CreateMultipartUpload(s.t.Context(), &s3.CreateMultipartUploadInput{Bucket: &bucket, Key: &key, ContentType: aws.String("text/parts")})
	must(s.t, err)
	var done types.CompletedMultipartUpload
	for i, size := range sizes {
		n := aws.Int32(int32(i + 1))
		p, err := s.c.UploadPart(s.t.Context(), &s3.UploadPartInput{Bucket: &bucket, Key: &key, UploadId: u.UploadId, PartNumber: n, Body: bytes.NewReader(bytes.Repeat([]byte{byte(i)}, size))})
		must(s.t, err)
		done.Parts = append(done.Parts, types.CompletedPart{PartNumber: n, ETag: p.ETag})
	}
	s.ok(s.c.CompleteMultipartUpload(s.t.Context(), &s3.CompleteMultipartUploadInput{Bucket: &bucket, Key: &key, UploadId: u.UploadId, MultipartUpload: &done}))
	s.written[versionName{bucket, key, ""}] = true
}

func (s *source) fill(can abilities) {
	for _, name := range []string{"history", "withdrawn"} {
		s.ok(s.c.CreateBucket(s.t.Context(), &s3.CreateBucketInput{Bucket: &name}))
	}
	s.put("withdrawn", "a", "text")
	keys := append([]string{"a b+c%2F&<ü>?#", "d-", "d.x/y", "d/x", "d/y/z", "gone", "replaced"}, can.keys...)
	for i := range 1010 { // more than a page, which SeaweedFS lists before m-; only some are read back
		s.ok(s.c.PutObject(s.t.Context(), &s3.PutObjectInput{Bucket: aws.String(bucketName), Key: aws.String(fmt.Sprint("m/", i))}))
	}
	for _, key := range append(keys, "m-", "m/0", "m/999") {
		s.put(bucketName, key, key)
	}
	s.put(bucketName, "folder/", "")
	s.put(bucketName, "empty", "")
	s.putParts(bucketName, "parts", 5<<20+1, 7)
	s.put(bucketName, "described", "text", func(in *s3.PutObjectInput) {
		in.ContentType, in.CacheControl, in.Metadata = aws.String("text/x-odd"), aws.String("max-age=5"), map[string]string{"colour": "deep red"}
		if can.tags {
			in.Tagging = aws.String("a=1&b=2")
		}
		if can.largeMetadata {
			in.Metadata["large"] = strings.Repeat("x", 3000)
		}
	})
	s.put("history", "doc", "first")
	if can.versions {
		s.ok(s.c.PutBucketVersioning(s.t.Context(), &s3.PutBucketVersioningInput{Bucket: aws.String("history"), VersioningConfiguration: &types.VersioningConfiguration{Status: "Enabled"}}))
		s.written[versionName{"history", "doc", "null"}] = true
		s.ok(s.c.CreateBucket(s.t.Context(), &s3.CreateBucketInput{Bucket: aws.String("locked"), ObjectLockEnabledForBucket: aws.Bool(true)}))
		s.put("locked", "free", "x")
	}
	s.put("history", "doc", "second")
	s.remove("history", "doc", nil)
	s.put("history", "doc", "third")
	s.put("history", "deleted", "x")
	s.remove("history", "deleted", nil)
}

// read describes what a client gets for everything that was ever written, without asking for a listing.
func (s *source) read(c *s3.Client, can abilities) map[versionName]string {
	all := map[versionName]string{}
	for name := range s.written {
		in := &s3.GetObjectInput{Bucket: &name.bucket, Key: &name.key}
		if name.id != "" && can.versions {
			in.VersionId = &name.id
		}
		o, err := c.GetObject(s.t.Context(), in)
		if err != nil && strings.Contains(err.Error(), "StatusCode: 404") {
			continue
		}
		must(s.t, err)
		body, err := io.ReadAll(o.Body)
		must(s.t, err)
		all[name] = fmt.Sprintf("%d %.40q", len(body), body)
		if strings.HasSuffix(name.key, "/") {
			continue
		}
		all[name] += fmt.Sprintln("", *o.ETag, aws.ToString(o.ContentType), aws.ToString(o.CacheControl), o.Metadata, o.LastModified)
		if name.key == "described" && can.tags {
			tags, err := c.GetObjectTagging(s.t.Context(), &s3.GetObjectTaggingInput{Bucket: in.Bucket, Key: in.Key})
			must(s.t, err)
			slices.SortFunc(tags.TagSet, func(a, b types.Tag) int { return strings.Compare(*a.Key, *b.Key) })
			for _, tag := range tags.TagSet {
				all[name] += *tag.Key + "=" + *tag.Value
			}
		}
	}
	return all
}

// testAsSource migrates the running service into a cluster, through a node that does not lead.
func testAsSource(t *testing.T, can abilities) {
	s := &source{t: t, c: clientAt(endpoint), written: map[versionName]bool{}}
	s.fill(can)
	node := startFollower(t)
	args := []string{"migrate", "s3://", "--from", endpoint, "--to", followerURL, "--verify"}
	migrate := func(says string, flags ...string) []byte {
		t.Helper()
		out, err := node.command(t.Context(), append(args, flags...)...).CombinedOutput()
		if t.Logf("%s", out); err != nil || !bytes.Contains(out, []byte(says)) || !bytes.Contains(out, []byte(": the source can be erased")) {
			t.Fatalf("got %v, want success and %q", err, says)
		}
		if diff := cmp.Diff(s.read(s.c, can), s.read(clientAt(followerURL), can)); diff != "" {
			t.Errorf("(-source +Strake):\n%s", diff)
		}
		return out
	}
	first := migrate("; 0 unchanged; updated 0; deleted 0")
	if !bytes.Contains(first, []byte(can.warns)) {
		t.Errorf("no warning with %q", can.warns)
	}
	if again := migrate("copied 0 versions, 0 B, and 0 delete markers"); !bytes.Contains(again, regexp.MustCompile(`updated .* failed`).Find(first)) {
		t.Error("the second run verifies another number of versions")
	}

	s.put(bucketName, "replaced", "other content")
	s.remove(bucketName, "gone", nil)
	if id := s.put("history", "doc", "fourth"); can.versions {
		s.put("history", "doc", "fifth")
		s.remove("history", "doc", &id)
	}
	s.remove("withdrawn", "a", nil)
	s.ok(s.c.DeleteBucket(t.Context(), &s3.DeleteBucketInput{Bucket: aws.String("withdrawn")}))
	node.refuses("withdrawn: the bucket was deleted at the source", args...)
	migrate("deleted 1;", "--delete")
}
