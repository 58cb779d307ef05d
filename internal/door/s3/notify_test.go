package s3

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
)

// changes are a Feed of what a FS tells its watchers, a batch each.
type changes struct {
	mu   sync.Mutex
	cond *sync.Cond
	list []fsapi.Change
}

func newChanges(fs vfs.FS) *changes {
	c := &changes{}
	c.cond = sync.NewCond(&c.mu)
	fs.Watch(func(one fsapi.Change) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.list = append(c.list, one)
		c.cond.Broadcast()
	})
	return c
}

func (c *changes) VolumeName(fsapi.VolumeID) string { return "main" }

func (c *changes) Last() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return uint64(len(c.list))
}

func (c *changes) Follow(ctx context.Context, from uint64, fn func(uint64, []fsapi.Change) error) error {
	defer context.AfterFunc(ctx, c.cond.Broadcast)()
	for ; ctx.Err() == nil; from++ {
		c.mu.Lock()
		for uint64(len(c.list)) < from && ctx.Err() == nil {
			c.cond.Wait()
		}
		if ctx.Err() != nil {
			c.mu.Unlock()
			break
		}
		one := c.list[from-1]
		c.mu.Unlock()
		if err := fn(from, []fsapi.Change{one}); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (r *records) Setting(_ context.Context, name string) ([]byte, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	v, ok := r.m[name]
	if !ok {
		return nil, fsapi.Errorf(fsapi.NotExist, "no %s", name)
	}
	return v, nil
}

// A webhook hears of what happens through any door, also after it did not answer.
func TestNotifications(t *testing.T) {
	harness.Slow(t)
	r := newRig(t)
	heard := make(chan string, 100)
	var away atomic.Bool
	away.Store(true)
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if away.Swap(false) {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		var in struct{ Records []eventRecord }
		if err := json.NewDecoder(req.Body).Decode(&in); err != nil || req.Header.Get("Authorization") != "Bearer secret" {
			t.Errorf("%v, %q", err, req.Header.Get("Authorization"))
		}
		for _, e := range in.Records {
			heard <- e.Name + " " + e.S3.Bucket.Name + " " + e.S3.Object.Key
		}
	}))
	defer hook.Close()
	r.door.opts.Webhooks = map[string]Webhook{"index": {URL: hook.URL, Token: "secret"}}
	feed := newChanges(r.fs)
	marks := &records{m: map[string][]byte{}}
	r.door.opts.Feed, r.door.opts.Cursors = feed, marks
	configure := func(target string) error {
		_, err := r.PutBucketNotificationConfiguration(t.Context(), &s3.PutBucketNotificationConfigurationInput{
			Bucket: box(), NotificationConfiguration: &types.NotificationConfiguration{QueueConfigurations: []types.QueueConfiguration{{
				QueueArn: aws.String(hookARN + target), Events: []types.Event{"s3:ObjectCreated:*", "s3:ObjectRemoved:*"},
				Filter: &types.NotificationConfigurationFilter{Key: &types.S3KeyFilter{FilterRules: []types.FilterRule{{Name: types.FilterRuleNameSuffix, Value: aws.String(".jpg")}}}},
			}}},
		})
		return err
	}
	refused(t, configure("nobody"), "InvalidArgument")
	must(t, configure("index"))
	must(t, marks.PutSetting(t.Context(), "s3/webhook/index", fmt.Append(nil, feed.Last()+1))) // as after a restart
	var broken atomic.Int64                                                                    // the first attempts to look at what has happened
	broken.Store(3)
	ctx, stop := context.WithCancel(context.WithValue(t.Context(), failures{}, &broken))
	ended := make(chan struct{})
	go func() { defer close(ended); r.door.RunWebhook(ctx, "index") }()
	defer func() { stop(); <-ended }()
	expect := func(want ...string) {
		t.Helper()
		got := map[string]bool{}
		for end := time.After(20 * time.Second); len(got) < len(want); {
			select {
			case e := <-heard:
				got[e] = true
			case <-end:
				t.Fatalf("it has heard %v, want %q", got, want)
			}
		}
		for _, e := range want {
			if !got[e] {
				t.Errorf("it has heard %v, want %q", got, want)
			}
		}
	}
	r.put("a b.jpg", "x")
	r.put("a.txt", "x")
	_, err := r.fs.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpPut, Path: "/box/dir/b.jpg", Data: []byte("x"), Parents: true}})
	must(t, err)
	for _, op := range []vfs.Op{ // as another door does with a large file
		{Kind: vfs.OpPut, Path: "/box/.strake-put-1.jpg", Data: []byte("x")},
		{Kind: vfs.OpRename, Path: "/box/.strake-put-1.jpg", To: "/box/large.jpg"},
	} {
		_, err := r.fs.Batch(t.Context(), fsapi.Root, []vfs.Op{op})
		must(t, err)
	}
	expect("ObjectCreated:Put box large.jpg", "ObjectCreated:Put box a%20b.jpg", "ObjectCreated:Put box dir/b.jpg")
	_, err = r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: aws.String("a b.jpg")})
	must(t, err)
	r.put("dir/b.jpg", strings.Repeat("x", maxSmallPutBytes+1)) // a file that takes the place of another
	r.put("dir/b.jpg", "x")
	r.put("last.jpg", "x")
	for e := range heard {
		if strings.Contains(e, ".strake-") {
			t.Errorf("it has heard %s, which no client has written", e)
		}
		if strings.HasPrefix(e, "ObjectRemoved") && strings.HasSuffix(e, "dir/b.jpg") {
			t.Errorf("it has heard %s, and the object is there", e)
		}
		if e == "ObjectCreated:Put box last.jpg" {
			break
		}
	}
	_, err = r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: aws.String("last.jpg")})
	must(t, err)
	for e := range heard { // what was written may be told of again
		if e == "ObjectRemoved:Delete box last.jpg" {
			break
		}
	}
}
