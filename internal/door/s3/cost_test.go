package s3

import (
	"context"
	"crypto/md5"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/s3import"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
	"github.com/strakefs/strake/internal/vfs"
)

// nameCounter counts the directory entries that the door reads.
type nameCounter struct {
	vfs.FS
	names atomic.Int64
}

type countedDir struct {
	vfs.Dir
	c *nameCounter
}

func (c *nameCounter) OpenDir(ctx context.Context, cred *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	d, err := c.FS.OpenDir(ctx, cred, ino)
	if err != nil {
		return nil, err
	}
	return countedDir{d, c}, nil
}

func (d countedDir) ReadNames(ctx context.Context, after, xattr string, fn func(fsapi.Dirent, []byte) bool) error {
	return d.Dir.ReadNames(ctx, after, xattr, func(e fsapi.Dirent, v []byte) bool {
		d.c.names.Add(1)
		return fn(e, v)
	})
}

func (r *volumeRig) countNames() *atomic.Int64 {
	c := &nameCounter{FS: r.local}
	r.fs.FS = c
	return &c.names
}

func TestListingSeeksToVersionMarker(t *testing.T) {
	r := newVolumeRig(t)
	names := r.countNames()
	var ids []string // oldest first
	for range 100 {
		ids = append(ids, *r.put("k", "x").VersionId)
	}
	listed := regexp.MustCompile("<VersionId>(.*?)</VersionId><IsLatest>false")
	for _, i := range []int{99, 50, 1} {
		names.Store(0)
		status, text := r.asAdmin("GET", "/box?key-marker=k&max-keys=1&version-id-marker="+ids[i]+"&versions", "")
		if m := listed.FindStringSubmatch(text); status != http.StatusOK || m == nil || m[1] != ids[i-1] || names.Load() > 15 {
			t.Errorf("after version %d, with %d names read: %s", i, names.Load(), text)
		}
	}
}

func TestLifecycleReadsWhatCanExpire(t *testing.T) {
	r := newVolumeRig(t)
	names := r.countNames()
	for i := range 50 {
		r.write(fmt.Sprint("data/", i), "1")
	}
	r.write("logs/old", "1")
	r.write("tmp/kept", "1 2 3")
	var done map[string]dailyPass
	today := time.Now().Truncate(24 * time.Hour)
	pass := func(days time.Duration, maxNames int64) {
		t.Helper()
		names.Store(0)
		r.clock.SetOffset(time.Until(today.Add((days*24 + 12) * time.Hour)))
		done = applyLifecycles(t.Context(), r.door, done)
		r.clock.SetOffset(0)
		if n := names.Load(); n > maxNames {
			t.Errorf("day %d: %d names were read, want at most %d", days, n, maxNames)
		}
	}
	const abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>"
	const inThreeDays = "<Expiration><Days>3</Days></Expiration>"
	r.setRules(abort)
	pass(1, 5)
	r.setRules(abort, under("logs/")+inThreeDays, under("tmp/")+keepNewest(1))
	pass(1, 40)
	r.has("tmp/kept", "3 2")
	r.write("tmp/kept", "4")
	pass(1, 40)
	r.has("tmp/kept", "4 3")
	r.has("logs/old", "1")
	pass(6, 40)
	r.has("logs/old", "- 1")

	r.setRules(under("data/") + "<Expiration><Days>30</Days></Expiration>")
	pass(6, 60)
	pass(6, 5)
}

func TestImportOfManyVersions(t *testing.T) {
	r := newVolumeRig(t)
	names := r.countNames()
	newest := ""
	add := func(id string, year int) int {
		c := s3import.Change{Action: s3import.Add, Source: "old", After: newest}
		c.Version = s3import.Version{ID: id, Marker: year%4 == 0, Modified: time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)}
		if !c.Version.Marker {
			c.Version.ETag = fmt.Sprintf("%x", md5.Sum(nil))
		}
		line, header, err := c.Encode()
		must(t, err)
		if !c.Version.Marker {
			line = append(line, make([]byte, s3import.TrailerSize)...) // the CRC of no content
		}
		status, _ := r.asAdmin("POST", "/box/k?"+s3import.Query, string(line), s3import.Header, header, "X-Amz-Content-Sha256", sigv4.UnsignedPayload)
		if status == http.StatusOK {
			newest = id
		}
		return status
	}
	const n = 150
	for i := range n {
		names.Store(0)
		if status := add(fmt.Sprint("v", i), 2000+i); status != http.StatusOK || i > 40 && names.Load() > 40 {
			t.Fatalf("version %d: status %d after %d names", i, status, names.Load())
		}
	}
	// This one sorts among the names that are known, and then the others change.
	r.drop("k", aws.String("v149"))
	r.drop("k", aws.String("v148"))
	newest = "v147"
	for _, id := range []string{"early", "last"} {
		if status := add(id, 1999); status != http.StatusOK {
			t.Fatalf("%s: status %d", id, status)
		}
	}
	for _, id := range []string{"v0", "v100", "v147", "early", "last"} {
		if status := add(id, 2190); status != http.StatusPreconditionFailed {
			t.Errorf("importing %s again: status %d", id, status)
		}
	}
}

func TestListingEntersDeletedFoldersOnce(t *testing.T) {
	r := newVolumeRig(t)
	names := r.countNames()
	const folders = 40
	markers := map[int]*string{}
	for i := range folders {
		key := fmt.Sprintf("d%02d/k", i)
		r.put(key, "x")
		out, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: &key})
		must(t, err)
		markers[i] = out.VersionId
	}
	prefix := regexp.MustCompile("<(?:CommonPrefixes><Prefix|Key)>(.*?)<")
	list := func(query string) (found []string) {
		names.Store(0)
		_, text := r.asAdmin("GET", "/box?"+query, "")
		for _, m := range prefix.FindAllStringSubmatch(text, -1) {
			found = append(found, m[1])
		}
		return found
	}
	list("delimiter=%2F")
	if found := list("delimiter=%2F"); len(found) != 0 || names.Load() != folders {
		t.Errorf("a second listing found %v in %d names, want nothing in %d", found, names.Load(), folders)
	}
	if found := list("delimiter=%2F&versions"); len(found) != folders {
		t.Errorf("the listing of versions has %v", found)
	}

	r.put("d01/k", "again")
	r.drop("d02/k", markers[2])
	r.put("d03/", "")
	r.put("d04", "beside the folder")
	r.put("d05/sub/k", "below")
	r.mounted(vfs.Op{Kind: vfs.OpRename, Path: "/box/d01/k", To: "/box/d06/moved"})
	dir, err := vfs.Walk(t.Context(), r.local, fsapi.Root, "/box/d07", false)
	must(t, err)
	_, f, err := r.local.Create(t.Context(), r.mount.c, dir.Ino, "open", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644}, vfs.OpenWrite)
	must(t, err)
	defer f.Close()
	if found, want := fmt.Sprint(list("")), "[d02/k d03/ d04 d05/sub/k d06/moved d07/open]"; found != want {
		t.Errorf("the bucket has %s, want %s", found, want)
	}
}

// rolledBack lists one directory with the attributes that it had earlier, as after a failover that lost its last changes.
type rolledBack struct {
	vfs.FS
	dir fsapi.Attr
}

type rolledBackDir struct {
	vfs.Dir
	dir fsapi.Attr
}

func (fs rolledBack) OpenDir(ctx context.Context, cred *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	d, err := fs.FS.OpenDir(ctx, cred, ino)
	return rolledBackDir{d, fs.dir}, err
}

func (d rolledBackDir) ReadNames(ctx context.Context, after, xattr string, fn func(fsapi.Dirent, []byte) bool) error {
	return d.Dir.ReadNames(ctx, after, xattr, func(e fsapi.Dirent, v []byte) bool {
		if e.Ino == d.dir.Ino {
			e.Attr = d.dir
		}
		return fn(e, v)
	})
}

// A folder that is emptied during a listing is not remembered as empty for the time at which it had a key.
func TestListingShowsFolderAfterLostDeletion(t *testing.T) {
	r := newVolumeRig(t)
	r.put("d/k", "x")
	full, err := vfs.Walk(t.Context(), r.local, fsapi.Root, "/box/d", false)
	must(t, err)
	out, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: aws.String("d/k")})
	must(t, err)
	r.fs.FS = rolledBack{r.local, full}
	r.asAdmin("GET", "/box", "") // as if it had read the bucket's directory before the deletion
	r.drop("d/k", out.VersionId)
	if _, text := r.asAdmin("GET", "/box", ""); !strings.Contains(text, "<Key>d/k<") {
		t.Errorf("the listing lacks d/k: %s", text)
	}
}

// stateCounter counts the uploads whose state the door reads one by one.
type stateCounter struct {
	vfs.FS
	states atomic.Int64
}

func (c *stateCounter) Getxattr(ctx context.Context, cred *fsapi.Cred, ino fsapi.Ino, name string) ([]byte, error) {
	if name == "user.s3.upload" {
		c.states.Add(1)
	}
	return c.FS.Getxattr(ctx, cred, ino, name)
}

// The second door shares nothing but the volume with the first, like a new leader or a node of an earlier release.
func TestListingReadsOnlyItsUploads(t *testing.T) {
	r := newUnversionedRig(t)
	r.openBox()
	names := r.countNames()
	counter := &stateCounter{FS: r.fs.FS}
	r.fs.FS = counter
	other := r.otherNode()
	const old = 40
	for i := range old {
		other.begin(fmt.Sprint("/box/old/", i))
	}
	entry := regexp.MustCompile("<(?:CommonPrefixes><Prefix|UploadId)>(.*?)<")
	list := func(query string, maxNames int64, want ...string) string {
		t.Helper()
		names.Store(0)
		counter.states.Store(0)
		_, text := r.do("GET", "/box?uploads&"+query, "")
		var got []string
		for _, m := range entry.FindAllStringSubmatch(text, -1) {
			got = append(got, m[1])
		}
		if !slices.Equal(got, want) || names.Load() > maxNames || counter.states.Load() > 6 {
			t.Errorf("%s: got %v from %d names and %d states, want %v", query, got, names.Load(), counter.states.Load(), want)
		}
		return text
	}
	list("prefix=new", old)
	a := r.begin("/box/new/a")
	list("prefix=new", 0, a)
	r.do("DELETE", "/box/new/a?uploadId="+a, "")
	list("prefix=new", 0)

	b := other.begin("/box/new/b")
	list("prefix=new", old+1, b)
	list("prefix=new", 0, b)

	var c string
	r.fs.hook = func(vfs.Op) { // the number of uploads stays the same
		other.do("DELETE", "/box/new/b?uploadId="+b, "")
		c = other.begin("/box/new/c")
	}
	d := r.begin("/box/new/d")
	r.fs.hook = nil
	list("prefix=new", old+2, c, d)

	first, last := r.begin("/box/a"), r.begin("/box/z")
	page := list("delimiter=/&max-uploads=1", 0, first, "new/", "old/")
	list("delimiter=/&key-marker="+between(page, "<NextKeyMarker>", "<"), 0, last)
}

func TestListingReadsOnePageOfParts(t *testing.T) {
	r := newUnversionedRig(t)
	r.openBox()
	names := r.countNames()
	upload := "/box/k?uploadId=" + r.begin("/box/k")
	for i := range 10 {
		r.do("PUT", fmt.Sprint(upload, "&partNumber=", i+1), "x")
	}
	names.Store(0)
	_, text := r.do("GET", upload+"&max-parts=2&part-number-marker=1", "")
	if strings.Count(text, "<Part>") != 2 || !strings.Contains(text, "<IsTruncated>true") || names.Load() != 3 {
		t.Errorf("after %d names: %s", names.Load(), text)
	}
}
