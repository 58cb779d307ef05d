//go:build linux || darwin

package mountpoint

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Strays are the files that were set aside from a mount point.
type Strays struct {
	Dir    string         // the mount point
	Client *client.Client // of the server
	Volume string         // that is mounted; "": the default one
	// Sent is called for each file that is durable on the server and gone from this computer. Both paths are those
	// below Dir: where it was saved, and where it is now.
	Sent func(from, to string)
}

// maxNamesakes bounds the names that are tried for a file whose own is taken.
const maxNamesakes = 100

// Send moves the strays to the server, each to the path at which it was saved, or else into the user's private folder.
// It replaces nothing: a file whose name is taken gets another. A file that is open, or that the server refuses, stays
// in Aside, and the error gives the first such cause. Several processes may call it at once.
func (s *Strays) Send(ctx context.Context) error {
	aside := Aside(s.Dir)
	lock, err := os.Open(aside)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		return fsapi.Errorf(fsapi.Busy, "they are being sent")
	}
	me, err := client.Call[api.Me](ctx, s.Client, http.MethodGet, "/v1/me", struct{}{})
	if err != nil {
		return err
	}
	r := sending{Strays: s, aside: aside, roots: []string{"/"}}
	if me.HomeDir != "" && s.Volume == "" {
		r.roots = append(r.roots, me.HomeDir)
	}
	return r.directory(ctx, ".")
}

// sending is one call of Send. Its methods take paths relative to aside.
type sending struct {
	*Strays
	aside string
	roots []string // directories of the volume to try, in order
}

func (r *sending) directory(ctx context.Context, rel string) error {
	local := filepath.Join(r.aside, rel)
	if isMounted(local) {
		return fsapi.Errorf(fsapi.Busy, "another file system is mounted at %s", local)
	}
	entries, failed := os.ReadDir(local)
	if failed == nil && len(entries) == 0 && rel != "." {
		_, failed = r.place(rel, func(to string) error {
			return r.Client.Batch(ctx, r.Volume, api.BatchOp{Op: "mkdir", Path: to, Parents: true})
		})
	}
	for _, e := range entries {
		send := r.file
		if e.IsDir() {
			send = r.directory
		}
		err := send(ctx, filepath.Join(rel, e.Name()))
		if ctx.Err() != nil || errors.Is(err, client.ErrNoServer) || errors.Is(err, fsapi.Unauthorized) {
			return err
		}
		if failed == nil {
			failed = err
		}
	}
	if failed != nil {
		return failed
	}
	return os.Remove(local)
}

func (r *sending) file(ctx context.Context, rel string) error {
	local := filepath.Join(r.aside, rel)
	before, err := os.Lstat(local)
	if err != nil {
		return err
	}
	busy := fsapi.Errorf(fsapi.Busy, "a program is using %s", local)
	create := func(to string) error { return r.upload(ctx, local, before, to) }
	switch {
	case before.Mode()&fs.ModeSymlink != 0:
		create = func(to string) error { return r.symlink(ctx, local, to) }
	case !before.Mode().IsRegular():
		return fsapi.Errorf(fsapi.NotSupported, "%s is not a regular file", local)
	case inUse(local, before):
		return busy
	}
	to, err := r.place(rel, create)
	if err != nil {
		return fmt.Errorf("%s: %w", rel, err)
	}
	after, err := os.Lstat(local)
	if err != nil {
		return err
	}
	if !os.SameFile(before, after) || !after.ModTime().Equal(before.ModTime()) || after.Size() != before.Size() || after.Mode().IsRegular() && inUse(local, after) {
		return busy // its next version is sent under another name
	}
	if err := os.Remove(local); err != nil {
		return err
	}
	r.Sent(filepath.Join(r.Dir, rel), filepath.Join(r.Dir, to))
	return nil
}

// place calls create with paths of the volume until one is neither refused nor taken, and returns that.
func (r *sending) place(rel string, create func(to string) error) (to string, err error) {
	for _, root := range r.roots {
		for n := range maxNamesakes {
			name := path.Base(rel)
			if n == 1 {
				name = marked(name, "saved while unmounted")
			} else if n > 1 {
				name = marked(name, fmt.Sprint("saved while unmounted ", n))
			}
			to = path.Join(root, path.Dir(rel), name)
			if err = create(to); !isAny(err, fsapi.Exist, fsapi.Precondition, fsapi.IsDir) {
				break
			}
		}
		if !isAny(err, fsapi.Access, fsapi.NotPermitted, fsapi.NotExist, fsapi.NotDir, fsapi.ReadOnly, fsapi.Exist) {
			break
		}
	}
	return to, err
}

func isAny(err error, kinds ...fsapi.Kind) bool {
	for _, k := range kinds {
		if errors.Is(err, k) {
			return true
		}
	}
	return false
}

// upload creates a file, which is durable when it returns.
func (r *sending) upload(ctx context.Context, local string, fi fs.FileInfo, to string) error {
	f, err := os.Open(local)
	if err != nil {
		return err
	}
	defer f.Close()
	q := url.Values{"mode": {strconv.FormatUint(uint64(fi.Mode().Perm()), 8)}}
	if r.Volume != "" {
		q.Set("volume", r.Volume)
	}
	// Without Expect, a server that refuses a large file cuts the connection, and its reason is lost.
	h := http.Header{"If-None-Match": {"*"}, "Expect": {"100-continue"}}
	h.Set(api.MtimeHeader, api.TimeText(fi.ModTime()))
	resp, err := r.Client.Do(ctx, http.MethodPut, client.FilePath("/v1/files", to), q, h, io.NopCloser(f))
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

func (r *sending) symlink(ctx context.Context, local, to string) error {
	target, err := os.Readlink(local)
	if err != nil {
		return err
	}
	return r.Client.Batch(ctx, r.Volume, api.BatchOp{Op: "mkdir", Path: path.Dir(to), Parents: true}, api.BatchOp{Op: "symlink", Path: to, RawTarget: []byte(target)})
}

// recent reports whether a file was written so lately that its program may not be done with it.
func recent(fi fs.FileInfo) bool { return time.Since(fi.ModTime()).Abs() < 10*time.Minute }
