package remote_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/offline"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/internal/vfs/vfstest"
	"github.com/strakefs/strake/test/harness"
)

// laptop is a soft mount with a disk tier. Its clocks stand still, so that it commits and sends nothing by itself.
type laptop struct {
	*rig
	*offline.FS
	dir    offline.Dir
	out    atomic.Bool // it cannot connect
	muffle atomic.Bool // what it sends is lost
	// allowance, if positive, is how many bytes it can send before it is out.
	allowance atomic.Int64
	cutAfter  atomic.Int64 // like allowance, but it only loses one connection
	onSend    atomic.Pointer[func([]byte)]
	revoked   atomic.Bool
	hasLost   bool
	// These are of the next boot.
	user   remote.LocalUser
	soft   time.Duration
	change func(*remote.Options)
}

type stopped struct{ clock.Clock }

func (stopped) Now() time.Time { return time.Unix(1, 0) }

// lossy is a connection of a laptop.
type lossy struct {
	net.Conn
	l *laptop
}

func (c lossy) Write(p []byte) (int, error) {
	if fn := c.l.onSend.Load(); fn != nil {
		(*fn)(p)
	}
	if c.l.allowance.Load() > 0 && c.l.allowance.Add(-int64(len(p))) <= 0 {
		c.l.out.Store(true)
		c.l.cut()
	}
	if c.l.cutAfter.Load() > 0 && c.l.cutAfter.Add(-int64(len(p))) <= 0 {
		defer c.Close()
	}
	if c.l.muffle.Load() {
		if len(p) > 40 { // no ping
			defer c.Close()
		}
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func newLaptop(t *testing.T) *laptop {
	l := &laptop{rig: newRig(t), dir: offline.Dir(t.TempDir()), soft: 10 * time.Millisecond}
	l.boot()
	t.Cleanup(l.shutDown)
	return l
}

func (l *laptop) boot() {
	l.Helper()
	var err error
	l.FS, err = offline.Open(l.Context(), offline.Disk{Dir: l.dir}, l.options())
	l.ok(err)
}

func (l *laptop) options() remote.Options {
	o := remote.Options{
		Host: "laptop.home", Soft: l.soft, LocalUser: new(l.user), Clock: stopped{clock.Real}, SinceBoot: func() time.Duration { return time.Hour },
		Dial: func(ctx context.Context) (net.Conn, error) {
			if l.out.Load() || l.muffle.Load() {
				return nil, fsapi.Errorf(fsapi.NoDevice, "no network")
			}
			if l.revoked.Load() {
				return nil, fsapi.Errorf(fsapi.Unauthorized, "revoked")
			}
			c, err := l.dial(ctx)
			return lossy{Conn: c, l: l}, err
		},
	}
	if leasing(&o); l.change != nil {
		l.change(&o)
	}
	return o
}

// shutDown requires that the end of the mount fails if, and only if, the test has said that it lost something.
func (l *laptop) shutDown() {
	l.Helper()
	if err := l.Close(context.Background()); l.hasLost {
		l.fails("the end of the mount", err, fsapi.Lost)
	} else {
		l.ok(err)
	}
	l.hasLost = false
}

func (l *laptop) leave() {
	l.out.Store(true)
	l.cut()
	harness.Until(l, "the mount is away", l.Session().Presence.Away)
}

// loseSession is a power cut of the server, after which it has not waited for its clients.
func (l *laptop) loseSession() {
	l.crash()
	all, err := l.meta.Sessions(l.Context())
	l.ok(err)
	for id := range all {
		l.ok(l.meta.EndSession(l.Context(), id))
	}
	l.start()
}

// comeHome returns when nothing is unsent.
func (l *laptop) comeHome() {
	l.Helper()
	l.out.Store(false)
	l.muffle.Store(false)
	harness.Eventually(l, "all is sent", func() error {
		if s := l.Status(); !l.Session().Presence.Connected() || s.UnsentFiles > 0 {
			return fmt.Errorf("%+v", s)
		}
		return nil
	})
}

// reboot leaves of the laptop what its disk has, as kill -9 does.
func (l *laptop) reboot() {
	l.Helper()
	harness.Until(l, "the spool is stored", func() bool { s, _ := l.dir.Status(); return s.UnsentFiles > 0 })
	var disk string
	harness.Eventually(l, "no file goes while the disk is copied", func() error {
		disk = l.TempDir()
		return os.CopyFS(disk, os.DirFS(string(l.dir)))
	})
	l.shutDown()
	l.dir = offline.Dir(disk)
	l.boot()
}

// save replaces the content of a file, as an editor does.
func (r *rig) save(fs vfs.FS, at, text string) {
	r.Helper()
	dir, name, err := vfs.WalkParent(r.Context(), fs, fsapi.Root, at)
	r.ok(err)
	_, f, err := fs.Create(r.Context(), fsapi.Root, dir.Ino, name, vfs.NewNode{Mode: 0o644}, vfs.OpenWrite|vfs.OpenTrunc)
	r.ok(err)
	_, err = f.WriteAt(r.Context(), []byte(text), 0)
	r.ok(errors.Join(err, f.Close()))
}

func (r *rig) open(fs vfs.FS, at string, flags vfs.OpenFlags) (vfs.File, error) {
	a, err := vfs.Walk(r.Context(), fs, fsapi.Root, at, true)
	if err != nil {
		return nil, err
	}
	return fs.Open(r.Context(), fsapi.Root, a.Ino, flags)
}

func (r *rig) cat(fs vfs.FS, at string) (string, error) {
	f, err := r.open(fs, at, vfs.OpenRead)
	if err != nil {
		return "", err
	}
	var text strings.Builder
	buf := make([]byte, 4<<20)
	for n := len(buf); n == len(buf) && err == nil; {
		n, err = f.ReadAt(r.Context(), buf, int64(text.Len()))
		text.Write(buf[:n])
	}
	return text.String(), errors.Join(err, f.Close())
}

var conflictMark = regexp.MustCompile(`\(conflict laptop [0-9-]{10} [0-9]{4}`)

// has fails unless the server has exactly these files, by path.
func (r *rig) has(want map[string]string) {
	r.Helper()
	got := map[string]string{}
	var walk func(at string, dir fsapi.Ino)
	walk = func(at string, dir fsapi.Ino) {
		for _, name := range r.names(r.local, dir) {
			a, err := r.local.Lookup(r.Context(), fsapi.Root, dir, name)
			if r.ok(err); name == "." || name == ".." {
				continue
			}
			if a.Type == fsapi.TypeDirectory {
				walk(path.Join(at, name), a.Ino)
				continue
			}
			got[conflictMark.ReplaceAllString(path.Join(at, name), "(conflict")], err = r.cat(r.local, path.Join(at, name))
			r.ok(err)
		}
	}
	if walk("/", fsapi.RootIno); !maps.Equal(got, want) {
		r.Fatalf("the server has %.200q, want %.200q", got, want)
	}
}

func TestConformanceWithDiskTier(t *testing.T) {
	vfstest.Run(t, func(t *testing.T) vfs.FS {
		start, r := time.Now(), newRig(t)
		fs, err := offline.Open(t.Context(), offline.Disk{Dir: offline.Dir(t.TempDir())}, remote.Options{
			Dial: r.dial, Soft: harness.Timeout, LocalUser: &remote.LocalUser{}, SinceBoot: func() time.Duration { return time.Hour + time.Since(start) },
		})
		r.ok(err)
		t.Cleanup(func() { r.ok(fs.Close(context.Background())) })
		return fs
	}, vfstest.Caps{})
}

// TestUnsentWrites has a laptop leave with a write that is not durable, for each way in which it and the server can
// spend the time, and each thing that somebody else can do to the file meanwhile.
func TestUnsentWrites(t *testing.T) {
	t.Parallel()
	const essay = "/docs/essay.txt"
	const copied = "/docs/essay (conflict).txt"
	others := map[string]struct {
		do   func(l *laptop, docs fsapi.Ino)
		want map[string]string
	}{
		"nothing": {func(*laptop, fsapi.Ino) {}, map[string]string{essay: "mine"}},
		"overwrites": {
			func(l *laptop, _ fsapi.Ino) { l.save(l.local, essay, "theirs") },
			map[string]string{essay: "theirs", copied: "mine"},
		},
		"copies an old file over it": {func(l *laptop, _ fsapi.Ino) {
			l.save(l.local, essay, "theirs")
			a, _ := vfs.Walk(l.Context(), l.local, fsapi.Root, essay, true)
			l.ok(failure(l.local.Setattr(l.Context(), fsapi.Root, a.Ino, vfs.SetAttr{Mtime: new(time.Unix(5, 0))})))
		}, map[string]string{essay: "theirs", copied: "mine"}},
		"replaces": {func(l *laptop, docs fsapi.Ino) {
			l.save(l.local, "/docs/new", "theirs")
			l.ok(l.local.Rename(l.Context(), fsapi.Root, docs, "new", docs, "essay.txt", 0))
		}, map[string]string{essay: "theirs", copied: "mine"}},
		"deletes the folder": {func(l *laptop, docs fsapi.Ino) {
			l.ok(errors.Join(l.local.Unlink(l.Context(), fsapi.Root, docs, "essay.txt"), l.local.Rmdir(l.Context(), fsapi.Root, fsapi.RootIno, "docs")))
		}, map[string]string{copied: "mine"}},
	}
	for what, other := range others {
		for _, how := range []string{"server", "laptop", "both", "unmounted"} {
			t.Run(what+"/"+how, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					l := newLaptop(t)
					docs := l.mkdir(l.local, fsapi.RootIno, "docs")
					l.save(l.local, essay, "the first draft")
					l.ok(l.local.Syncfs(t.Context()))
					l.save(l.FS, essay, "mine")
					l.leave()
					if how != "laptop" {
						l.loseSession()
						l.has(map[string]string{essay: "the first draft"})
					}
					switch how {
					case "laptop", "both":
						l.reboot()
					case "unmounted":
						l.shutDown()
						l.boot()
					}
					if s := l.Status(); s.UnsentFiles != 1 || s.UnsentBytes != 4 {
						t.Errorf("away: %+v", s)
					}
					other.do(l, docs)
					l.comeHome()
					l.has(other.want)
					if s := l.Status(); (len(s.Conflicts) == 1) != (other.want[copied] != "") {
						t.Errorf("conflicts: %q", s.Conflicts)
					}
					harness.Until(t, "the spool is empty", func() bool {
						left, err := os.ReadDir(filepath.Join(string(l.dir), "unsent"))
						return len(left) == 0 && err == nil
					})
				})
			})
		}
	}
}

// TestUnsentRandomWrites compares a delivered file with what the writes and truncations should have made of it.
func TestUnsentRandomWrites(t *testing.T) {
	t.Parallel()
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l, rnd := newLaptop(t), rand.New(rand.NewPCG(seed, 0))
				want := bytes.Repeat([]byte("-"), 3000)
				l.save(l.local, "/f", string(want))
				l.ok(l.local.Syncfs(t.Context()))
				f, err := l.open(l.FS, "/f", vfs.OpenWrite)
				l.ok(err)
				resize := func(n int) { want = append(want, make([]byte, max(0, n-len(want)))...)[:n] }
				for i := range 1 + rnd.IntN(8) {
					if off, p := rnd.IntN(4000), bytes.Repeat([]byte{'a' + byte(i)}, 1+rnd.IntN(900)); rnd.IntN(4) == 0 {
						l.ok(f.Truncate(t.Context(), int64(off)))
						resize(off)
					} else {
						l.ok(failure(f.WriteAt(t.Context(), p, int64(off))))
						resize(max(len(want), off+len(p)))
						copy(want[off:], p)
					}
				}
				l.leave()
				if err := f.Sync(t.Context(), false); !errors.Is(err, vfs.ErrAway) {
					t.Errorf("fsync while away: %v", err)
				}
				l.ok(f.Close())
				l.loseSession()
				l.comeHome()
				l.has(map[string]string{"/f": string(want)})
			})
		})
	}
}

// TestUnsentNewFiles is about files that were made under a directory lease, and that the server has never seen.
func TestUnsentNewFiles(t *testing.T) {
	t.Parallel()
	for _, sessionLost := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			l, ctx := newLaptop(t), t.Context()
			deep := l.mkdir(l.local, l.mkdir(l.local, fsapi.RootIno, "a"), "b") // a refresh of the top would send the backlog
			<-l.Refresh()
			top := l.mkdir(l.FS, deep, "top")
			sub := l.mkdir(l.FS, top, "sub")
			for _, name := range []string{"kept", "taken", "tmp", "removed", "\xff"} {
				l.save(l.FS, "/a/b/top/sub/"+name, "my "+name)
			}
			l.ok(errors.Join(l.Rename(ctx, fsapi.Root, sub, "tmp", top, "renamed", 0), l.Unlink(ctx, fsapi.Root, sub, "removed")))
			l.ok(failure(l.Setattr(ctx, fsapi.Root, sub, vfs.SetAttr{Mode: new(uint32(0o710))})))
			if l.stored(sub) {
				t.Fatal("the changes were not deferred")
			}
			l.leave()
			want := map[string]string{"/a/b/top/sub/kept": "my kept", "/a/b/top/sub/taken": "my taken", "/a/b/top/renamed": "my tmp", "/a/b/top/sub/\xff": "my \xff"}
			if sessionLost {
				l.loseSession()
				l.mkdir(l.local, top, "sub")
				l.hasLost = true // its mode
				l.save(l.local, "/a/b/top/sub/taken", "theirs")
				want["/a/b/top/sub/taken"], want["/a/b/top/sub/taken (conflict)"] = "theirs", "my taken"
			}
			l.comeHome()
			l.has(want)
		})
	}
}

// TestUnsentFileIsRefused has the server refuse a file for good: its bytes must stay where the user finds them.
func TestUnsentFileIsRefused(t *testing.T) {
	t.Parallel()
	l := newLaptop(t)
	docs := l.mkdir(l.local, fsapi.RootIno, "docs")
	l.save(l.FS, "/docs/essay", "mine")
	l.leave()
	l.loseSession()
	l.ok(errors.Join(l.local.Unlink(t.Context(), fsapi.Root, docs, "essay"), l.local.Rmdir(t.Context(), fsapi.Root, fsapi.RootIno, "docs")))
	l.save(l.local, "/docs", "a file")
	l.comeHome()
	l.hasLost = true
	refused := l.Status().Refused
	if len(refused) != 1 || !strings.HasSuffix(refused[0], "/docs/essay") {
		t.Fatalf("refused: %q", refused)
	}
	if b, err := os.ReadFile(refused[0]); string(b) != "mine" {
		t.Errorf("it has %q: %v", b, err)
	}
}

// TestFailedChangeIsNotSentLater loses a call on its way. The program saw it fail, so it must not hit the file days later.
func TestFailedChangeIsNotSentLater(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(l *laptop, ino fsapi.Ino) error{
		"unlink": func(l *laptop, _ fsapi.Ino) error {
			return l.Session().Unlink(l.Context(), fsapi.Root, fsapi.RootIno, "a file with a long name")
		},
		"truncating open": func(l *laptop, ino fsapi.Ino) error {
			return failure(l.Session().Open(l.Context(), fsapi.Root, ino, vfs.OpenWrite|vfs.OpenTrunc))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLaptop(t)
				l.save(l.local, "/a file with a long name", "text")
				a, err := vfs.Walk(t.Context(), l.FS, fsapi.Root, "/a file with a long name", true)
				l.ok(err)
				<-l.Refresh()
				l.muffle.Store(true)
				if err := change(l, a.Ino); !errors.Is(err, vfs.ErrAway) {
					t.Fatalf("the change: %v", err)
				}
				l.comeHome()
				harness.Until(t, "the change is resolved", l.Session().Idle)
				l.has(map[string]string{"/a file with a long name": "text"})
			})
		})
	}
}

// TestLockIsReleasedOnReturn closes a locked file while away.
func TestLockIsReleasedOnReturn(t *testing.T) {
	t.Parallel()
	l := newLaptop(t)
	l.save(l.local, "/f", "text")
	f, err := l.open(l.FS, "/f", vfs.OpenRead|vfs.OpenWrite)
	l.ok(err)
	lock := whole(1, vfs.LockWrite)
	l.ok(f.SetLock(t.Context(), lock, false))
	l.leave()
	l.ok(errors.Join(f.Flush(t.Context(), lock.Owner), f.Close()))
	l.comeHome()
	g, err := l.open(l.local, "/f", vfs.OpenRead|vfs.OpenWrite)
	l.ok(err)
	harness.Until(t, "the lock is free", func() bool {
		held, err := g.GetLock(t.Context(), whole(2, vfs.LockWrite))
		return err == nil && held.Type == vfs.LockNone
	})
	l.ok(g.Close())
}

func (l *laptop) mark(limit int64, folders ...string) []api.OfflineFolder {
	l.Helper()
	l.ok(l.dir.SaveSettings(offline.Settings{Folders: folders, Limit: limit}))
	<-l.Refresh()
	return l.Status().Folders
}

// cachedBytes is what the files' contents take on the laptop's disk.
func (l *laptop) cachedBytes() (n int64) {
	files, _ := filepath.Glob(filepath.Join(string(l.dir), "cache", "f*"))
	for _, name := range files {
		if fi, err := os.Stat(name); err == nil {
			n += fi.Size()
		}
	}
	return n
}

func (l *laptop) reads(at, want string) {
	l.Helper()
	if got, err := l.cat(l.FS, at); got != want || err != nil {
		l.Errorf("%s has %.20q, want %.20q: %v", at, got, want, err)
	}
}

func (l *laptop) isAway(at string) {
	l.Helper()
	if got, err := l.cat(l.FS, at); !errors.Is(err, vfs.ErrAway) {
		l.Errorf("%s has %.20q: %v", at, got, err)
	}
}

func TestOfflineFolders(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, ctx := newLaptop(t), t.Context()
		home := l.mkdir(l.local, fsapi.RootIno, "home")
		docs := l.mkdir(l.local, home, "docs")
		l.mkdir(l.local, docs, "sub")
		l.mkdir(l.local, home, "films")
		large := strings.Repeat("0123456789", 250_000)
		for at, text := range map[string]string{"docs/large": large, "docs/sub/a": "old", "docs/gone": "x", "docs/empty": "", "docs/own": "old", "films/b": "film", "c": "beside"} {
			l.save(l.local, "/home/"+at, text)
		}
		l.ok(failure(l.local.Mknod(ctx, fsapi.Root, docs, "link", vfs.NewNode{Type: fsapi.TypeSymlink, Target: "sub/a"})))
		if got := l.mark(1<<30, "/home/docs", "/none"); got[0].Files != 5 || got[0].Missing != 0 || got[1].Missing != 1 {
			t.Fatalf("marked: %+v", got)
		}

		// Others' changes, and its own, reach the cache unasked.
		l.save(l.local, "/home/docs/sub/a", "newer")
		l.ok(l.local.Unlink(ctx, fsapi.Root, docs, "gone"))
		l.save(l.FS, "/home/docs/made", "here")
		harness.Eventually(t, "the refresh", func() error {
			if f, want := l.Status().Folders[0], int64(len(large)+len("newer"+"old"+"here")); f.Bytes != want || f.Missing != 0 || l.cachedBytes() != want {
				return fmt.Errorf("%+v", f)
			}
			return nil
		})
		playing, err := l.open(l.FS, "/home/docs/large", vfs.OpenRead)
		l.ok(err)
		l.save(l.FS, "/home/docs/own", "saved at the door")
		l.leave()
		if text, err := l.cat(l.FS, "/home/docs/own"); text == "old" || err != nil && !errors.Is(err, vfs.ErrAway) {
			t.Errorf("a file that was just saved has %q: %v", text, err)
		}
		tail := make([]byte, 20)
		if n, err := playing.ReadAt(ctx, tail, int64(len(large)-10)); string(tail[:n]) != "0123456789" || err != nil {
			t.Errorf("a file that was open reads %q: %v", tail[:n], err)
		}
		l.ok(playing.Close())

		for range 2 { // and after a reboot
			l.reads("/home/docs/large", large)
			l.reads("/home/docs/link", "newer")
			l.reads("/home/docs/made", "here")
			l.reads("/home/docs/empty", "")
			l.isAway("/home/films/b")
			l.isAway("/home/c")
			if got := strings.Join(l.names(l.FS, docs), " "); !strings.HasSuffix(got, "empty large link made own sub") || strings.Contains(got, "gone") {
				t.Errorf("the listing: %s", got)
			}
			if _, err := l.open(l.FS, "/home/docs/made", vfs.OpenWrite); !errors.Is(err, vfs.ErrAway) {
				t.Errorf("an open for writing: %v", err)
			}
			if s, err := l.Statfs(ctx, fsapi.RootIno); err != nil || s.Total == 0 {
				t.Errorf("statfs: %+v, %v", s, err)
			}
			l.shutDown()
			l.boot()
		}

		// A file that was opened while away follows the server again.
		f, err := l.open(l.FS, "/home/docs/made", vfs.OpenRead)
		l.ok(err)
		l.save(l.local, "/home/docs/made", "then")
		l.comeHome()
		if n, err := f.ReadAt(ctx, tail, 0); string(tail[:n]) != "then" {
			t.Errorf("after the return it reads %q: %v", tail[:n], err)
		}
		l.ok(f.Close())

		// The limit holds, also when it is lowered, and the space of one folder goes to the next.
		if got := l.mark(1000, "/home/docs"); got[0].Missing != 1 || l.cachedBytes() > 1000 {
			t.Errorf("with a low limit: %+v, and %d bytes", got, l.cachedBytes())
		}
		if got := l.mark(l.cachedBytes(), "/home/films"); got[0].Missing != 0 || l.cachedBytes() != 4 {
			t.Errorf("another folder: %+v, and %d bytes", got, l.cachedBytes())
		}
	})
}

// TestConflictCopyIsNoBlend appends to a small file, which somebody else then overwrites or deletes.
func TestConflictCopyIsNoBlend(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		l := newLaptop(t)
		l.save(l.local, "/list", "old\n")
		l.ok(l.local.Syncfs(t.Context()))
		f, err := l.open(l.FS, "/list", vfs.OpenWrite|vfs.OpenAppend)
		l.ok(err)
		l.ok(errors.Join(failure(f.WriteAt(t.Context(), []byte("mine\n"), 4)), f.Close()))
		l.leave()
		l.loseSession()
		l.reboot()
		want := map[string]string{"/list (conflict)": "old\nmine\n"}
		if deleted {
			l.ok(l.local.Unlink(t.Context(), fsapi.Root, fsapi.RootIno, "list"))
		} else {
			want["/list"] = "theirs\n"
			l.save(l.local, "/list", want["/list"])
		}
		l.comeHome()
		l.has(want)
	}
}

// An NFS client opens a directory again for each part of a listing, and its door keeps the root open.
func TestDirectoryAcrossAnOutage(t *testing.T) {
	l, ctx := newLaptop(t), t.Context()
	for _, name := range []string{"/d", "/c", "/b", "/a"} {
		l.save(l.settled(), name, name)
	}
	l.mark(1<<20, "/")
	names, cookie := "", uint64(vfs.AfterDots)
	readOne := func() vfs.Dir {
		d, err := l.OpenDir(ctx, fsapi.Root, fsapi.RootIno)
		l.ok(err)
		l.ok(d.Read(ctx, cookie, false, func(e fsapi.Dirent) bool { names, cookie = names+e.Name, e.Cookie; return false }))
		return d
	}
	l.ok(readOne().Close())
	l.leave()
	cached := readOne()
	l.comeHome()
	l.ok(readOne().Close())
	if names != "abc" {
		t.Errorf("the listing begins with %q", names)
	}
	l.ok(cached.Sync(ctx))
	l.ok(cached.Close())
}

func TestNormalizationAfterAnOfflineStart(t *testing.T) {
	const nfc, nfd = "B\u00e4r", "Ba\u0308r"
	for form, want := range map[vfs.Normalization]string{vfs.NormalizeNFC: nfc, vfs.NormalizeNone: nfd} {
		l := newLaptop(t)
		l.ok(form.Set(t.Context(), l.settled()))
		l.save(l.settled(), "/"+nfc, "bear")
		l.mark(1<<20, "/")
		l.leave()
		l.shutDown()
		l.boot()
		if got, err := vfs.NormalizedName(t.Context(), l.FS, fsapi.RootIno, nfd); got != want || err != nil {
			t.Errorf("%s: the name is %+q, want %+q: %v", form, got, want, err)
		}
	}
}
