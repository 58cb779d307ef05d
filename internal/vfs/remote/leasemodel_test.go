package remote_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/test/harness"
)

// player makes random calls. Two with the same seed make the same, for as long as they get the same answers.
type player struct {
	ctx   context.Context
	fs    vfs.FS
	rand  *rand.Rand
	dirs  []fsapi.Ino // the newest last
	files []vfs.File  // open
	tops  int
	top   fsapi.Ino // in which it works; 0: the root
	// member leaves out what the server refuses a user, and the model does not.
	member bool
}

func shape(a fsapi.Attr, err error) string {
	if err != nil {
		return fsapi.KindOf(err).Error()
	}
	if a.Type == fsapi.TypeDirectory {
		a.Size = 0
	}
	return fmt.Sprintf("type %d mode %o of %d:%d, %d links, %d bytes, old %v", a.Type, a.Mode, a.Uid, a.Gid, a.Nlink, a.Size, a.Mtime.Unix() == 1e8)
}

func kindOf(err error) string { return shape(fsapi.Attr{}, err) }

func (p *player) place() (fsapi.Ino, string) {
	return p.dirs[max(len(p.dirs)-1-p.rand.IntN(3), 0)], fmt.Sprint("n", p.rand.IntN(12))
}

func (p *player) mkdir(dir fsapi.Ino, name string) string {
	a, err := p.fs.Mknod(p.ctx, mounted, dir, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o777, Umask: 0o022})
	if err == nil {
		p.dirs = append(p.dirs, a.Ino)
	}
	return "mkdir " + shape(a, err)
}

// step makes one call, or a few, and says what came of it. It leaves out most calls that would fail, since these end a lease.
func (p *player) step() string {
	if len(p.dirs) == 0 || p.rand.IntN(40) == 0 {
		p.tops++
		return p.mkdir(max(p.top, fsapi.RootIno), fmt.Sprint("top", p.tops))
	}
	if len(p.files) > 0 && p.rand.IntN(3) == 0 {
		return p.useFile()
	}
	dir, name := p.place()
	if a, err := p.fs.Getattr(p.ctx, dir); err != nil || a.Nlink == 0 {
		return "removed"
	}
	a, err := p.fs.Lookup(p.ctx, mounted, dir, name)
	if err == nil {
		return shape(a, nil) + ": " + p.change(dir, name, &a)
	}
	switch p.rand.IntN(8) {
	case 0:
		return p.mkdir(dir, name)
	case 1:
		return "symlink " + shape(p.fs.Mknod(p.ctx, mounted, dir, name, vfs.NewNode{Type: fsapi.TypeSymlink, Target: "there"}))
	}
	a, f, err := p.fs.Create(p.ctx, mounted, dir, name, vfs.NewNode{Mode: 0o666, Umask: 0o027}, rw|vfs.OpenTrunc)
	if err == nil {
		p.files = append(p.files, f)
	}
	return "create " + shape(a, err)
}

func (p *player) useFile() string {
	at := max(len(p.files)-1-p.rand.IntN(2), 0)
	f := p.files[at]
	switch n := p.rand.IntN(40); {
	case n < 20:
		_, err := f.WriteAt(p.ctx, fmt.Append(nil, p.rand.Uint64()), int64(p.rand.IntN(30)))
		return "write " + kindOf(err) + shape(f.Attr(p.ctx))
	case n == 20:
		return "truncate " + kindOf(f.Truncate(p.ctx, int64(p.rand.IntN(30))))
	case n < 24:
		buf := make([]byte, 100)
		n, err := f.ReadAt(p.ctx, buf, 0)
		return fmt.Sprintf("read %q %s", buf[:n], kindOf(err))
	}
	p.files = slices.Delete(p.files, at, at+1)
	return "close " + kindOf(closeEarly(p.ctx, p.fs, f))
}

func (p *player) change(dir fsapi.Ino, name string, a *fsapi.Attr) string {
	toDir, to := p.place()
	switch n := p.rand.IntN(30); {
	case n < 8 && a.Type == fsapi.TypeDirectory:
		return "rmdir " + kindOf(p.fs.Rmdir(p.ctx, mounted, dir, name))
	case n < 8:
		return "unlink " + kindOf(p.fs.Unlink(p.ctx, mounted, dir, name))
	case n < 13:
		return "rename " + fmt.Sprint(p.fs.Rename(p.ctx, mounted, dir, name, toDir, to, 0) == nil)
	case n == 13:
		return "link " + fmt.Sprint(failure(p.fs.Link(p.ctx, mounted, a.Ino, toDir, to)) == nil)
	case n < 21 && p.member && a.Type != fsapi.TypeSymlink:
		return "chmod " + shape(p.fs.Setattr(p.ctx, mounted, a.Ino, vfs.SetAttr{Mode: new(p.rand.Uint32N(0o100) | 0o700)}))
	case n < 18 && a.Type != fsapi.TypeSymlink:
		return "chmod " + shape(p.fs.Setattr(p.ctx, mounted, a.Ino, vfs.SetAttr{Mode: new(p.rand.Uint32N(0o1000) | p.rand.Uint32N(8)/7*fsapi.ModeSetgid)}))
	case n < 21 && !p.member:
		return "chown " + shape(p.fs.Setattr(p.ctx, mounted, a.Ino, vfs.SetAttr{Uid: new(p.rand.Uint32N(5)), Gid: new(p.rand.Uint32N(5))}))
	case n >= 28 && a.Type == fsapi.TypeRegular:
		f, err := p.fs.Open(p.ctx, mounted, a.Ino, vfs.OpenRead)
		if err == nil {
			p.files = append(p.files, f)
		}
		return "open " + kindOf(err)
	case n < 25:
		return "utimes " + shape(p.fs.Setattr(p.ctx, mounted, a.Ino, vfs.SetAttr{Mtime: new(time.Unix(1e8, 0)), TouchAtime: true}))
	}
	return "stat " + shape(p.fs.Getattr(p.ctx, dir))
}

// tree describes everything below a directory.
func (r *rig) tree(fs vfs.FS, dir fsapi.Ino, path string) (lines []string) {
	for _, name := range r.names(fs, dir) {
		a, err := fs.Lookup(r.Context(), fsapi.Root, dir, name)
		r.ok(err)
		lines = append(lines, path+name+": "+shape(a, nil))
		if a.Type == fsapi.TypeDirectory {
			lines = append(lines, r.tree(fs, a.Ino, path+name+"/")...)
		}
		if a.Type == fsapi.TypeRegular {
			f, err := fs.Open(r.Context(), fsapi.Root, a.Ino, vfs.OpenRead|vfs.OpenNoAtime)
			r.ok(err)
			buf := make([]byte, 100)
			n, err := f.ReadAt(r.Context(), buf, 0)
			r.ok(errors.Join(err, f.Close()))
			lines = append(lines, fmt.Sprintf("%q", buf[:n]))
		}
	}
	return lines
}

// listed describes a directory as a kernel lists it.
func (r *rig) listed(fs vfs.FS, dir fsapi.Ino) (lines []string) {
	for _, e := range r.list(fs, dir) {
		lines = append(lines, e.Name+": "+shape(e.Attr, nil))
	}
	slices.Sort(lines)
	return lines
}

// TestLeasedModel compares a client with the model, while others look, connections break and the server restarts.
func TestLeasedModel(t *testing.T) {
	harness.Slow(t)
	seeds := uint64(40)
	if os.Getenv("STRAKE_NIGHTLY") != "" {
		seeds = 1000
	}
	for seed := range seeds {
		who := []string{"anybody", "under quotas", "confined token", "member"}[seed%4]
		t.Run(fmt.Sprint(seed, " ", who), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, ctx, fate := newFamily(t), t.Context(), rand.New(rand.NewPCG(seed, 1))
				fs, top := r.mountFor(who)
				other, _ := r.mountFor(who)
				r.ok(r.local.Unlink(ctx, fsapi.Root, top, "a"))
				got := &player{ctx: ctx, fs: fs, rand: rand.New(rand.NewPCG(seed, 2)), top: top, member: who == "member"}
				want := &player{ctx: ctx, fs: model.New(model.Options{}), rand: rand.New(rand.NewPCG(seed, 2)), member: got.member}
				compare := func(by vfs.FS) {
					if d := cmp.Diff(r.tree(want.fs, fsapi.RootIno, "/"), r.tree(by, top, "/")); d != "" {
						t.Fatalf("the tree differs (-model +volume):\n%s", d)
					}
				}
				var log []string
				for range 600 {
					line := want.step()
					if is := got.step(); is != line {
						t.Fatalf("after\n%s\ngot  %s\nwant %s", strings.Join(log[max(len(log)-20, 0):], "\n"), is, line)
					}
					log = append(log, line)
					switch n := fate.IntN(400); {
					case n == 0:
						r.cut()
					case n < 3:
						r.stop()
						r.start()
						r.ok(r.server.AwaitGrace(ctx, r.vol.ID))
					case n == 3:
						compare(other)
						time.Sleep(time.Minute) // for the next lease
					case n < 10:
						time.Sleep(3 * time.Second) // the next lease is on old directories
					case n < 14:
						dir := len(got.dirs) - 1
						if a, err := want.fs.Getattr(ctx, want.dirs[dir]); err == nil && a.Nlink > 0 {
							if d := cmp.Diff(r.listed(want.fs, want.dirs[dir]), r.listed([]vfs.FS{fs, other}[n%2], got.dirs[dir])); d != "" {
								t.Fatalf("a listing differs (-model +mount):\n%s", d)
							}
						}
					case n < 60:
						time.Sleep(7 * time.Millisecond)
					}
				}
				r.crash()
				r.start()
				r.ok(r.server.AwaitGrace(ctx, r.vol.ID))
				if !got.member { // the server shows other ids
					compare(r.local)
				}
				compare(other)
				compare(fs)
			})
		})
	}
}

// TestLeasedTimes: the server keeps the attributes that programs were shown, also if the client's clock is wrong.
func TestLeasedTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newRig(t), t.Context()
		fs, dir, _ := r.deferredFile(func(o *remote.Options) { o.Clock = clocktest.NewSkewed(time.Hour) })
		time.Sleep(time.Millisecond)
		a, f, err := fs.Create(ctx, mounted, dir, "g", vfs.NewNode{Mode: 0o644}, rw)
		r.ok(errors.Join(err, failure(f.WriteAt(ctx, []byte("text"), 0)), f.Close(), fs.Rename(ctx, mounted, dir, "g", dir, "h", 0)))
		shown := map[fsapi.Ino]fsapi.Attr{}
		for _, ino := range []fsapi.Ino{dir, a.Ino, r.mkdir(fs, dir, "sub"), r.unpack(fs, dir, "i").Ino} {
			shown[ino], err = fs.Getattr(ctx, ino)
			r.ok(err)
		}
		time.Sleep(10 * time.Millisecond)
		for ino, want := range shown {
			got, err := r.local.Getattr(ctx, ino)
			if r.ok(err); got.Change < want.Change || got.Ctime.After(time.Now()) {
				t.Errorf("inode %d is %+v, after %+v", ino, got, want)
			}
			got.Change = want.Change
			if d := cmp.Diff(want, got); d != "" {
				t.Errorf("inode %d (-shown +stored):\n%s", ino, d)
			}
		}
	})
}
