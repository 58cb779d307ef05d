package groups

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/s3sign"
)

// events collects S3 events as "NAME BUCKET/KEY". As a webhook it refuses them while it is down.
type events struct {
	url  string
	down atomic.Bool

	mu   sync.Mutex
	seen []string
}

func serveWebhook(t *testing.T, l net.Listener) *events {
	e := &events{url: "http://" + l.Addr().String()}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if e.down.Load() || e.take(json.NewDecoder(r.Body)) != nil {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	return e
}

func (e *events) config() string {
	return fmt.Sprintf("[[webhook]]\nname = \"index\"\nurl = %q\n", e.url)
}

// take reads one message.
func (e *events) take(in *json.Decoder) error {
	var message struct {
		Records []struct {
			EventName string
			S3        struct{ Bucket, Object struct{ Name, Key string } }
		}
	}
	err := in.Decode(&message)
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, r := range message.Records {
		e.seen = append(e.seen, strings.TrimPrefix(r.EventName, "s3:")+" "+r.S3.Bucket.Name+"/"+r.S3.Object.Key)
	}
	return err
}

// await waits for the events that begin with lead and end with each of keys.
func (e *events) await(t *testing.T, lead string, keys ...string) {
	t.Helper()
	harness.Eventually(t, "all events have arrived", func() error {
		e.mu.Lock()
		defer e.mu.Unlock()
		for _, key := range keys {
			if !slices.Contains(e.seen, lead+key) {
				return fmt.Errorf("%s%s is not among %q", lead, key, e.seen)
			}
		}
		return nil
	})
}

func subscribe(t *testing.T, c *s3.Client, bucket string) {
	t.Helper()
	rule := types.QueueConfiguration{QueueArn: aws.String("arn:strake:webhook:::index"), Events: []types.Event{"s3:ObjectCreated:*", "s3:ObjectRemoved:*"}}
	_, err := c.PutBucketNotificationConfiguration(t.Context(), &s3.PutBucketNotificationConfigurationInput{
		Bucket: &bucket, NotificationConfiguration: &types.NotificationConfiguration{QueueConfigurations: []types.QueueConfiguration{rule}},
	})
	if err != nil {
		t.Fatal(err)
	}
}

// listen collects the events of all buckets until the test ends.
func (r *rig) listen() *events {
	_, key := r.admin()
	q, err := http.NewRequestWithContext(r.Context(), http.MethodGet, r.url("s3")+"/?events=s3:ObjectCreated:*&events=s3:BucketCreated:*&events=s3:BucketRemoved:*", nil)
	r.ok(err)
	signer := s3sign.Signer{ID: key[1], Secret: key[2]}
	r.ok(signer.S3(q))
	resp, err := http.DefaultClient.Do(q)
	if err != nil || resp.StatusCode != http.StatusOK {
		r.Fatalf("listen: %v %v", resp, err)
	}
	e := new(events)
	go func() {
		defer resp.Body.Close()
		for in := json.NewDecoder(bufio.NewReader(resp.Body)); e.take(in) == nil; {
		}
	}()
	return e
}

// TestEventsFollowVolume: a webhook gets the events of a bucket in every group. Those that it has not taken when the
// volume leaves a group outlast the move and a restart of the first server.
func TestEventsFollowVolume(t *testing.T) {
	harness.Slow(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	hook := serveWebhook(t, l)
	r := newRigWith(t, exec.Command, firstConfig+hook.config())
	r.run("volume", "create", "far", "--group", "0")
	c, _ := r.admin()
	subscribe(t, c, "far")
	listener, door := r.listen(), r.ways("far")["s3"]
	r.ok(door.put("first", "x"))
	r.run("volume", "move", "far", "--group", "1", "--wait")
	r.ok(door.put("dir/second", "x"))
	r.put("far", "/third", "x")
	hook.await(t, "ObjectCreated:Put far/", "first", "dir/second", "third")
	listener.await(t, "ObjectCreated:Put far/", "first", "dir/second", "third")
	_, err = c.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: aws.String("far"), Key: aws.String("dir/second")})
	r.ok(err)
	hook.await(t, "ObjectRemoved:Delete far/", "dir/second")

	hook.down.Store(true)
	r.ok(door.put("fourth", "x"))
	r.ok(door.put("fifth", "x"))
	r.run("volume", "move", "far", "--group", "0")
	harness.Until(t, "the move waits", func() bool { return strings.Contains(r.run("volume", "list"), "webhook index has not received") })
	r.ok(r.first.Restart(r.serve(r.data, firstConfig+hook.config())))
	hook.down.Store(false)
	hook.await(t, "ObjectCreated:Put far/", "fourth", "fifth")
	harness.Until(t, "the move has ended", func() bool { return !strings.Contains(r.run("volume", "list"), "moves from") })
}

// TestTransitionInAnotherGroup: a lifecycle rule moves an object of group 1 to the cold tier, if the policy allows that.
func TestTransitionInAnotherGroup(t *testing.T) {
	harness.Slow(t)
	r := newRig(t)
	r.run("volume", "create", "far", "--group", "1")
	c, _ := r.admin()
	bucket := aws.String("far")
	rule := &s3.PutBucketLifecycleConfigurationInput{Bucket: bucket, LifecycleConfiguration: &types.BucketLifecycleConfiguration{Rules: []types.LifecycleRule{{
		Status: "Enabled", Filter: &types.LifecycleRuleFilter{},
		Transitions: []types.Transition{{Date: aws.Time(time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)), StorageClass: "GLACIER_IR"}},
	}}}}
	if _, err := c.PutBucketLifecycleConfiguration(t.Context(), rule); err == nil || !strings.Contains(err.Error(), "--volume far'") {
		t.Errorf("a rule that the policy forbids: %v", err)
	}
	r.run("drive", "add", "cold", filepath.Join(r.dir, "cold"), "--tier", "cold", "--reserve", "1MiB", "--group", "1")
	r.run("policy", "set", "/", "copies=hot:1:evictable,cold:1", "--volume", "far")
	r.ok(r.ways("far")["s3"].put("old", strings.Repeat(os.TempDir(), 1<<17)))
	r.run("flush")
	_, err := c.PutBucketLifecycleConfiguration(t.Context(), rule)
	r.ok(err)
	harness.Eventually(t, "the object is cold", func() error {
		r.startFirst() // which applies the rules
		return harness.Poll(5*time.Second, func() error {
			o, err := c.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: bucket, Key: aws.String("old")})
			if err == nil && o.StorageClass != "GLACIER_IR" {
				err = fmt.Errorf("its class is %q", o.StorageClass)
			}
			return err
		})
	})
}

// TestBucketsAreVolumes: a member's new bucket in another group has what a directory would have had.
func TestBucketsAreVolumes(t *testing.T) {
	r := newRigWith(t, exec.Command, strings.Replace(firstConfig, "[s3]\n", "[s3]\nnew_buckets = \"volumes\"\n", 1))
	r.run("policy", "set", "/", "trash=3d")
	r.run("snapshot", "schedule", "set", "--daily", "5")
	r.run("access-policy", "put", "makers", r.file("makers.json", `{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:CreateBucket", "Resource": "arn:aws:s3:::*"}]}`))
	clientOf := func(m member) *s3.Client {
		return s3.New(s3.Options{Region: "us-east-1", BaseEndpoint: aws.String(r.url("s3")), UsePathStyle: true, Credentials: credentials.NewStaticCredentialsProvider(m.key, m.secret, "")})
	}
	anna, bert := r.member("anna", "--policy", "makers"), r.member("bert", "--policy", "makers")
	c, listener, bucket, key := clientOf(anna), r.listen(), aws.String("photos"), aws.String("dir/one")
	_, err := c.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: bucket})
	r.ok(err)
	if list := r.run("volume", "list"); !regexp.MustCompile(`photos +1 `).MatchString(list) {
		t.Fatalf("the volumes are:\n%s", list)
	}
	r.says("trash=3d", "policy", "show", "/", "--volume", "photos")
	r.says("photos", "snapshot", "schedule", "list")
	_, err = c.PutObject(t.Context(), &s3.PutObjectInput{Bucket: bucket, Key: key, Body: strings.NewReader("x")})
	r.ok(err)
	if _, err := clientOf(bert).GetObject(t.Context(), &s3.GetObjectInput{Bucket: bucket, Key: key}); err == nil || !strings.Contains(err.Error(), "AccessDenied") {
		t.Errorf("another member reads: %v", err)
	}
	if _, err := c.DeleteBucket(t.Context(), &s3.DeleteBucketInput{Bucket: bucket}); err == nil || !strings.Contains(err.Error(), "BucketNotEmpty") {
		t.Errorf("deleting a bucket with an object: %v", err)
	}
	remove := func() {
		_, err = c.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: bucket, Key: key})
		r.ok(err)
	}
	remove()

	t.Log("only its owner finds the object in the trash")
	restore := func(m member) error {
		q, err := http.NewRequest(http.MethodPost, r.url("rest")+"/v1/admin/trash/restore", strings.NewReader(`{"volume": "photos", "path": "/dir/one"}`))
		r.ok(err)
		q.SetBasicAuth(m.key, m.secret)
		q.Header.Set("Content-Type", "application/json")
		resp, err := http.DefaultClient.Do(q)
		r.ok(err)
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			text, _ := bufio.NewReader(resp.Body).ReadString('\n')
			return fmt.Errorf("%s: %s", resp.Status, text)
		}
		return nil
	}
	if restore(bert) == nil {
		t.Error("another member restores it")
	}
	r.ok(restore(anna))
	remove()

	t.Log("the name of a deleted bucket is free, and its trash stays")
	_, err = c.DeleteBucket(t.Context(), &s3.DeleteBucketInput{Bucket: bucket})
	r.ok(err)
	admin, _ := r.admin()
	if list, err := admin.ListBuckets(t.Context(), nil); err != nil || len(list.Buckets) > 0 {
		t.Errorf("the buckets are %+v: %v", list, err)
	}
	r.says("/dir", "trash", "list", "--volume", regexp.MustCompile(`\.deleted-bucket-\d+-photos`).FindString(r.run("volume", "list")))
	listener.await(t, "Bucket", "Created:* photos/", "Removed:* photos/")

	t.Log("under a quota of the default volume, a bucket stays in it")
	r.run("volume", "set", "main", "--quota-bytes", "1GiB")
	_, err = clientOf(bert).CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: bucket})
	r.ok(err)
	r.run("ls", "/photos")

	r.run("volume", "create", "disks", "--group", "1")
	r.run("device", "create", "vm", "1MiB", "--volume", "disks")
	r.says("disks/vm", "--json", "device", "list")
}
