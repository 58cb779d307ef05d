package daemon

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/test/harness"
)

// watchSegments returns a function that reports whether a segment in a file:// bucket has been read since. The
// server's count of requests would not do: it also reads its ownership records in the background.
func watchSegments(t *testing.T, bucket string) (wasRead func() bool) {
	t.Helper()
	segments, err := filepath.Glob(filepath.Join(bucket, blob.SegmentPrefix, "*", "*"))
	if err != nil || len(segments) == 0 {
		t.Fatalf("the bucket has no segments: %v", err)
	}
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(fd) })
	for _, path := range segments {
		if _, err := unix.InotifyAddWatch(fd, path, unix.IN_ACCESS); err != nil {
			t.Fatal(err)
		}
	}
	return func() bool {
		_, err := unix.Read(fd, make([]byte, unix.SizeofInotifyEvent))
		if err != nil && !errors.Is(err, unix.EAGAIN) {
			t.Fatal(err)
		}
		return err == nil
	}
}

// Each original is fetched from the bucket once, whether it has a thumbnail or not, and also across a restart.
func TestThumbnailsOfColdFiles(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	cfg := config.Default()
	cfg.Data.Dir, cfg.Rest.Listen, cfg.S3.Listen, cfg.WebDAV.Listen = t.TempDir(), "127.0.0.1:0", "off", "off"
	bucket := t.TempDir()
	cfg.Drives = []config.Drive{{Name: "disk", Path: t.TempDir(), Tier: "hot"}, {Name: "cloud", Path: "file://" + bucket, Tier: "cold"}}
	cfg.Volume.Policy = "copies=cold:1"
	var token, first string
	start := func(name string, fn func(r *tokenRig, url string, browse func() (picture string, fetched bool))) {
		t.Run(name, func(t *testing.T) {
			r := &tokenRig{t, serving(t, cfg).server}
			url := r.s.restURL()
			fn(r, url, func() (string, bool) {
				fetched := watchSegments(t, bucket)
				r.want(422, "damaged", token, "GET", url+"/v1/thumbnail/bad.jpg", "")
				r.want(200, "good.jpg", token, "GET", url+"/v1/find?name=JPG", "")
				status, picture := r.ask(token, "GET", url+"/v1/thumbnail/good.jpg", "")
				if status != 200 {
					t.Fatal(picture)
				}
				return picture, fetched()
			})
		})
	}
	start("upload", func(r *tokenRig, url string, _ func() (string, bool)) {
		token = r.token("owner", "admin")
		r.want(201, "", token, "PUT", url+"/v1/files/good.jpg", noisyPicture(t)+strings.Repeat("\x00", 50_000))
		r.want(201, "", token, "PUT", url+"/v1/files/bad.jpg", noisyPicture(t)[:300_000])
		r.want(200, "", token, "POST", url+"/v1/admin/flush", "{}")
	})
	start("first look", func(r *tokenRig, _ string, browse func() (string, bool)) {
		var fetched bool
		if first, fetched = browse(); !fetched {
			r.t.Error("the originals are not in the bucket only")
		}
	})
	start("after a restart", func(r *tokenRig, url string, browse func() (string, bool)) {
		r.want(200, "", token, "POST", url+"/v1/batch", `{"ops": [{"op": "setattr", "path": "/good.jpg", "mode": 256, "mtime": "2020-01-01T00:00:00Z"}]}`)
		if picture, fetched := browse(); fetched || picture != first {
			r.t.Errorf("fetched from the bucket: %t; the same picture: %t", fetched, picture == first)
		}
		r.want(200, "", token, "PATCH", url+"/v1/files/good.jpg", noisyPicture(t)) // the size stays
		if picture, _ := browse(); picture == first {
			r.t.Error("the thumbnail is that of the old content")
		}
	})
}
