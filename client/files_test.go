package client_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"github.com/strakefs/strake/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
)

func TestPutAndRead(t *testing.T) {
	v := newVolume(t)
	mtime := time.Date(2020, 2, 3, 4, 5, 6, 7, time.UTC)
	for _, size := range []int{0, 1, 256 << 10, 256<<10 + 1, 3 << 20} {
		name, content := fmt.Sprint("a/b/", size), noise(size)
		if size%2 == 1 { // one small and one large upload replace a file of another mode
			v.write(name, "old")
		}
		put, err := v.Put(v.ctx, name, iotest.DataErrReader(strings.NewReader(content)), &client.PutOptions{Mode: 0o640, ModTime: mtime})
		must(t, err)
		v.wantFile(name, content)
		f, err := v.Open(v.ctx, name)
		must(t, err)
		for _, info := range []*client.FileInfo{put, f.Info()} {
			if info.Size() != int64(size) || info.Mode() != 0o640 || !info.ModTime().Equal(mtime) || info.ETag() != f.Info().ETag() {
				t.Errorf("%s is %s with the ETag %s", name, fs.FormatFileInfo(info), info.ETag())
			}
		}
		_, err = f.Seek(int64(size/3), io.SeekStart)
		must(t, err)
		if got, err := io.ReadAll(f); err != nil || string(got) != content[size/3:] {
			t.Errorf("%s after a seek: %d bytes, %v", name, len(got), err)
		}
		f.Close()
		wantError(t, "read after close", errOf(f.Read(make([]byte, 1))), fs.ErrClosed)
	}
}

func TestConditions(t *testing.T) {
	v := newVolume(t)
	for _, size := range []int{10, 1 << 20} {
		name, first, second := fmt.Sprint(size), noise(size), noise(size)
		put := func(content string, o client.PutOptions) (*client.FileInfo, error) {
			return v.Put(v.ctx, name, strings.NewReader(content), &o)
		}
		old, err := put(first, client.PutOptions{IfAbsent: true})
		must(t, err)
		wantError(t, "IfAbsent", errOf(put(second, client.PutOptions{IfAbsent: true})), client.ErrPrecondition)
		v.wantFile(name, first)
		must(t, errOf(put(second, client.PutOptions{IfMatch: old.ETag()})))
		wantError(t, "IfMatch", errOf(put(first, client.PutOptions{IfMatch: old.ETag()})), client.ErrPrecondition)
		v.wantFile(name, second)
		name = "new/f"
		wantError(t, "IfMatch of a missing file", errOf(put(first, client.PutOptions{IfMatch: old.ETag()})), client.ErrPrecondition)
		wantError(t, "its directory", errOf(v.Stat(v.ctx, "new")), fs.ErrNotExist)
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func TestFailedUploadChangesNothing(t *testing.T) {
	v := newVolume(t)
	v.write("f", "old")
	for _, size := range []int{10, 1 << 20} {
		r := io.MultiReader(strings.NewReader(noise(size)), iotest.ErrReader(io.ErrUnexpectedEOF))
		wantError(t, "failing reader", errOf(v.Put(v.ctx, "f", r, nil)), io.ErrUnexpectedEOF)

		ctx, cancel := context.WithCancel(v.ctx)
		r = io.MultiReader(strings.NewReader(noise(size)), readerFunc(func([]byte) (int, error) { cancel(); return 0, io.EOF }), strings.NewReader(noise(size)))
		wantError(t, "cancelled", errOf(v.Put(ctx, "f", r, nil)), context.Canceled)
	}
	cut := v.at(newProxy(t, 100<<10, unlimited).address)
	for _, size := range []int{200 << 10, 1 << 20} {
		wantError(t, "cut connection", errOf(cut.Put(v.ctx, "f", strings.NewReader(noise(size)), nil)), client.ErrUnavailable)
	}
	harness.Until(t, "the partial uploads are gone", func() bool { return slices.Equal(v.names("/"), []string{"f"}) })
	v.wantFile("f", "old")
}

func TestRedirectedChangeIsNoSuccess(t *testing.T) {
	for _, status := range []int{http.StatusFound, http.StatusTemporaryRedirect} {
		login := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodGet {
				http.Redirect(w, r, "/login", status)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			io.WriteString(w, "{}")
		}))
		defer login.Close()
		v := connect(t, login.URL, client.Options{Token: "t"}).Volume("")
		for what, err := range map[string]error{
			"small upload": errOf(v.Put(t.Context(), "f", strings.NewReader("x"), nil)),
			"large upload": errOf(v.Put(t.Context(), "f", strings.NewReader(noise(300<<10)), nil)),
			"remove":       v.Remove(t.Context(), "f"),
			"mkdir":        v.Mkdir(t.Context(), "d"),
		} {
			if err == nil {
				t.Errorf("%s succeeded with the status %d", what, status)
			}
		}
	}
}

func TestReadsDoNotMixVersions(t *testing.T) {
	v := newVolume(t)
	const size = 1 << 20
	old := noise(size)
	cutting := v.at(newProxy(t, unlimited, 100<<10).address)
	for what, change := range map[string]func(){
		"replaced": func() { v.write("f", noise(size)) },
		"removed":  func() { must(t, v.Remove(v.ctx, "f")) },
	} {
		v.write("f", old)
		if got, err := cutting.ReadFile(v.ctx, "f"); err != nil || string(got) != old {
			t.Fatalf("a download that is cut ten times: %d bytes, %v", len(got), err)
		}
		f, err := cutting.Open(v.ctx, "f")
		must(t, err)
		must(t, errOf(io.ReadFull(f, make([]byte, 10))))
		change()
		got, err := io.ReadAll(f)
		wantError(t, what+": Read", err, client.ErrChanged)
		if !strings.HasPrefix(old[10:], string(got)) {
			t.Errorf("%s: bytes of another version were read", what)
		}
		wantError(t, what+": ReadAt", errOf(f.ReadAt(make([]byte, 10), 0)), client.ErrChanged)
		f.Close()
	}
}

func TestOddNames(t *testing.T) {
	v := newVolume(t)
	odd := []string{" a b ", "%", "%2e", "%2E%2E", "%2F", "a?b=c", "#", "a+b", "a\nb", "a\\b", "ü日本", "\xff\xfe", "...", "*", "a;b", `"`}
	slices.Sort(odd)
	for _, name := range odd {
		if info := v.write("put/"+name+"/"+name, name); info.Name() != name {
			t.Errorf("Put of %q names %q", name, info.Name())
		}
		must(t, v.MkdirAll(v.ctx, "moved/"+name))
		must(t, v.Rename(v.ctx, "put/"+name+"/"+name, "moved/"+name+"/"+name))
		must(t, v.Remove(v.ctx, "put/"+name))
		v.wantFile("moved/"+name+"/"+name, name)
		if got := v.names("moved/" + name); !slices.Equal(got, []string{name}) {
			t.Errorf("directory %q lists %q", name, got)
		}
	}
	must(t, v.Copy(v.ctx, "moved/\xff\xfe", "put/\xfd"))
	v.wantFile("put/\xfd/\xff\xfe", "\xff\xfe")

	for _, name := range []string{"", "..", "moved/..", "moved/../put", "./moved", "moved/", "//", "moved//%", "a\x00"} {
		wantError(t, fmt.Sprintf("RemoveAll(%q)", name), v.RemoveAll(v.ctx, name), fs.ErrInvalid)
		wantError(t, fmt.Sprintf("Put(%q)", name), errOf(v.Put(v.ctx, name, strings.NewReader(""), nil)), fs.ErrInvalid)
		wantError(t, fmt.Sprintf("Rename to %q", name), v.Rename(v.ctx, "moved", name), fs.ErrInvalid)
	}
	wantError(t, "removing the root", v.RemoveAll(v.ctx, "/"), fs.ErrInvalid)
	if got := v.names("moved"); !slices.Equal(got, odd) {
		t.Errorf("listed %q, want %q", got, odd)
	}
}

func TestListingHasPages(t *testing.T) {
	v := newVolume(t)
	var b client.Batch
	var want []string
	for i := range 2100 {
		want = append(want, fmt.Sprintf("%04d", i))
		b.Put("d/"+want[i], nil)
	}
	must(t, v.Apply(v.ctx, &b))
	entries, err := fs.ReadDir(v.FS(v.ctx), "d")
	if got := v.names("d"); !slices.Equal(got, want) || len(entries) != len(want) || err != nil {
		t.Errorf("List has %d names and ReadDir %d, want %d: %v", len(got), len(entries), len(want), err)
	}
	// Later pages are fetched only when they are needed.
	last := ""
	for info, err := range v.List(v.ctx, "d") {
		must(t, err)
		if last == "" {
			v.write("d/z", "")
		}
		last = info.Name()
	}
	if last != "z" {
		t.Errorf("the listing ends with %q", last)
	}
	for range v.List(v.ctx, "d") {
		break
	}
}

func TestBatchIsAtomic(t *testing.T) {
	v := newVolume(t)
	stale := v.write("f", "1").ETag()
	current := v.write("f", "2").ETag()
	for what, c := range map[string]struct {
		last func(*client.Batch)
		want error
	}{
		"stale ETag":   {func(b *client.Batch) { b.IfMatch("f", stale) }, client.ErrPrecondition},
		"missing file": {func(b *client.Batch) { b.IfMatch("none", stale) }, client.ErrPrecondition},
		"empty ETag":   {func(b *client.Batch) { b.IfMatch("f", "") }, fs.ErrInvalid},
		"create":       {func(b *client.Batch) { b.Create("f", nil) }, client.ErrPrecondition},
		"remove":       {func(b *client.Batch) { b.Remove("none") }, fs.ErrNotExist},
		"name":         {func(b *client.Batch) { b.Rename("f", "../g") }, fs.ErrInvalid},
		"too large":    {func(b *client.Batch) { b.Put("g", make([]byte, 1<<20+1)) }, fs.ErrInvalid},
	} {
		var b client.Batch
		b.Put("new/file", []byte("x"))
		c.last(&b)
		wantError(t, what, v.Apply(v.ctx, &b), c.want)
		wantError(t, what+": the first operation", errOf(v.Stat(v.ctx, "new")), fs.ErrNotExist)
	}
	var b client.Batch
	must(t, v.Apply(v.ctx, &b))
	b.IfMatch("f", current)
	b.MkdirAll("d/e")
	b.Rename("f", "d/f")
	b.Chmod("d/e", 0o750|fs.ModeSetgid)
	must(t, v.Apply(v.ctx, &b))
	v.wantFile("d/f", "2")
	if info, err := v.Stat(v.ctx, "d/e"); err != nil || info.Mode() != 0o750|fs.ModeSetgid|fs.ModeDir {
		t.Errorf("d/e is %v, %v", info, err)
	}
}

func TestErrors(t *testing.T) {
	v := newVolume(t, "--quota-bytes", "1MiB")
	v.write("d/f", "x")
	var b client.Batch
	b.Symlink("loop", "loop")
	must(t, v.Apply(v.ctx, &b))
	wantError(t, "stat", errOf(v.Stat(v.ctx, "none")), fs.ErrNotExist)
	wantError(t, "mkdir", v.Mkdir(v.ctx, "d"), fs.ErrExist)
	wantError(t, "copy", v.Copy(v.ctx, "d/f", "d/f"), fs.ErrExist)
	wantError(t, "remove", v.Remove(v.ctx, "d"), syscall.ENOTEMPTY)
	wantError(t, "open", errOf(v.Open(v.ctx, "d")), syscall.EISDIR)
	wantError(t, "read", errOf(v.ReadFile(v.ctx, "d/f/g")), syscall.ENOTDIR)
	wantError(t, "loop", errOf(v.Stat(v.ctx, "loop")), syscall.ELOOP)
	wantError(t, "long name", v.Mkdir(v.ctx, strings.Repeat("x", 256)), fs.ErrInvalid)
	wantError(t, "quota", errOf(v.Put(v.ctx, "big", strings.NewReader(noise(32<<20)), nil)), client.ErrQuota)
	if e, ok := errors.AsType[*fs.PathError](v.Remove(v.ctx, "/none")); !ok || e.Path != "/none" {
		t.Errorf("no PathError with the name: %v", e)
	}
	if _, err := fs.Stat(v.FS(v.ctx), "none"); !os.IsNotExist(err) {
		t.Errorf("os.IsNotExist does not know %v", err)
	}
	other := connect(t, shared.URL("rest"), client.Options{Token: shared.token}).Volume("none")
	wantError(t, "volume", errOf(other.Stat(v.ctx, "/")), fs.ErrNotExist)
	wantError(t, "events of the volume", errOf(other.Position(v.ctx)), fs.ErrNotExist)
	expired, cancel := context.WithTimeout(v.ctx, 0)
	defer cancel()
	wantError(t, "deadline", errOf(v.Stat(expired, "d")), context.DeadlineExceeded)
}

func TestSnapshots(t *testing.T) {
	v := newVolume(t)
	v.write("d/f", "before")
	must(t, errOf(v.CreateSnapshot(v.ctx, "s")))
	wantError(t, "second snapshot", errOf(v.CreateSnapshot(v.ctx, "s")), fs.ErrExist)
	v.write("d/f", "after")
	undo, err := v.RestoreSnapshot(v.ctx, "s", "/")
	must(t, err)
	v.wantFile("d/f", "before")
	must(t, errOf(v.RestoreSnapshot(v.ctx, undo, "d/f")))
	v.wantFile("d/f", "after")

	shared.run(t, "retention", "set", "/d/f", "--mode", "governance", "--for", "1h", "--volume", v.name)
	wantError(t, "restore over a retained file", errOf(v.RestoreSnapshot(v.ctx, "s", "/")), fs.ErrPermission)

	must(t, v.RemoveSnapshot(v.ctx, "s"))
	list, err := v.Snapshots(v.ctx)
	if err != nil || len(list) == 0 || list[0].Name != undo {
		t.Errorf("the snapshots are %v, %v; want %s first", list, err, undo)
	}
	wantError(t, "restore", errOf(v.RestoreSnapshot(v.ctx, "s", "/")), fs.ErrNotExist)
	wantError(t, "read", errOf(fs.ReadFile(v.SnapshotFS(v.ctx, "s"), "d/f")), fs.ErrNotExist)
	wantError(t, "name", errOf(fs.ReadFile(v.SnapshotFS(v.ctx, "../.."), "d/f")), fs.ErrInvalid)
}

func TestFailedRestoreNamesItsUndo(t *testing.T) {
	v := newVolume(t, "--quota-bytes", "1MiB")
	v.write("a", noise(700<<10))
	must(t, errOf(v.CreateSnapshot(v.ctx, "s")))
	v.write("a", "")
	shared.run(t, "quota", "set", "/", "--bytes", "100KiB", "--volume", v.name)
	_, err := v.RestoreSnapshot(v.ctx, "s", "/")
	wantError(t, "restore", err, client.ErrQuota)
	undo := regexp.MustCompile(`before-restore\S+`).FindString(fmt.Sprint(err))
	if data, readErr := fs.ReadFile(v.SnapshotFS(v.ctx, undo), "a"); readErr != nil || len(data) != 0 {
		t.Errorf("the snapshot in %q has %d bytes, %v", err, len(data), readErr)
	}
}

// A real server reports progress only after some time.
func TestCopyFailsAfterProgress(t *testing.T) {
	for kind, want := range map[fsapi.Kind]error{fsapi.Quota: client.ErrQuota, fsapi.TimedOut: client.ErrUnavailable} {
		slow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			json.NewEncoder(w).Encode(api.CopyEvent{Examined: 1})
			json.NewEncoder(w).Encode(api.CopyFailed(fsapi.Errorf(kind, "the reason")))
		}))
		defer slow.Close()
		wantError(t, "copy", connect(t, slow.URL, client.Options{Token: "t"}).Volume("").Copy(t.Context(), "a", "b"), want)
	}
}

func TestFullDrive(t *testing.T) {
	s := ownServer(t, fmt.Sprintf("[[drive]]\nname = 'small'\npath = %q\nquota = '64MiB'\n", t.TempDir()))
	v := connect(t, s.URL("rest"), client.Options{Token: s.token}).Volume("")
	wantError(t, "upload", errOf(v.Put(t.Context(), "f", io.LimitReader(rand.Reader, 1<<30), nil)), client.ErrNoSpace)
	wantError(t, "the file", errOf(v.Stat(t.Context(), "f")), fs.ErrNotExist)
}

func TestSymlinks(t *testing.T) {
	v := newVolume(t)
	v.write("x/y/f", "")
	v.write("t", "where the text of the targets leads")
	want := v.write("x/t", "right")
	var b client.Batch
	b.MkdirAll(".")
	b.Symlink("x/y", "d")
	b.Symlink("d/../t", "relative")
	b.Symlink("/d/../t", "absolute")
	b.Symlink("../t", "x/y/up")
	must(t, v.Apply(v.ctx, &b))
	for _, name := range []string{"relative", "absolute", "d/up"} {
		v.wantFile(name, "right")
		if info, err := v.Stat(v.ctx, name); err != nil || info.ETag() != want.ETag() {
			t.Errorf("%s is %v, %v; want %v", name, info, err, want)
		}
	}
	must(t, v.MkdirAll(v.ctx, "."))
	wantError(t, "a change through a link", v.Remove(v.ctx, "d/f"), syscall.ENOTDIR)
	for _, size := range []int{1, 1 << 20} {
		for _, o := range []*client.PutOptions{nil, {IfAbsent: true}} {
			wantError(t, "an upload through a link", errOf(v.Put(v.ctx, "d/new", strings.NewReader(noise(size)), o)), syscall.ENOTDIR)
		}
	}
	must(t, v.Copy(v.ctx, "d/f", "d/g"))
	must(t, v.RemoveAll(v.ctx, "d/g"))
	must(t, v.RemoveAll(v.ctx, "d"))
	v.wantFile("x/y/f", "")

	for name, size := range map[string]int{"relative": 10, "absolute": 1 << 20} {
		content := noise(size)
		v.write(name, content)
		v.wantFile(name, content)
	}
	v.wantFile("x/t", "right")
}

func TestRemoveIsNotRepeated(t *testing.T) {
	v := newVolume(t)
	v.write("lock", "mine")
	address, err := url.Parse(shared.URL("rest"))
	must(t, err)
	relay := httputil.NewSingleHostReverseProxy(address)
	var lost atomic.Bool
	relay.ModifyResponse = func(resp *http.Response) error {
		if lost.Swap(true) {
			return nil
		}
		resp.Body.Close()
		if _, err := v.Put(v.ctx, "lock", strings.NewReader("theirs"), &client.PutOptions{IfAbsent: true}); err != nil {
			t.Error(err)
		}
		panic(http.ErrAbortHandler) // the answer is lost
	}
	front := httptest.NewServer(relay)
	defer front.Close()
	if err := v.at(front.URL).Remove(v.ctx, "lock"); err != nil {
		wantError(t, "remove", err, client.ErrUnavailable)
	}
	v.wantFile("lock", "theirs")
	if trash := shared.run(t, "trash", "list", "--volume", v.name); !strings.Contains(trash, "lock") {
		t.Errorf("the trash lacks the removed file:\n%s", trash)
	}
}
