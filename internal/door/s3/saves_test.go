package s3

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// These tests follow versions, retention and events through changes that other doors make.

func TestEachSaveOnAMountIsAVersion(t *testing.T) {
	r := newVolumeRig(t)
	ctx, m := t.Context(), r.mount
	must(t, m.write("k", "created", 0))
	_, err := r.local.Link(ctx, m.c, m.ino("k"), fsapi.RootIno, "outside")
	must(t, err)
	for _, save := range []func() error{
		func() error { return m.write("k", "truncated", vfs.OpenTrunc) },
		func() error { return m.write("k", "T", 0) },
		func() error { return m.write("k", "+", vfs.OpenAppend) },
		func() error { return m.write("../outside", "L", 0) },
		func() error { // as NFS does
			_, err := r.local.Setattr(ctx, m.c, m.ino("k"), vfs.SetAttr{Size: new(int64(0))})
			must(t, err)
			return m.write("k", "nfs", 0)
		},
		func() error { must(t, m.write("temp", "renamed", 0)); return m.rename("temp", "k") },
		func() error { // as vim does
			must(t, m.rename("k", "backup"))
			must(t, m.write("k", "vim", 0))
			return m.remove("backup")
		},
		func() error { return m.remove("k") },
	} {
		before := r.history("k")
		must(t, save())
		if after := r.history("k"); len(after) <= len(before) || !slices.Equal(after[len(after)-len(before):], before) {
			t.Fatalf("a save made %v of %v", after, before)
		}
	}
	r.has("k", "- vim - renamed nfs Lruncated+ Truncated+ Truncated truncated created")
	r.has("temp", "")
	r.has("backup", "")
}

func TestVersionIDOfAnOpenFile(t *testing.T) {
	for _, name := range []string{"web", "mount"} {
		r := newVolumeRig(t)
		d := map[string]otherDoor{"web": r.web, "mount": r.mount}[name]
		r.put("k", "one")
		r.put("k", "two")
		f, err := r.local.Open(t.Context(), d.c, d.ino("k"), vfs.OpenWrite)
		must(t, err)
		_, err = f.WriteAt(t.Context(), []byte("T"), 0)
		must(t, err)
		half := r.history("k")
		r.deleteVersion("k", half[2].ID) // which stores the ids that depend on it
		_, err = f.WriteAt(t.Context(), []byte("WO"), 1)
		must(t, err)
		must(t, f.Close())
		_, err = r.GetObject(t.Context(), &s3.GetObjectInput{Bucket: box(), Key: aws.String("k"), VersionId: &half[0].ID})
		refused(t, err, "NoSuchVersion")

		saved := r.history("k")
		r.put("k", "later")
		r.deleteVersion("k", r.history("k")[0].ID)
		if got := r.history("k"); !slices.Equal(got, saved) || got[0].Body != "TWO" {
			t.Errorf("%s: a version that is current again made %v of %v", name, got, saved)
		}
	}
}

func TestEveryLinkKeepsItsVersion(t *testing.T) {
	r := newVolumeRig(t)
	must(t, r.mount.write("../first", "one", 0))
	for _, key := range []string{"a", "b"} {
		must(t, r.mount.batch(vfs.Op{Kind: vfs.OpLink, Path: "/first", To: inBox(key)}))
	}
	must(t, r.mount.write("../first", "two", 0))
	must(t, r.web.write("b", "web", 0))
	r.has("a", "web two one")
	r.has("b", "web two one")
}

func TestConstantSavesAreThrottled(t *testing.T) {
	r := newVolumeRig(t)
	for range 50 {
		must(t, r.mount.write("log", "x", vfs.OpenAppend))
	}
	if n := len(r.mount.list(vfs.VersionsName + "/log")); n < 30 || n > 35 { // and one for each minute
		t.Errorf("50 saves left %d old versions", n)
	}
}

// outlives requires that all versions of a key that a client has listed are unchanged after change.
func (r *volumeRig) outlives(key string, change func() error) {
	r.t.Helper()
	before := r.history(key)
	must(r.t, change())
	if after := r.history(key); len(after) <= len(before) || !slices.Equal(after[len(after)-len(before):], before) {
		r.t.Fatalf("%s had the versions %.40q, and has %.40q", key, before, after)
	}
}

func TestShownSavesAreKept(t *testing.T) {
	r := newVolumeRig(t)
	ctx, m := t.Context(), r.mount
	exchange := func(key string) error {
		must(t, m.write("other", "exchanged", 0))
		return r.local.Rename(ctx, m.c, m.ino(""), key, m.ino(""), "other", vfs.RenameExchange)
	}
	for name, change := range map[string]func(key string) error{
		"removed":     m.remove,
		"renamed":     func(key string) error { return m.rename(key, "new-"+key) },
		"overwritten": func(key string) error { return m.write(key, "new", 0) },
		"exchanged":   exchange,
		"stripped":    func(key string) error { return r.local.Removexattr(ctx, m.c, m.ino(key), vfs.ObjectXattr) },
	} {
		for _, body := range []string{"", "temporary"} {
			key := fmt.Sprint(len(body), name)
			must(t, m.write(key, body, 0))
			r.outlives(key, func() error { return change(key) })
		}
	}

	for range 40 {
		must(t, m.write("log", "x", vfs.OpenAppend))
	}
	line := func() error { return m.write("log", "x", vfs.OpenAppend) }
	r.outlives("log", line)
	must(t, line())
	must(t, r.local.Syncfs(ctx))
	before, err := m.stat("log")
	must(t, err)
	head, err := r.HeadObject(ctx, &s3.HeadObjectInput{Bucket: box(), Key: aws.String("log")})
	must(t, err)
	if after, _ := m.stat("log"); !after.Ctime.Equal(before.Ctime) {
		t.Error("a read has changed the ctime")
	}
	must(t, line())
	old, err := r.HeadObject(ctx, &s3.HeadObjectInput{Bucket: box(), Key: aws.String("log"), VersionId: head.VersionId})
	if must(t, err); head.VersionId == nil || *old.ETag != *head.ETag {
		t.Errorf("the version %v has changed", head.VersionId)
	}
}

// A version that is current again was listed only while it was an old one.
func TestPromotedSaveIsKept(t *testing.T) {
	r := newVolumeRig(t)
	for range 40 {
		must(t, r.mount.write("log", "x", vfs.OpenAppend))
	}
	r.put("log", "uploaded")
	all := r.history("log")
	r.deleteVersion("log", all[0].ID)
	must(t, r.mount.write("log", "y", vfs.OpenAppend))
	if got := r.history("log")[1]; got != all[1] {
		t.Errorf("the newest old version is %v, want %v", got, all[1])
	}
}

func TestMovedDirectoryLeavesItsSaves(t *testing.T) {
	r := newVolumeRig(t)
	m := r.mount
	must(t, m.batch(vfs.Op{Kind: vfs.OpMkdir, Path: inBox("a/sub"), Parents: true}))
	must(t, m.write("a/sub/shown", "shown", 0))
	must(t, m.write("a/twice", "one", 0))
	must(t, m.write("a/twice", "two", 0))
	must(t, m.write("a/young", "young", 0))
	r.outlives("a/sub/shown", func() error { return m.rename("a", "b") })
	r.has("a/twice", "- two one")
	r.has("a/young", "")
	r.has("b/twice", "two")
	r.outlives("b/sub/shown", func() error { return m.rename("b", "a") })
	r.has("a/sub/shown", "shown - shown")
	r.outlives("a/twice", func() error { return m.rename("a", "../.outside") })
}

func TestSaveAtFullQuota(t *testing.T) {
	const size = 6000
	full := func() *volumeRig {
		r := newVolumeRig(t)
		must(t, r.mount.put("../d/db", strings.Repeat("x", size)))
		must(t, r.mount.rename("../d", "d"))
		must(t, r.local.SetQuota(t.Context(), fsapi.Root, r.mount.ino(""), local.Quota{Bytes: 10_000}))
		return r
	}
	r := full()
	must(t, r.mount.write("d/db", "y", 0))
	if n := len(r.history("d/db")); n != 1 {
		t.Errorf("a save that nobody has seen left %d versions", n)
	}
	r.outlives("d/db", func() error { return r.mount.write("d/db", "z", 0) })
	r.outlives("d/db", func() error { return r.mount.write("d/db", strings.Repeat("z", size), vfs.OpenTrunc) })
	before := r.history("d/db")
	fails(t, fsapi.Quota, r.mount.write("d/db", "beyond twice the quota", 0))
	if !slices.Equal(r.history("d/db"), before) {
		t.Error("a refused write has changed the versions")
	}
	for from, to := range map[string]string{"d/db": "d/new", "d": "new"} {
		r = full()
		r.outlives("d/db", func() error { return r.mount.rename(from, to) })
	}
}

// wantsRetention requires that the files of all versions of a key but its markers are retained, or queued for that.
func (r *volumeRig) wantsRetention(key string, versions int) {
	r.t.Helper()
	var queued []meta.AutoCommit
	must(r.t, r.meta.View(r.t.Context(), r.volume, func(tx *meta.Tx) (err error) {
		queued, err = tx.DueAutoCommits(time.Time{}, time.Now().Add(time.Hour), 100)
		return err
	}))
	files, history := []string{key}, vfs.VersionsName+"/"+key
	for _, name := range r.mount.list(history) {
		files = append(files, history+"/"+name)
	}
	for _, name := range files {
		ino := r.mount.ino(name)
		record, err := r.local.Getxattr(r.t.Context(), fsapi.Root, ino, vfs.ObjectXattr)
		must(r.t, err)
		held, err := r.local.Retention(r.t.Context(), ino)
		must(r.t, err)
		protected := held.Mode != "" || slices.ContainsFunc(queued, func(a meta.AutoCommit) bool { return a.Ino == ino })
		if marker := objectmeta.Parse(record).IsDeleteMarker; protected == marker {
			r.t.Errorf("%s is a marker: %v, and gets retention: %v", name, marker, protected)
		} else if !marker {
			versions--
		}
	}
	if versions != 0 {
		r.t.Errorf("%s lacks %d versions", key, versions)
	}
}

func (r *volumeRig) lockByDefault() {
	r.t.Helper()
	_, err := r.PutObjectLockConfiguration(r.t.Context(), &s3.PutObjectLockConfigurationInput{Bucket: box(), ObjectLockConfiguration: &types.ObjectLockConfiguration{
		ObjectLockEnabled: types.ObjectLockEnabledEnabled,
		Rule:              &types.ObjectLockRule{DefaultRetention: &types.DefaultRetention{Mode: types.ObjectLockRetentionModeGovernance, Days: aws.Int32(1)}},
	}})
	must(r.t, err)
}

func TestEarlierSavesGetDefaultRetention(t *testing.T) {
	r := newVolumeRig(t)
	r.lockByDefault()
	must(t, r.mount.write("k", "one", 0))
	must(t, r.mount.write("k", "two", 0))
	must(t, r.mount.write("temp", "three", 0))
	must(t, r.mount.rename("temp", "k"))
	r.wantsRetention("k", 3)
}

func TestRestoredVersionsGetDefaultRetention(t *testing.T) {
	for _, recreated := range []bool{false, true} {
		r := newVolumeRig(t)
		ctx := t.Context()
		r.put("k", "one")
		must(t, r.web.remove("k"))
		r.put("k", "two")
		r.lockByDefault()
		_, err := r.local.CreateSnapshot(ctx, fsapi.Root, vfs.Snapshot{Name: "then"})
		must(t, err)
		for _, v := range r.history("k") {
			r.deleteVersion("k", v.ID)
		}
		if recreated {
			_, err = r.DeleteBucket(ctx, &s3.DeleteBucketInput{Bucket: box()})
			must(t, err)
			_, err = r.local.EmptyTrash(ctx, 0, time.Now().Add(time.Hour))
			must(t, err)
		}
		_, err = r.local.RestoreSnapshot(ctx, fsapi.Root, local.RestoreRequest{Snapshot: "then"}, nil)
		must(t, err)
		r.has("k", "two - one")
		r.wantsRetention("k", 2)
	}
}

func TestOtherDoorsCannotDamageAnEncryptedObject(t *testing.T) {
	r := newSSERig(t)
	text := secretText(1000)
	r.ok("PUT", "f", text, withKey("a")...)
	for _, d := range []otherDoor{r.web, r.mount} {
		fails(t, fsapi.NotPermitted, d.write("f", "x", 0))
		fails(t, fsapi.NotPermitted, d.write("f", "x", vfs.OpenAppend))
		_, err := r.local.Setattr(t.Context(), d.c, d.ino("f"), vfs.SetAttr{Size: new(int64(10))})
		fails(t, fsapi.NotPermitted, err)
	}
	r.holds("f", "a", text)
	must(t, r.mount.write("f", "replaced", vfs.OpenTrunc))
	r.holds("f", "", "replaced")
}

func TestUploadsOutlastAnEmptiedBucket(t *testing.T) {
	r := newUnversionedRig(t)
	ctx, key := t.Context(), aws.String("big")
	begin := func() (*string, *string) {
		u, err := r.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{Bucket: box(), Key: key})
		must(t, err)
		p, err := r.UploadPart(ctx, &s3.UploadPartInput{Bucket: box(), Key: key, UploadId: u.UploadId, PartNumber: aws.Int32(1), Body: strings.NewReader("part")})
		must(t, err)
		return u.UploadId, p.ETag
	}
	id, etag := begin()
	r.put("other", "x")
	fails(t, fsapi.NotEmpty, r.local.Rmdir(ctx, r.mount.c, fsapi.RootIno, "box"))
	for _, d := range []otherDoor{r.mount, r.web} {
		for _, name := range d.list("") { // as rsync --delete does
			must(t, d.remove(name))
		}
	}
	_, err := r.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{
		Bucket: box(), Key: key, UploadId: id,
		MultipartUpload: &types.CompletedMultipartUpload{Parts: []types.CompletedPart{{PartNumber: aws.Int32(1), ETag: etag}}},
	})
	must(t, err)
	begin()
	must(t, r.mount.remove(""))
}

// storedFeed is the feed of a log, which ends after the changes that it has.
type storedFeed struct {
	log kv.Engine
	end context.CancelFunc
}

func (f storedFeed) Last() uint64 { return uint64(f.log.LastSeq()) }

func (f storedFeed) VolumeName(fsapi.VolumeID) string { return "main" }

func (f storedFeed) Follow(ctx context.Context, from uint64, fn func(uint64, []fsapi.Change) error) error {
	defer f.end()
	tail, err := f.log.Tail(kv.Seq(from))
	if err != nil {
		return err
	}
	defer tail.Close()
	for last := f.Last(); from <= last; from++ {
		b, errNext := tail.Next(ctx)
		list, err := meta.Changes(b)
		if err := errors.Join(errNext, err, fn(from, list)); err != nil {
			return err
		}
	}
	return context.Canceled
}

// mirror is a webhook that keeps the last event of each object that exists.
type mirror struct {
	r       *volumeRig
	cursors *records

	mu      sync.Mutex
	objects map[string]eventRecord // by key, which outside box follows the bucket's name and a colon
	largest int                    // number of events in a call
}

func newMirror(r *volumeRig) *mirror {
	t := r.t
	w := &mirror{r: r, cursors: &records{m: map[string][]byte{}}, objects: map[string]eventRecord{}}
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		var in struct{ Records []eventRecord }
		if err := json.NewDecoder(req.Body).Decode(&in); err != nil {
			t.Error(err)
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		w.largest = max(w.largest, len(in.Records))
		for _, e := range in.Records {
			key := strings.TrimPrefix(e.S3.Bucket.Name+":"+e.S3.Object.Key, "box:")
			if w.objects[key] = e; e.Name != objectCreated {
				delete(w.objects, key)
			}
		}
	}))
	t.Cleanup(hook.Close)
	r.door.opts.Webhooks, r.door.opts.Feed, r.door.opts.Cursors = map[string]Webhook{"index": {URL: hook.URL}}, storedFeed{log: r.engine}, w.cursors
	_, err := r.PutBucketNotificationConfiguration(t.Context(), &s3.PutBucketNotificationConfigurationInput{
		Bucket: box(), NotificationConfiguration: &types.NotificationConfiguration{QueueConfigurations: []types.QueueConfiguration{{
			QueueArn: aws.String(hookARN + "index"), Events: []types.Event{"s3:ObjectCreated:*", "s3:ObjectRemoved:*"},
		}}},
	})
	must(t, err)
	return w
}

// after delivers the events of a change when it is over, and requires that the webhook then knows of the objects want.
func (w *mirror) after(change func(), want ...string) {
	t := w.r.t
	t.Helper()
	must(t, w.cursors.PutSetting(t.Context(), cursorKey("index", 0), fmt.Append(nil, w.r.engine.LastSeq()+1)))
	change()
	ctx, end := context.WithCancel(t.Context())
	w.r.door.opts.Feed = storedFeed{w.r.engine, end}
	w.r.door.RunWebhook(ctx, "index")
	w.mu.Lock()
	defer w.mu.Unlock()
	if got := slices.Sorted(maps.Keys(w.objects)); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Fatalf("the webhook knows of %q, want %q", got, want)
	}
}

// A webhook that mirrors the keys stays right, also if it hears of changes only when all are over.
func TestWebhookFollowsTrees(t *testing.T) {
	r := newUnversionedRig(t)
	w := newMirror(r)
	m, after := r.mount, w.after
	after(func() { r.put("a/x", "x"); r.put("a/sub/y", "y") }, "a/x", "a/sub/y")
	after(func() { must(t, m.rename("a", "b")) }, "b/x", "b/sub/y")
	after(func() {
		_, err := r.local.Clone(t.Context(), fsapi.Root, "/box/b", "/box/c", nil)
		must(t, err)
	}, "b/x", "b/sub/y", "c/x", "c/sub/y")
	after(func() { must(t, m.rename("c", "../outside")); must(t, m.remove("../outside/sub")) }, "b/x", "b/sub/y")
	after(func() { must(t, m.remove("b")) })
	after(func() {
		_, err := r.local.Undelete(t.Context(), fsapi.Root, local.Undelete{Path: "/box/b"})
		must(t, err)
	}, "b/x", "b/sub/y")
	after(func() { // as WebDAV replaces a folder
		const aside = fsapi.TempPrefix + "replaced"
		must(t, m.rename("b", aside))
		must(t, m.rename("../outside", "b"))
		must(t, m.remove(aside))
	}, "b/x")

	var many []vfs.Op
	want := []string{"b/x"}
	for i := range eventsPerCall + 1 {
		many, want = append(many, vfs.Op{Kind: vfs.OpPut, Path: fmt.Sprint("/many/", i), Parents: true}), append(want, fmt.Sprint("many/", i))
	}
	must(t, m.batch(many...))
	after(func() { must(t, m.rename("../many", "many")) }, want...)
	if w.largest > eventsPerCall {
		t.Errorf("a call had %d events", w.largest)
	}
}

func TestWebhookFollowsBuckets(t *testing.T) {
	r := newUnversionedRig(t)
	w, m, long := newMirror(r), r.mount, strings.Repeat("n", 300)
	in := func(buckets ...string) (list []string) {
		for _, b := range buckets {
			list = append(list, b+"x", b+"d/y", b+long)
		}
		return list
	}
	w.after(func() { r.put("x", "x"); r.put("d/y", "y"); r.put(long, "z") }, in("")...)
	w.after(func() {
		_, err := r.local.Clone(t.Context(), fsapi.Root, "/box", "/copy", nil)
		must(t, err)
	}, in("", "copy:")...)
	w.after(func() { must(t, m.rename("../copy", "../new")) }, in("", "new:")...)
	w.after(func() { must(t, m.rename("../new", "../a")); must(t, m.rename("../a", "../b")) }, in("", "b:")...)
	w.after(func() { must(t, m.rename("../b", "../.hidden")) }, in("")...)
	w.after(func() { must(t, m.rename("../.hidden", "../b")) }, in("", "b:")...)
	w.after(func() { must(t, m.rename("../b", "../c")); must(t, m.remove("../c/d")) }, append(in(""), "c:x", "c:"+long)...)
	w.after(func() { // another bucket takes the name
		must(t, m.rename("../box", "../old"))
		must(t, m.rename("../c", "../box"))
	}, append(in("old:"), "x", long)...)
}

// A receiver that fetches the version of an event keeps it.
func TestEventHasTheIDOfASave(t *testing.T) {
	r := newVolumeRig(t)
	w := newMirror(r)
	w.after(func() { must(t, r.mount.write("saved", "x", 0)) }, "saved")
	version := &s3.HeadObjectInput{Bucket: box(), Key: aws.String("saved"), VersionId: aws.String(w.objects["saved"].S3.Object.Version)}
	_, err := r.HeadObject(t.Context(), version)
	if must(t, err); *version.VersionId == "" {
		t.Fatal("the event has no id")
	}
	must(t, r.mount.remove("saved"))
	_, err = r.HeadObject(t.Context(), version)
	must(t, err)
}

func TestWebhookFollowsHardLinks(t *testing.T) {
	r := newUnversionedRig(t)
	r.door.opts.Volumes = one{r.local} // which lists links
	w, m := newMirror(r), r.mount
	w.after(func() {
		must(t, m.put("../first", "one"))
		must(t, m.batch(vfs.Op{Kind: vfs.OpMkdir, Path: inBox("d")}))
		for _, key := range []string{"a", "d/b"} {
			must(t, m.batch(vfs.Op{Kind: vfs.OpLink, Path: "/first", To: inBox(key)}))
		}
	}, "a", "d/b")
	for _, name := range []string{"../first", "d/b"} {
		w.after(func() { must(t, m.write(name, "+", vfs.OpenAppend)); must(t, r.local.Syncfs(t.Context())) }, "a", "d/b")
		for key, e := range w.objects {
			if want := int64(len(r.get(key))); e.S3.Object.Size != want {
				t.Errorf("after a write to %s, %s has %d bytes, want %d", name, key, e.S3.Object.Size, want)
			}
		}
	}
}

func TestFormRefusesLateSafeguards(t *testing.T) {
	r := newOpenLockRig(t)
	post := func(code, field string) {
		t.Helper()
		var b bytes.Buffer
		w := multipart.NewWriter(&b)
		for _, f := range [][2]string{{"key", "k"}, {"file", "content"}, {"submit", "Upload"}, {field, "ON"}} {
			must(t, w.WriteField(f[0], f[1]))
		}
		must(t, w.Close())
		r.expectCode(code, "POST", "/box", b.String(), "Content-Type", w.FormDataContentType())
	}
	for _, field := range []string{"X-Amz-Object-Lock-Legal-Hold", "x-amz-checksum-sha256", "Content-MD5", "If-None-Match"} {
		post("InvalidArgument", field)
	}
	r.expectCode("NoSuchKey", "GET", "/box/k", "")
	post("", "comment")
}

func TestFolderIsDeletedDuringAConditionalPut(t *testing.T) {
	for _, body := range []string{"", "x"} {
		r := newUnversionedRig(t).rig
		key := aws.String("d/")
		etag := r.put(*key, "").ETag
		r.put("d/k", "keeps the directory")
		called := r.once(func(vfs.Op) bool { return true }, func() {
			_, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: key})
			must(t, err)
		})
		_, err := r.PutObject(t.Context(), &s3.PutObjectInput{Bucket: box(), Key: key, Body: strings.NewReader(body), IfMatch: etag})
		if refused(t, err, "NoSuchKey"); !called() {
			t.Error("the folder was not deleted meanwhile")
		}
	}
}

// Marking a save recalls delegations, and a holder that is gone would keep the request waiting for its whole lease.
func TestListingOutlastsASaveThatCannotBeMarked(t *testing.T) {
	t.Parallel()
	r := newVolumeRig(t)
	must(t, r.mount.write("k", "saved", 0))
	holder, err := r.local.Enroll(t.Context(), vfs.Enrollment{Client: 1, Grace: time.Hour, Evict: func() {}, OnConflict: func(fsapi.Ino) {}})
	must(t, err)
	must(t, holder.Claim(t.Context(), r.mount.ino("k"), vfs.Claim{Delegation: vfs.LockRead}, false))
	var requests sync.WaitGroup
	requests.Go(func() {
		if out, err := r.ListObjectVersions(t.Context(), &s3.ListObjectVersionsInput{Bucket: box()}); err != nil || len(out.Versions) != 1 {
			t.Errorf("the listing is %+v, %v", out, err)
		}
	})
	requests.Go(func() {
		if out, err := r.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: aws.String("k")}); err != nil || out.VersionId != nil {
			t.Errorf("HEAD returns %+v, %v; want no id, since that might not be kept", out, err)
		}
	})
	requests.Wait()
}

// A mark that a power loss takes would let the mount drop a version whose id a client has.
func TestShownSaveIsDurable(t *testing.T) {
	t.Parallel()
	for name, show := range map[string]func(*volumeRig){
		"HEAD": func(r *volumeRig) {
			out, err := r.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: aws.String("k")})
			if err != nil || out.VersionId == nil {
				t.Fatalf("HEAD returns %+v, %v; want an id", out, err)
			}
		},
		"a listing": func(r *volumeRig) {
			_, err := r.ListObjectVersions(t.Context(), &s3.ListObjectVersionsInput{Bucket: box()})
			must(t, err)
		},
	} {
		r := newVolumeRig(t)
		must(t, r.mount.write("k", "saved", 0))
		must(t, r.local.Syncfs(t.Context()))
		mark := r.engine.LastSeq() + 1
		if show(r); r.engine.DurableSeq() < mark {
			t.Errorf("after %s, batch %d is durable, and the mark is in batch %d or later", name, r.engine.DurableSeq(), mark)
		}
	}
}
