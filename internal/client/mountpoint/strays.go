//go:build linux || darwin

package mountpoint

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/transfer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namesake"
)

// Strays are the files that were set aside from a mount point.
type Strays struct {
	Dir    string         // the mount point
	Client *client.Client // of the server
	Volume string         // the mounted volume; "": the default one
	// Sent is called for each file that is durable on the server and gone from this computer. Both paths are those
	// below Dir: where it was saved, and where it is now.
	Sent func(from, to string)
}

// maxNameAttempts is how many names are tried for a file whose name is taken on the server.
const maxNameAttempts = 100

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
	me, err := client.Invoke(ctx, s.Client, apiv1.Me, api.Empty{})
	if err != nil {
		return err
	}
	r := uploader{Strays: s, aside: aside, roots: []string{"/"}}
	if me.HomeDir != "" && s.Volume == "" {
		r.roots = append(r.roots, me.HomeDir)
	}
	return r.sendDir(ctx, ".")
}

// uploader holds the state of one call of Send. Its methods take paths relative to aside.
type uploader struct {
	*Strays
	aside string
	roots []string // directories of the volume to try, in order
}

// sendDir uploads a tree, and removes it if all of it was uploaded. It continues after the failure of a single
// file.
func (r *uploader) sendDir(ctx context.Context, rel string) error {
	local := filepath.Join(r.aside, rel)
	if isMounted(local) {
		return fsapi.Errorf(fsapi.Busy, "another file system is mounted at %s", local)
	}
	if fi, err := os.Lstat(local); err == nil && fi.Mode()&0o700 != 0o700 {
		_ = os.Chmod(local, fi.Mode()|0o700) // unix.Access below detects a failure
	}
	entries, failed := os.ReadDir(local)
	if err := unix.Access(local, unix.W_OK); err != nil && len(entries) > 0 { // each attempt would send them again
		return fsapi.Errorf(fsapi.Access, "you cannot remove files from %s: make yourself its owner", local)
	}
	if failed == nil && len(entries) == 0 && rel != "." {
		_, failed = r.createUnderFreeName(rel, func(to string) error {
			return r.Client.Batch(ctx, r.Volume, api.BatchOp{Op: "mkdir", Path: to, Parents: true})
		})
	}
	for _, e := range entries {
		send := r.sendFile
		if e.IsDir() {
			send = r.sendDir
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

// sendFile uploads a file or symlink. It removes the local one only if that has not changed and is not open.
func (r *uploader) sendFile(ctx context.Context, rel string) error {
	local := filepath.Join(r.aside, rel)
	before, err := os.Lstat(local)
	if err != nil {
		return err
	}
	busy := fsapi.Errorf(fsapi.Busy, "a program is using %s", local)
	xattrs, err := userXattrs(ctx, local)
	if err != nil {
		return err
	}
	create := func(to string) error { return r.upload(ctx, local, before, to, len(xattrs) > 0) }
	switch {
	case before.Mode()&fs.ModeSymlink != 0:
		create = func(to string) error { return r.symlink(ctx, local, to) }
	case !before.Mode().IsRegular():
		return fsapi.Errorf(fsapi.NotSupported, "%s is not a regular file", local)
	case inUse(local, before):
		return busy
	}
	to, err := r.createUnderFreeName(rel, create)
	if err == nil && len(xattrs) > 0 {
		if err = r.setXattrs(ctx, to, xattrs, before.Mode().Perm()); err != nil {
			_ = r.Client.Batch(ctx, r.Volume, api.BatchOp{Op: "remove", Path: to}) // else the next attempt takes another name
		}
	}
	if err != nil {
		return fmt.Errorf("%s: %w", rel, err)
	}
	after, err := os.Lstat(local)
	if err != nil {
		return err
	}
	if !os.SameFile(before, after) || !after.ModTime().Equal(before.ModTime()) ||
		after.Size() != before.Size() || after.Mode().IsRegular() && inUse(local, after) {
		return busy // its next version is sent under another name
	}
	if err := os.Remove(local); err != nil {
		return err
	}
	r.Sent(filepath.Join(r.Dir, rel), filepath.Join(r.Dir, to))
	return nil
}

// createUnderFreeName calls create with alternative names under each root until one succeeds, and returns that path.
func (r *uploader) createUnderFreeName(rel string, create func(to string) error) (to string, err error) {
	for _, root := range r.roots {
		for n := range maxNameAttempts {
			name := path.Base(rel)
			if n == 1 {
				name = namesake.Mark(name, "saved while unmounted")
			} else if n > 1 {
				name = namesake.Mark(name, fmt.Sprint("saved while unmounted ", n))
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

// upload creates a file, which is durable when it returns. writable lets its owner write, whatever its mode,
// which setXattrs needs.
func (r *uploader) upload(ctx context.Context, local string, fi fs.FileInfo, to string, writable bool) error {
	f, err := os.Open(local)
	if err != nil {
		return err
	}
	defer f.Close()
	perm := fi.Mode().Perm()
	if writable {
		perm |= 0o200
	}
	u := client.Upload{Mode: new(uint32(perm)), Mtime: new(fi.ModTime()), IfAbsent: true, Expect: true}
	_, err = r.Client.Put(ctx, r.Volume, to, io.NopCloser(f), u)
	return err
}

func (r *uploader) setXattr(ctx context.Context, to, name string, value []byte) error {
	q := apiv1.XattrQuery{Volume: r.Volume, Name: name}
	resp, err := client.Send(ctx, r.Client, apiv1.SetXattr, to, q, nil, bytes.NewReader(value))
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// userXattrs returns the extended attributes that programs have set. Labels and ACLs mean something only on this
// computer, and the server's own attributes would be commands to it.
func userXattrs(ctx context.Context, local string) (map[string][]byte, error) {
	e, err := transfer.NewLocal(local).Stat(ctx, "")
	maps.DeleteFunc(e.Xattrs, func(name string, _ []byte) bool {
		return !strings.HasPrefix(name, "user.") || strings.HasPrefix(name, "user.strake.") || strings.HasPrefix(name, "user.s3.")
	})
	return e.Xattrs, err
}

// setXattrs gives a writable file on the server extended attributes, and then its mode.
func (r *uploader) setXattrs(ctx context.Context, to string, xattrs map[string][]byte, perm fs.FileMode) error {
	for name, value := range xattrs {
		if err := r.setXattr(ctx, to, name, value); err != nil {
			return err
		}
	}
	if perm&0o200 != 0 {
		return nil
	}
	return r.Client.Batch(ctx, r.Volume, api.BatchOp{Op: "setattr", Path: to, Mode: new(uint32(perm))})
}

func (r *uploader) symlink(ctx context.Context, local, to string) error {
	target, err := os.Readlink(local)
	if err != nil {
		return err
	}
	return r.Client.Batch(ctx, r.Volume, api.BatchOp{Op: "mkdir", Path: path.Dir(to), Parents: true}, api.BatchOp{Op: "symlink", Path: to, Target: target})
}

// recent reports whether a file was modified so recently that a program may still be writing it.
func recent(fi fs.FileInfo) bool { return time.Since(fi.ModTime()).Abs() < 10*time.Minute }
