package remote_test

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A change without written bytes leaves no conflict copy, so a loss report must name it if it cannot be replayed.
func TestDroppedChangeIsReported(t *testing.T) {
	t.Parallel()
	type change func(l *laptop, dir fsapi.Ino)
	truncate := func(l *laptop, _ fsapi.Ino) {
		f, err := l.open(l.FS, "/a/b/d/old", vfs.OpenWrite)
		l.ok(err)
		l.ok(errors.Join(f.Truncate(l.Context(), 1), f.Close()))
	}
	chmod := func(l *laptop, dir fsapi.Ino) {
		l.ok(failure(l.Setattr(l.Context(), fsapi.Root, l.mkdir(l.FS, dir, "new"), vfs.SetAttr{Mode: new(uint32(0o710))})))
	}
	rename := func(l *laptop, dir fsapi.Ino) { l.ok(l.Rename(l.Context(), fsapi.Root, dir, "old", dir, "new", 0)) }
	mkdir := func(l *laptop, dir fsapi.Ino) { l.mkdir(l.FS, dir, "new") }
	symlink := func(l *laptop, fs vfs.FS, dir fsapi.Ino, target string) {
		l.ok(failure(fs.Mknod(l.Context(), fsapi.Root, dir, "new", vfs.NewNode{Type: fsapi.TypeSymlink, Target: target})))
	}
	link := func(l *laptop, dir fsapi.Ino) { symlink(l, l.FS, dir, "mine") }

	nothing := func(*laptop, fsapi.Ino) {}
	overwrite := func(l *laptop, _ fsapi.Ino) { l.save(l.local, "/a/b/d/old", "theirs") }
	remove := func(l *laptop, dir fsapi.Ino) { l.ok(l.local.Unlink(l.Context(), fsapi.Root, dir, "old")) }
	mkdirToo := func(l *laptop, dir fsapi.Ino) { l.mkdir(l.local, dir, "new") }
	takeName := func(l *laptop, _ fsapi.Ino) { l.save(l.local, "/a/b/d/new", "theirs") }
	moveParent := func(l *laptop, _ fsapi.Ino) {
		l.ok(l.local.Rename(l.Context(), fsapi.Root, fsapi.RootIno, "a", fsapi.RootIno, "moved", 0))
		l.save(l.local, "/a", "a file")
	}
	replaceParent := func(l *laptop, dir fsapi.Ino) {
		remove(l, dir)
		above, _, err := l.local.Parent(l.Context(), dir)
		l.ok(errors.Join(err, l.local.Rmdir(l.Context(), fsapi.Root, above, "d")))
		l.save(l.local, "/a/b/d", "a file")
	}
	unlink := func(l *laptop, dir fsapi.Ino) { l.ok(l.Unlink(l.Context(), fsapi.Root, dir, "old")) }
	for name, c := range map[string]struct {
		mine, theirs change
		report       string
	}{
		"truncation":              {truncate, nothing, ""},
		"truncation, overwritten": {truncate, overwrite, `"/a/b/d/old" was not truncated to 1 bytes`},
		"truncation, deleted":     {truncate, remove, `"/a/b/d/old" was not changed`},
		"chmod":                   {chmod, nothing, ""},
		"chmod, made by both":     {chmod, mkdirToo, `"/a/b/d/new" did not get mode 0710`},
		"rename":                  {rename, nothing, ""},
		"rename, name taken":      {rename, takeName, `"/a/b/d/new" still has its old name "old"`},
		"mkdir on both sides":     {mkdir, mkdirToo, ""},
		"mkdir, name taken":       {mkdir, takeName, `"/a/b/d/new" was not created`},
		"mkdir, refused":          {mkdir, replaceParent, `refused to create or change "/a/b/d/new"`},
		"mkdir, parent moved":     {mkdir, moveParent, ""},
		"unlink":                  {unlink, nothing, ""},
		"unlink, overwritten":     {unlink, overwrite, `"/a/b/d/old" was not removed`},
		"same symlink":            {link, func(l *laptop, dir fsapi.Ino) { symlink(l, l.local, dir, "mine") }, ""},
		"other symlink":           {link, func(l *laptop, dir fsapi.Ino) { symlink(l, l.local, dir, "theirs") }, "was not created"},
	} {
		withLaptop(t, name, "", func(l *laptop, _ fsapi.Attr) {
			deep := l.mkdir(l.local, l.mkdir(l.local, fsapi.RootIno, "a"), "b") // a refresh of the top would send the backlog
			<-l.Refresh()
			dir := l.mkdir(l.FS, deep, "d")
			l.save(l.FS, "/a/b/d/old", "text")
			l.ok(l.Commit(l.Context()))
			c.mine(l, dir)
			l.leave()
			l.loseSession()
			c.theirs(l, dir)
			l.comeHome()
			l.hasLost = c.report != ""
			var got []byte
			for _, report := range l.Status().Lost {
				text, err := os.ReadFile(report)
				l.ok(err)
				got = append(got, text...)
			}
			if !strings.Contains(string(got), c.report) || c.report == "" && len(got) > 0 {
				l.Errorf("the loss reports say %q, want %q", got, c.report)
			}
		})
	}
}
