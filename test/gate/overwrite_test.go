//go:build linux

package gate

import (
	"archive/zip"
	"bytes"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// httpDoors are the clients of one user.
type httpDoors struct {
	r    *rig
	rest restClient
	dav  davClient
	s3   s3Client
}

// TestReadDuringOverwrite checks that every reader gets one version of a file (D23). It reads as a user, whose
// rights depend on a path that the replaced file loses.
func TestReadDuringOverwrite(t *testing.T) {
	harness.Slow(t)
	r := serve(t)
	all := r.populate()
	who := all[slices.IndexFunc(all, func(who *identity) bool { return who.name == "owner" })]
	d := &httpDoors{
		r, restClient{httpFiles{newSession(r, restURL, "/v1/files", authorize(who))}},
		davClient{httpFiles{newSession(r, davURL, prefix("/@"), authorize(who))}}, newS3Client(r, who),
	}
	for _, bucket := range []string{team, history} {
		if bucket == history && harness.InGroup() {
			r.versionVolume()
		}
		r.run("stalled"+bucket, func() { d.checkStalled(bucket) })
		r.run("racing"+bucket, func() { d.checkRacing(bucket) })
	}
	r.run("resumed", d.checkResumed)
}

// newFile makes a file in a directory of its own.
func (d *httpDoors) newFile(bucket string, data []byte) string {
	dir := bucket + "/" + d.r.unique("dir")
	d.r.batch(openDir(dir))
	d.r.must(d.s3.put(dir+"/f", data))
	return dir + "/f"
}

func (d *httpDoors) link(p string) *session {
	link, err := call[api.Share](d.r, http.MethodPost, "/v1/admin/shares", linkTo(p))
	d.r.must(err)
	return newLinkClient(d.r, link.Link, p).s
}

// fetch is a request whose response headers matter.
func (s *session) fetch(method, target string, header http.Header) (http.Header, []byte, error) {
	req, err := http.NewRequest(method, s.base+s.locate(method, s.files+target), nil)
	if err != nil {
		return nil, nil, err
	}
	req.Header = header
	s.sign(req)
	resp, err := s.http.Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %.300s", resp.Status, body)
	}
	return resp.Header, body, err
}

// onlyFile returns the only file of an archive.
func onlyFile(archive []byte, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	z, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		return nil, err
	}
	if len(z.File) != 2 {
		return nil, fmt.Errorf("%d entries instead of a directory and a file", len(z.File))
	}
	f, err := z.File[1].Open()
	if err != nil {
		return nil, err
	}
	return io.ReadAll(f)
}

// checkStalled changes a file while downloads of it wait for their clients.
func (d *httpDoors) checkStalled(bucket string) {
	r := d.r
	old := bytes.Repeat([]byte("old"), 8<<20+1) // more than sockets hold, and no whole number of pages
	small, large := []byte("new"), bytes.Repeat([]byte("new"), 1<<20)
	mounted := func(flag int) func(string) error {
		return func(p string) error {
			f, err := os.OpenFile(r.localMount()+p, os.O_WRONLY|flag, 0)
			if err == nil {
				_, err = f.Write(large)
			}
			return errors.Join(err, f.Close())
		}
	}
	for _, w := range []struct {
		name  string
		write func(p string) error
		cuts  bool
	}{
		{"small REST upload", func(p string) error { return d.rest.put(p, small) }, false},
		{"small WebDAV upload", func(p string) error { return d.dav.put(p, small) }, false},
		{"small S3 upload", func(p string) error { return d.s3.put(p, small) }, false},
		{"large upload", func(p string) error { return d.rest.put(p, large) }, false},
		{"append", mounted(os.O_APPEND), false},
		{"write in place", mounted(0), true},
	} {
		p := d.newFile(bucket, old)
		bodies := map[string]io.ReadCloser{}
		begin := func(name string, s *session, target string) {
			var err error
			bodies[name], err = s.send(http.MethodGet, target, nil, nil, 0)
			r.must(err)
		}
		begin("REST", d.rest.session, "/v1/files"+p)
		begin("WebDAV", d.dav.session, d.dav.files+p)
		begin("S3", d.s3.session, p)
		begin("link", d.link(p), "")
		begin("zip", d.rest.session, "/v1/archive"+path.Dir(p))
		r.must(w.write(p))
		for name, body := range bodies {
			got, err := io.ReadAll(body)
			body.Close()
			if name == "zip" {
				got, err = onlyFile(got, err)
			}
			if (err != nil) != w.cuts || !w.cuts && !bytes.Equal(got, old) {
				r.t.Errorf("%s during a %s: %d of %d bytes, error %v", name, w.name, len(got), len(old), err)
			}
		}
	}
}

// checkRacing reads a file in every way while uploads replace it, in one transaction and by rename.
func (d *httpDoors) checkRacing(bucket string) {
	r := d.r
	var versions [][]byte
	for i, size := range []int{200_000, 200_000, 70_000, 1_100_000, 900} {
		versions = append(versions, bytes.Repeat([]byte{'A' + byte(i)}, size))
	}
	isVersion := func(got []byte, err error) error {
		if err == nil && !slices.ContainsFunc(versions, func(v []byte) bool { return bytes.Equal(v, got) }) {
			err = fmt.Errorf("%d bytes that nobody uploaded", len(got))
		}
		return err
	}
	tagged := func(etag string) error {
		if !slices.ContainsFunc(versions, func(v []byte) bool { return etag == fmt.Sprintf(`"%x"`, md5.Sum(v)) }) {
			return fmt.Errorf("no upload has the ETag %s", etag)
		}
		return nil
	}
	p, object := d.newFile(bucket, versions[0]), d.newFile(bucket, versions[0]) // only S3 writes the second
	dir, copies, local := path.Dir(p), d.newFile(team, nil), r.t.TempDir()
	link := d.link(dir)
	upload, err := askS3[struct {
		ID string `xml:"UploadId"`
	}](d.s3, http.MethodPost, copies+"?uploads=", nil, "")
	r.must(err)
	strake := func(result string, args ...string) error {
		if out, err := exec.Command(r.program, append(args, "--data", r.data(), "--volume="+prefix(""))...).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return isVersion(os.ReadFile(result))
	}
	listed := func(text []byte, err error) error {
		if err == nil && !strings.Contains(string(text), "/f<") && !strings.Contains(string(text), `"f"`) {
			err = fmt.Errorf("the file is missing from %s", text)
		}
		return err
	}
	readers := map[string]func() error{
		"REST":        func() error { return isVersion(d.rest.read(p)) },
		"WebDAV":      func() error { return isVersion(d.dav.read(p)) },
		"S3":          func() error { return isVersion(d.s3.read(p)) },
		"link":        func() error { return isVersion(link.do(http.MethodGet, "/f", nil, nil)) },
		"zip":         func() error { return isVersion(onlyFile(d.rest.archive(dir))) },
		"ranges":      func() error { return isVersion(d.readInRanges(p)) },
		"meta":        func() error { return listed(d.rest.do(http.MethodGet, "/v1/meta"+p, nil, nil)) },
		"ls":          func() error { return listed(d.rest.list(dir + "?xattrs=true")) },
		"PROPFIND":    func() error { return listed(d.dav.list(dir)) },
		"CopyObject":  func() error { return errors.Join(d.s3.copy(p, copies+"1"), isVersion(d.s3.read(copies+"1"))) },
		"COPY":        func() error { return errors.Join(d.dav.copy(p, copies+"2"), isVersion(d.dav.read(copies+"2"))) },
		"COPY a tree": func() error { return errors.Join(d.dav.copy(dir, copies+"3"), isVersion(d.dav.read(copies+"3/f"))) },
		"strake get":  func() error { return strake(local+"/get/"+path.Base(dir)+"/f", "get", dir, local+"/get/") },
		"strake sync": func() error { return strake(local+"/sync/f", "sync", "strake:"+dir, local+"/sync") },
		"UploadPartCopy": func() error {
			part, err := askS3[struct{ ETag string }](d.s3, http.MethodPut, copies+"?partNumber=1&uploadId="+upload.ID, http.Header{"X-Amz-Copy-Source": {prefix("/") + p}}, "")
			return errors.Join(err, tagged(part.ETag))
		},
		"HeadObject": func() error {
			h, _, err := d.s3.fetch(http.MethodHead, object, http.Header{})
			return errors.Join(err, tagged(h.Get("ETag")))
		},
	}
	var done atomic.Bool
	var wg sync.WaitGroup
	for name, read := range readers {
		wg.Go(func() {
			for last := false; !last; {
				last = done.Load()
				if err := read(); err != nil {
					r.t.Errorf("%s: %v", name, err)
					return
				}
			}
		})
	}
	defer wg.Wait()
	defer done.Store(true)
	writers := []httpFiles{d.rest.httpFiles, d.dav.httpFiles, d.s3.httpFiles}
	for i := range 45 {
		r.must(writers[i%len(writers)].put(p, versions[i%len(versions)]))
		r.must(d.s3.put(object, versions[i%len(versions)]))
	}
}

// readInRanges reads a file as two ranges of one request.
func (d *httpDoors) readInRanges(p string) ([]byte, error) {
	h, body, err := d.rest.fetch(http.MethodGet, p, http.Header{"Range": {"bytes=0-99,100-"}})
	if err != nil {
		return nil, err
	}
	_, params, err := mime.ParseMediaType(h.Get("Content-Type"))
	parts := multipart.NewReader(bytes.NewReader(body), params["boundary"])
	var all bytes.Buffer
	for i := 0; i < 2 && err == nil; i++ {
		var part io.Reader
		if part, err = parts.NextPart(); err == nil {
			_, err = all.ReadFrom(part)
		}
	}
	return all.Bytes(), err
}

// checkResumed resumes a download after an upload with the same size and time.
func (d *httpDoors) checkResumed() {
	r, p := d.r, d.newFile(team, nil)
	put := func(text string) {
		r.must(d.rest.change(http.MethodPut, "/v1/files"+p, http.Header{api.MtimeHeader: {"2020-01-01T00:00:00Z"}}, []byte(text)))
	}
	for _, s := range []*session{d.rest.session, d.dav.session, d.s3.session} {
		put("old")
		first, _, err := s.fetch(http.MethodGet, p, http.Header{})
		r.must(err)
		resume := func(validator, want string) {
			_, got, err := s.fetch(http.MethodGet, p, http.Header{"Range": {"bytes=1-"}, "If-Range": {first.Get(validator)}})
			if err != nil || string(got) != want {
				r.t.Errorf("%s with its %s: got %q, %v; want %q", s.base, validator, got, err, want)
			}
		}
		resume("ETag", "ld")
		put("new")
		resume("ETag", "new")
		resume("Last-Modified", "new")
	}
}
