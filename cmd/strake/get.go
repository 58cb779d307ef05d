package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/strakefs/strake/internal/client/transfer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

type getCmd struct {
	Path      string   `arg:"" in:"volume" help:"File or directory in the volume."`
	To        []string `arg:"" optional:"" in:"volume,first" help:"More sources, then the local destination (default: the same names in the current directory); '-' is standard output."`
	Recursive bool     `short:"r" help:"Ignored, for compatibility: directories are always copied recursively."`
	Times     bool     `help:"Preserve modification times; --no-times uses the time of the copy." negatable:"" default:"true"`
	Volume    string   `help:"Volume." short:"V"`
}

func (c *getCmd) Run(g *globals) error {
	from, to := []string{c.Path}, "."
	if n := len(c.To); n > 0 {
		from, to = append(from, c.To[:n-1]...), c.To[n-1]
	}
	w := &get{r: g.remote(c.Volume), bar: newProgress(g), times: c.Times, many: len(from) > 1}
	defer w.bar.clear()
	if to == "-" {
		return printFiles(g, w.r, from)
	}
	fi, err := os.Stat(to)
	into := err == nil && fi.IsDir()
	switch {
	case !into && err == nil && endsInSlash(to), !into && len(from) > 1 && !endsInSlash(to):
		return fsapi.Errorf(fsapi.NotDir, "%s is not a directory", to)
	case !into && endsInSlash(to):
		into = true
		if err := os.MkdirAll(to, 0o777); err != nil {
			return err
		}
	}
	last := to
	for _, p := range from {
		var err error
		if name := path.Base(path.Join("/", p)); into {
			if last = filepath.Join(to, name); name != "/" {
				err = new(transfer.Names).Admit(name)
			}
		}
		if err == nil {
			err = w.argument(g.ctx, p, last)
		}
		if len(from) > 1 {
			err = w.skipped.skipOrAbort(g.ctx, w.bar, err)
		}
		if err != nil {
			return err
		}
	}
	if err := w.sync(g.ctx, to); err != nil {
		return err
	}
	w.bar.clear()
	if len(from) > 1 {
		last = to
	}
	return errors.Join(g.out.done(map[string]any{"to": last, "bytes": w.bytes, "files": w.files}, "got %s, %s", last, size(w.bytes)), w.skipped.err())
}

// sync makes all that was written at the local path to durable.
func (w *get) sync(ctx context.Context, to string) error {
	if !w.created {
		return nil
	}
	if fi, err := os.Stat(to); err != nil || !fi.IsDir() {
		to = filepath.Dir(to)
	}
	var err error
	if w.many {
		err = transfer.NewLocal(to).Sync(ctx)
	} else {
		err = transfer.NewLocal(to).SyncNames()
	}
	if errors.Is(err, os.ErrPermission) { // a drop folder can be written, but not opened
		printWarning(fmt.Sprintf("a power cut may lose the new files: %v", err))
		return nil
	}
	return err
}

// endsInSlash reports whether a local path ends in a separator, which on Windows is also a backslash.
func endsInSlash(p string) bool { return p != "" && os.IsPathSeparator(p[len(p)-1]) }

// get downloads trees as cp does: it always overwrites, and copies no owners, extended attributes or hard links.
type get struct {
	r            remote
	bar          *progress
	times        bool
	files, bytes int64
	skipped      skippedFiles
	many         bool // there is more than one file, so one syncfs(2) is cheaper than a sync of each
	created      bool // a name was made, and not only a device written
}

// argument copies one source of the command line.
func (w *get) argument(ctx context.Context, p, to string) error {
	m, err := w.r.c.Stat(ctx, w.r.volume, p)
	if err != nil {
		return err
	}
	if m.Type == "directory" {
		if err := w.checkOverlap(ctx, p, to); err != nil {
			return err
		}
	}
	return w.tree(ctx, p, to, m)
}

// checkOverlap refuses to copy a directory of the volume into itself through a mount.
func (w *get) checkOverlap(ctx context.Context, from, to string) error {
	at, err := filepath.Abs(to)
	for err == nil && at != "/" {
		if _, err := os.Stat(at); err == nil {
			break
		}
		at = filepath.Dir(at)
	}
	if err != nil {
		return err
	}
	src, err := transfer.NewRemote(w.r.c, w.r.volume, from).Ancestors(ctx)
	if err != nil {
		return err
	}
	dest, err := transfer.NewLocal(at).Ancestors(ctx)
	if err == nil && slices.Contains(dest, src[0]) {
		err = fsapi.Errorf(fsapi.Invalid, "%s lies in %s of the volume, by way of a mount: it cannot be copied into itself", to, from)
	}
	return err
}

// printFiles writes files to standard output, one after the other.
func printFiles(g *globals, r remote, from []string) error {
	return eachArg(g.ctx, from, func(p string) error {
		content, err := r.c.Open(g.ctx, r.volume, p)
		if err != nil {
			return err
		}
		_, err = io.Copy(g.out.raw, content)
		return errors.Join(err, content.Close())
	})
}

// tree copies p, which m describes, to a local path.
func (w *get) tree(ctx context.Context, p, to string, m api.Meta) error {
	switch m.Type {
	case "directory":
		return w.dir(ctx, p, to, m)
	case "file":
		return w.file(ctx, p, to, m)
	case "symlink":
		var err error
		if was, serr := os.Lstat(to); serr == nil && was.Mode()&os.ModeSymlink != 0 {
			err = os.Remove(to)
		}
		w.created = true
		return errors.Join(err, os.Symlink(targetOf(m), to))
	}
	return fsapi.Errorf(fsapi.NotSupported, "%s is not a regular file: `strake sync` copies those, too", p)
}

func (w *get) dir(ctx context.Context, p, to string, m api.Meta) error {
	if err := os.MkdirAll(to, 0o777); err != nil {
		return err
	}
	w.created, w.many = true, true
	var names transfer.Names
	err := w.r.list(ctx, p, func(e api.Meta) error {
		name := nameOf(e)
		if transfer.Unfinished(name) {
			return nil
		}
		if e.Type != "directory" && e.Type != "file" && e.Type != "symlink" {
			fmt.Fprintf(os.Stderr, "strake: %s is not a regular file: skipped; strake sync copies it\n", printable(path.Join(p, name)))
			return nil
		}
		if err := names.Admit(name); err != nil {
			return w.skipped.skipOrAbort(ctx, w.bar, fmt.Errorf("%s: %w", printable(p), err))
		}
		return w.skipped.skipOrAbort(ctx, w.bar, w.tree(ctx, path.Join(p, name), filepath.Join(to, name), e))
	})
	if err != nil {
		return err
	}
	if path.Join("/", p) == "/" { // the root's contents go into the user's own directory, which keeps its attributes
		return nil
	}
	if err := os.Chmod(to, os.FileMode(m.Mode&0o777)); err != nil {
		return err
	}
	return w.keepTime(to, m)
}

func (w *get) keepTime(to string, m api.Meta) error {
	if !w.times {
		return nil
	}
	return transfer.SetMtime(to, m.Mtime)
}

// file downloads a file under a temporary name, and renames it when it is complete.
func (w *get) file(ctx context.Context, p, to string, m api.Meta) error {
	content, err := w.r.c.Open(ctx, w.r.volume, p)
	if err != nil {
		return err
	}
	defer content.Close()
	if content.Mtime != nil { // m may be of an earlier version
		m.Mtime = *content.Mtime
	}
	body := &counter{r: content, tick: func(n int64) { w.bar.show("get "+printable(to), n, content.Size, size) }}
	if fi, err := os.Stat(to); err == nil && !fi.Mode().IsRegular() && !fi.IsDir() {
		return w.device(to, body)
	}
	f, err := os.CreateTemp(filepath.Dir(to), ".strake-get-*")
	if errors.Is(err, os.ErrNotExist) {
		return fsapi.Errorf(fsapi.NotExist, "%s does not exist: create it, or write %s/ for a new directory", filepath.Dir(to), to)
	}
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(f.Name()) }() // fails harmlessly after the rename
	defer f.Close()
	if _, err := io.Copy(f, body); err != nil {
		return fmt.Errorf("%s: after %s: %w", printable(p), size(body.n), err)
	}
	if err := f.Chmod(os.FileMode(m.Mode & 0o777)); err != nil {
		return err
	}
	// Without a sync, a crash could persist the rename but not the content, and lose both versions of the file.
	if _, err = os.Lstat(to); w.many && errors.Is(err, os.ErrNotExist) {
		err = transfer.PrepareSync(f)
	} else {
		err = f.Sync()
	}
	if err != nil {
		return err
	}
	w.created = true
	if err := f.Close(); err != nil {
		return err
	}
	if err := w.keepTime(f.Name(), m); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), to); err != nil {
		return err
	}
	w.files++
	w.bytes += body.n
	return nil
}

// device writes into a special file such as /dev/stdout, which must not be replaced.
func (w *get) device(to string, body *counter) error {
	f, err := os.OpenFile(to, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, body)
	w.files++
	w.bytes += body.n
	return errors.Join(err, f.Close())
}
