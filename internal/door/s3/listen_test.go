package s3

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// heldFeed is a feed whose readers can be kept behind, and can find their place forgotten.
type heldFeed struct {
	*changes
	behind    sync.RWMutex
	forgotten atomic.Bool
}

func (f *heldFeed) Follow(ctx context.Context, from uint64, fn func(uint64, []fsapi.Change) error) error {
	return f.changes.Follow(ctx, from, func(seq uint64, list []fsapi.Change) error {
		f.behind.RLock()
		defer f.behind.RUnlock()
		if f.forgotten.Load() {
			return fsapi.Errorf(fsapi.NotExist, "batch %d is no longer retained", seq)
		}
		return fn(seq, list)
	})
}

func newFeedRig(t *testing.T) (*rig, *heldFeed) {
	feed := &heldFeed{}
	r := newRig(t, func(o *Options) {
		fs, _, _ := o.Volumes.Volume("")
		feed.changes, o.Feed = newChanges(fs), feed
	})
	return r, feed
}

const allEvents = "events=s3:ObjectCreated:*&events=s3:ObjectRemoved:*&events=s3:ObjectAccessed:*&events=s3:BucketCreated:*&ping=10"

// stream is the answer to a listener.
type stream struct {
	t  *testing.T
	in *json.Decoder
}

func (r *rig) listen(k iam.AccessKey, path string) stream {
	r.t.Helper()
	resp, err := (&http.Client{Timeout: time.Minute}).Do(r.signedBy(k, "GET", path, ""))
	must(r.t, err)
	r.t.Cleanup(func() { _ = resp.Body.Close() })
	if resp.StatusCode != http.StatusOK {
		r.t.Fatalf("%s: %s", path, resp.Status)
	}
	return stream{r.t, json.NewDecoder(resp.Body)}
}

// until returns the events up to one, a line each.
func (s stream) until(last string) (lines string) {
	s.t.Helper()
	for !strings.HasSuffix(lines, last+"\n") {
		var in struct{ Records []eventRecord }
		if err := s.in.Decode(&in); err != nil {
			s.t.Fatalf("%v before %s, after:\n%s", err, last, lines)
		}
		for _, e := range in.Records {
			lines += e.Name + " " + e.S3.Bucket.Name + "/" + e.S3.Object.Key + "\n"
		}
	}
	return lines
}

func (s stream) isCutOff() {
	s.t.Helper()
	var err error
	for err == nil {
		err = s.in.Decode(&struct{}{})
	}
	if !errors.Is(err, io.ErrUnexpectedEOF) {
		s.t.Errorf("the stream ends with %v", err)
	}
}

func TestListen(t *testing.T) {
	r, feed := newFeedRig(t)
	one, all := r.listen(r.admin, "/box?prefix=&suffix=.jpg&"+allEvents), r.listen(r.admin, "/?"+allEvents)
	r.asAdmin("PUT", "/other", "")
	r.asAdmin("PUT", "/other/b.jpg", "x")
	r.put("a +ü", "x")
	r.put("a.txt", "x")
	r.put("deep/er/a.jpg", "x")
	if got := one.until("box/deep/er/a.jpg"); got != "s3:ObjectCreated:Put box/deep/er/a.jpg\n" {
		t.Errorf("the bucket's listener hears\n%s", got)
	}
	all.until("s3:BucketCreated:* other/")
	all.until("s3:ObjectCreated:Put other/b.jpg")
	all.until("s3:ObjectCreated:Put box/a +ü")

	feed.behind.Lock() // the directories go before the listener looks
	r.asAdmin("DELETE", "/box/deep/er/a.jpg", "")
	feed.behind.Unlock()
	one.until("s3:ObjectRemoved:Delete box/deep/er/a.jpg")

	_, err := r.fs.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpRename, Path: "/box/a.txt", To: "/box/moved.jpg"}})
	must(t, err)
	all.until("s3:ObjectCreated:Put box/moved.jpg")
	all.until("s3:ObjectRemoved:Delete box/a.txt")

	r.put("old/in/f", "x")
	all.until("s3:ObjectCreated:Put box/old/in/f")
	_, err = r.fs.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpRename, Path: "/box/old", To: "/box/new"}})
	must(t, err)
	all.until("s3:ObjectCreated:Put box/new/in/f")
	all.until("s3:ObjectRemoved:Delete box/old/in/f")

	feed.forgotten.Store(true)
	r.put("missed.jpg", "x")
	one.isCutOff()
	if status, _ := r.asAdmin("GET", "/box?events=s3:ObjectAccessed:*", ""); status != http.StatusNotImplemented {
		t.Errorf("listening for events that never come: %d", status)
	}
}

// A listener hears only what a listing would show, and ends with its right.
func TestListenRights(t *testing.T) {
	r, _ := newFeedRig(t)
	must(t, r.users.PutPolicy(t.Context(), "home", []byte(`{"Version":"2012-10-17","Statement":[
		{"Effect":"Allow","Action":"s3:ListAllMyBuckets","Resource":"*"},
		{"Effect":"Allow","Action":"s3:ListBucket","Resource":"arn:aws:s3:::box","Condition":{"StringLike":{"s3:prefix":"ann/*"}}},
		{"Effect":"Allow","Action":"s3:ListBucket","Resource":"arn:aws:s3:::box","Condition":{"StringEquals":{"s3:delimiter":"/"}}}]}`)))
	must(t, r.users.CreateUser(t.Context(), iam.User{Name: "ann", Uid: 7, Gid: 7, Policies: []string{"home"}}))
	ann, err := r.users.CreateKey(t.Context(), iam.AccessKey{User: "ann"})
	must(t, err)
	resp, err := http.DefaultClient.Do(r.signedBy(ann, "GET", "/box?delimiter=/&"+allEvents, ""))
	must(t, err)
	must(t, resp.Body.Close())
	if resp.StatusCode != http.StatusForbidden {
		t.Errorf("listening to the whole bucket: %s", resp.Status)
	}
	streams := []stream{r.listen(ann, "/box?prefix=ann/&"+allEvents), r.listen(ann, "/?"+allEvents)}
	const noACLs = "<OwnershipControls><Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule></OwnershipControls>"
	if status, text := r.asAdmin("PUT", "/box?ownershipControls", noACLs); status != http.StatusOK { // it takes no right from ann
		t.Fatal(text)
	}
	_, err = r.fs.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpMkdir, Path: "/box/ann", Mode: 0o755}, {Kind: vfs.OpMkdir, Path: "/box/ann/closed", Mode: 0o700}})
	must(t, err)
	for _, key := range []string{"bob/secret", "ann/closed/secret", "ann/own"} {
		r.put(key, "x")
	}
	for _, s := range streams {
		if got := s.until("box/ann/own"); strings.Contains(got, "secret") {
			t.Errorf("ann hears\n%s", got)
		}
	}
	must(t, r.door.opts.Access.Revoke(t.Context(), func() error { return r.users.DeleteKey(t.Context(), ann.ID) }))
	for _, s := range streams {
		s.isCutOff()
	}
}

func TestWebhookByMinioName(t *testing.T) {
	r := newRig(t, func(o *Options) { o.Webhooks = map[string]Webhook{"index": {URL: "http://127.0.0.1:1"}} })
	const arn = "arn:minio:sqs::index:webhook"
	for event, want := range map[string]int{"*": http.StatusOK, "Copy": http.StatusNotImplemented} {
		rule := "<QueueConfiguration><Queue>" + arn + "</Queue><Event>s3:ObjectCreated:" + event + "</Event></QueueConfiguration>"
		if status, text := r.asAdmin("PUT", "/box?notification", "<NotificationConfiguration>"+rule+"</NotificationConfiguration>"); status != want {
			t.Errorf("%s: %d %s", event, status, text)
		}
	}
	if _, text := r.asAdmin("GET", "/box?notification", ""); !strings.Contains(text, arn) {
		t.Errorf("the bucket has %s", text)
	}
}

func TestListWithMetadata(t *testing.T) {
	r := newRig(t)
	r.asAdmin("PUT", "/box?acl", "", "X-Amz-Acl", "public-read")
	r.asAdmin("PUT", "/box/a", "x", "X-Amz-Meta-Colour", "red&blue", "X-Amz-Tagging", "k=v")
	for _, path := range []string{"/box?list-type=2&metadata=true", "/box?versions&metadata=true"} {
		if _, text := r.asAdmin("GET", path, ""); !strings.Contains(text, "<X-Amz-Meta-Colour>red&amp;blue<") || !strings.Contains(text, "<UserTags>k=v<") {
			t.Errorf("%s: %s", path, text)
		}
		if _, text := r.do("GET", path, ""); !strings.Contains(text, "<Key>a<") || strings.Contains(text, "<User") {
			t.Errorf("%s, for a client that may only list: %s", path, text)
		}
	}
}

func TestHealthChecks(t *testing.T) {
	r := newRig(t, func(o *Options) {
		o.Health = func(_ context.Context, p httpdoor.Probe) error {
			if p == httpdoor.ProbeReady || p == httpdoor.ProbeRead {
				return nil
			}
			return errors.New("read-only")
		}
	})
	for path, want := range map[string]int{"live": 200, "ready": 200, "cluster/read": 200, "cluster": 503, "cluster?maintenance=true": 412, "other": 404} {
		for _, method := range []string{"GET", "HEAD"} {
			if resp, _ := r.do(method, "/minio/health/"+path, ""); resp.StatusCode != want {
				t.Errorf("%s %s: %s", method, path, resp.Status)
			}
		}
	}
}
