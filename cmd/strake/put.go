package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/transfer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

type putCmd struct {
	From      []string `arg:"" in:"volume,last" help:"Local files or directories, then the path to put them at; '-' is standard input. A path that ends in a slash is a directory, which is created if missing."`
	Recursive bool     `short:"r" help:"Ignored, for compatibility: directories are always copied recursively."`
	Times     bool     `help:"Preserve modification times; --no-times uses the time of the copy." negatable:"" default:"true"`
	Volume    string   `help:"Volume." short:"V"`
}

func (c *putCmd) Run(g *globals) error {
	if len(c.From) < 2 {
		return fsapi.Errorf(fsapi.Invalid, "put needs a source and a destination: strake put FILE... PATH")
	}
	from, to := c.From[:len(c.From)-1], c.From[len(c.From)-1]
	r := g.remote(c.Volume)
	into, err := r.into(g.ctx, to, len(from))
	if err != nil {
		return err
	}
	p := &put{r: r, bar: newProgress(g), times: c.Times, defaultACLs: map[string]bool{}, newDirs: map[string]bool{}}
	defer p.bar.clear()
	for _, f := range from {
		dst := to
		if into {
			if _, err := os.Lstat(f); f == "-" && err == nil { // as after put * DIR
				f = "./-"
			}
			if f == "-" {
				return fsapi.Errorf(fsapi.Invalid, "standard input has no name: give a file name, as in %s", path.Join(to, "name.txt"))
			}
			dst = path.Join(to, baseOf(f))
		}
		err := p.tree(g.ctx, f, dst)
		if len(from) > 1 {
			err = p.skipped.skipOrAbort(g.ctx, p.bar, err)
		}
		if err != nil {
			return err
		}
	}
	p.bar.clear()
	return errors.Join(g.out.done(p.total, "put %s, %s", number(p.total.Files, "file"), size(p.total.Bytes)), p.skipped.err())
}

// baseOf returns the name that a copy of the local path p gets in a directory. It returns "" for paths such as
// "." and "/", whose contents go directly into that directory.
func baseOf(p string) string {
	switch b := filepath.Base(p); b {
	case ".", "..", string(filepath.Separator):
		return ""
	default:
		return b
	}
}

// into reports whether n sources are copied into the directory to, as opposed to one source getting that name.
// They are if it is a directory or ends in a slash.
func (r remote) into(ctx context.Context, to string, n int) (bool, error) {
	m, err := r.c.Stat(ctx, r.volume, to)
	switch {
	case err == nil && m.Type == "directory":
		return true, nil
	case err == nil && strings.HasSuffix(to, "/"):
		return false, fsapi.Errorf(fsapi.NotDir, "%s is not a directory", strings.TrimRight(to, "/"))
	case strings.HasSuffix(to, "/"):
		return true, nil
	case n > 1:
		return false, fsapi.Errorf(fsapi.NotDir, "%s is not a directory, so only one file can be put there; write %s/ to make it one", to, to)
	}
	return false, nil
}

// put uploads local trees as cp does: it always overwrites, and copies no owners, extended attributes or hard
// links. Unlike package transfer, it sends each file in one PUT, which also works for standard input.
type put struct {
	r     remote
	bar   *progress
	times bool // preserve modification times
	total struct {
		Files int64 `json:"files"`
		Bytes int64 `json:"bytes"`
	}
	skipped skippedFiles
	dirs    []api.BatchOp // sets the mtimes of directories at the end, since filling them changes these

	defaultACLs map[string]bool // the results of hasDefaultACL
	newDirs     map[string]bool // the directories that this command has made, in which it replaces nothing
}

func (p *put) tree(ctx context.Context, from, to string) error {
	if from == "-" {
		return p.file(ctx, os.Stdin, nil, to)
	}
	skip, err := p.checkOverlap(ctx, from, to)
	if err != nil {
		return err
	}
	p.dirs = nil
	err = filepath.WalkDir(from, func(name string, d os.DirEntry, err error) error {
		rel, rerr := filepath.Rel(from, name)
		if rerr == nil && slices.Contains(skip, rel) {
			return filepath.SkipDir
		}
		if err = errors.Join(err, rerr); err == nil {
			err = p.entry(ctx, name, path.Join(to, filepath.ToSlash(rel)), d)
		}
		if err == nil || name == from {
			return err
		}
		if err = p.skipped.skipOrAbort(ctx, p.bar, err); err == nil && d.IsDir() {
			return filepath.SkipDir
		}
		return err
	})
	for len(p.dirs) > 0 && err == nil {
		n := min(len(p.dirs), 256)
		err = p.r.batch(ctx, p.dirs[:n]...)
		p.dirs = p.dirs[n:]
	}
	return err
}

// entry copies one name of a tree, without the contents of a directory.
func (p *put) entry(ctx context.Context, name, dst string, d os.DirEntry) error {
	fi, err := d.Info()
	if err != nil {
		return err
	}
	switch {
	case d.IsDir():
		_, err := p.r.meta(ctx, dst)
		p.newDirs[path.Join("/", dst)] = errors.Is(err, fsapi.NotExist)
		mkdir := api.BatchOp{Op: "mkdir", Path: dst, Parents: true}
		if mode := uint32(transfer.Perm(fi)); mode&0o007 == 0 {
			// A private directory stays private. Its owner needs full access to fill it.
			mode |= 0o700
			mkdir.Mode = &mode
		}
		if err := p.r.batch(ctx, mkdir); err != nil {
			return err
		}
		if p.times && dst != "/" {
			p.dirs = append(p.dirs, p.setTime(dst, fi))
		}
		return nil
	case d.Type()&os.ModeSymlink != 0:
		return p.symlink(ctx, name, dst, fi)
	case !d.Type().IsRegular():
		fmt.Fprintf(os.Stderr, "strake: %s is not a regular file: skipped\n", printable(name))
		return nil
	}
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	return p.file(ctx, f, fi, dst)
}

// checkOverlap refuses to copy a directory into itself, which would never end. If the destination is only inside
// a mount below from, as with ~/strake in a copy of ~, it returns the mounts to skip, relative to from.
func (p *put) checkOverlap(ctx context.Context, from, to string) (skip []string, err error) {
	if fi, err := os.Stat(from); err != nil || !fi.IsDir() {
		return nil, nil // the copy reports the error
	}
	root, err := filepath.Abs(from)
	if err != nil {
		return nil, err
	}
	if root, err = filepath.EvalSymlinks(root); err != nil {
		return nil, err
	}
	around, err := containingDirs(ctx, append([]string{root}, volumeMounts(root)...), p.r.nearest(ctx, to))
	if err != nil {
		return nil, err
	}
	if slices.Contains(around, root) {
		return nil, fsapi.Errorf(fsapi.Invalid, "%s holds %s: it cannot be copied into itself", from, to)
	}
	printSkippedMounts(around)
	for _, m := range around {
		rel, err := filepath.Rel(root, m)
		if err != nil {
			return nil, err
		}
		skip = append(skip, rel)
	}
	return skip, nil
}

func (p *put) setTime(dst string, fi os.FileInfo) api.BatchOp {
	op := api.BatchOp{Op: "setattr", Path: dst}
	op.SetMtime(fi.ModTime())
	return op
}

// symlink copies a local symlink. It replaces an existing symlink, but no other type of file.
func (p *put) symlink(ctx context.Context, name, dst string, fi os.FileInfo) error {
	target, err := os.Readlink(name)
	if err != nil {
		return err
	}
	ops := []api.BatchOp{{Op: "symlink", Path: dst, Target: target}}
	if m, err := p.r.meta(ctx, dst); err == nil && m.Type == "symlink" {
		ops = append([]api.BatchOp{{Op: "remove", Path: dst}}, ops...)
	}
	if p.times {
		ops = append(ops, p.setTime(dst, fi))
	}
	return p.r.batch(ctx, ops...)
}

// modeFor returns the mode to ask for, or nil. A file gets that of its source. But the usual 644 says little, so it neither
// masks the entries of a default ACL, nor opens a private file that it replaces.
func (p *put) modeFor(ctx context.Context, mode uint32, to string) *uint32 {
	const usual, owner = 0o644, 0o600
	switch dir := path.Dir(to); {
	case mode != usual:
	case p.hasDefaultACL(ctx, dir):
		return nil
	case !p.newDirs[dir]:
		if old, err := p.r.meta(ctx, to); err == nil && old.Type == "file" {
			mode &= old.Mode | owner
		}
	}
	return &mode
}

// hasDefaultACL reports whether a directory of the volume is known to have a default ACL, or to inherit one when it is made.
func (p *put) hasDefaultACL(ctx context.Context, dir string) bool {
	has, known := p.defaultACLs[dir]
	if !known {
		m, err := p.r.c.Stat(ctx, p.r.volume, dir)
		has = len(m.Xattrs["system.posix_acl_default"]) > 0 || errors.Is(err, fsapi.NotExist) && dir != "/" && p.hasDefaultACL(ctx, path.Dir(dir))
		p.defaultACLs[dir] = has
	}
	return has
}

// file uploads one file. fi is nil for standard input.
func (p *put) file(ctx context.Context, f io.Reader, fi os.FileInfo, to string) error {
	var u client.Upload
	if fi != nil {
		u.Size = fi.Size()
		u.Mode = p.modeFor(ctx, uint32(transfer.Perm(fi)), path.Join("/", to))
		if p.times {
			u.Mtime = new(fi.ModTime())
		}
	}
	var n *counter
	send := func(body io.Reader) error {
		before := p.total.Bytes // an earlier attempt may still read its body
		n = &counter{r: body, tick: func(n int64) { p.bar.show("put "+printable(to), before+n, 0, size) }}
		_, err := p.r.c.Put(ctx, p.r.volume, to, n, u)
		return err
	}
	var err error
	if file, ok := f.(io.ReaderAt); !ok || fi == nil || !fi.Mode().IsRegular() { // it can be read only once
		err = send(f)
	} else {
		content := func() io.Reader { return io.NewSectionReader(file, 0, math.MaxInt64) }
		err = p.r.c.Repeat(ctx, func() error {
			err := send(content())
			if errors.Is(err, client.ErrUnknownOutcome) && p.arrived(ctx, content(), fi, to) {
				n = &counter{n: fi.Size()}
				return nil
			}
			return err
		})
	}
	if err != nil {
		return err
	}
	p.total.Files++
	p.total.Bytes += n.n
	return nil
}

// arrived reports whether an upload whose outcome is unknown has succeeded, by comparing size, mtime and
// content.
func (p *put) arrived(ctx context.Context, content io.Reader, fi os.FileInfo, to string) bool {
	if m, err := p.r.meta(ctx, to); err != nil || m.Size != fi.Size() || p.times && !m.Mtime.Equal(fi.ModTime()) {
		return false
	}
	here, there := sha256.New(), sha256.New()
	stored, err := p.r.c.Open(ctx, p.r.volume, to)
	if err != nil {
		return false
	}
	defer stored.Close()
	_, readErr := io.Copy(here, content)
	_, err = io.Copy(there, stored)
	return readErr == nil && err == nil && bytes.Equal(here.Sum(nil), there.Sum(nil))
}

// counter counts the bytes read through it.
type counter struct {
	r    io.Reader
	n    int64
	tick func(int64)
}

func (c *counter) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.n += int64(n)
	c.tick(c.n)
	return n, err
}
