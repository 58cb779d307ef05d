package remote_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/model"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// D2: at no moment of a replay is a replaced file gone without its successor.
func TestLateReplayLeavesNoGap(t *testing.T) {
	for _, how := range []string{"symlink", "hard link", "moved on"} {
		withHardMount(t, how, nil, func(l *laptop) {
			ctx := l.Context()
			dir, backup := l.mkdir(l.local, fsapi.RootIno, "d"), l.mkdir(l.local, fsapi.RootIno, "backup")
			l.save(l.local, "/d/f", "old")
			l.ok(l.local.Syncfs(ctx))
			if !l.warmUp(l.FS, dir) {
				l.Fatal("the directory is not leased")
			}
			switch how {
			case "symlink":
				l.ok(failure(l.Mknod(ctx, mounted, dir, "tmp", vfs.NewNode{Type: fsapi.TypeSymlink, Target: "v2"})))
				l.ok(l.Rename(ctx, mounted, dir, "tmp", dir, "f", 0))
			case "hard link":
				a, err := l.Lookup(ctx, mounted, dir, "f")
				l.ok(err)
				l.ok(failure(l.Link(ctx, mounted, a.Ino, backup, "f")))
				l.unpack(l.FS, dir, "tmp")
				l.ok(l.Rename(ctx, mounted, dir, "tmp", dir, "f", 0))
			case "moved on":
				l.unpack(l.FS, dir, "tmp")
				l.ok(l.Rename(ctx, mounted, dir, "tmp", dir, "f", 0))
				l.ok(l.Rename(ctx, mounted, dir, "f", dir, "g", 0))
			}
			l.disconnect()
			l.loseSession()
			var mu sync.Mutex
			missing := 0
			look := func([]byte) {
				_, errF := l.local.Lookup(ctx, fsapi.Root, dir, "f")
				_, errG := l.local.Lookup(ctx, fsapi.Root, dir, "g")
				mu.Lock()
				defer mu.Unlock()
				if errF != nil && errG != nil {
					missing++
				}
			}
			l.onSend.Store(&look)
			l.comeHome()
			l.onSend.Store(nil)
			if missing > 0 {
				l.Errorf("neither version existed during %d messages; now %q", missing, l.names(l.local, dir))
			}
		})
	}
}

// D2: gzip's old file stays for as long as the server cannot store the new one.
func TestLateRemovalWaitsForCopy(t *testing.T) {
	withHardMount(t, "gzip", nil, func(l *laptop) {
		ctx := l.Context()
		dir := l.mkdir(l.local, fsapi.RootIno, "d")
		l.save(l.local, "/d/f", "old")
		l.ok(l.local.Syncfs(ctx))
		l.warmUp(l.FS, dir)
		l.unpack(l.FS, dir, "f.gz")
		l.ok(l.Unlink(ctx, mounted, dir, "f"))
		l.disconnect()
		l.loseSession()
		l.has(map[string]string{"/d/f": "old"})
		l.ok(l.local.SetQuota(ctx, fsapi.Root, dir, local.Quota{Bytes: 5}))
		l.out.Store(false)
		time.Sleep(5 * time.Minute)
		l.has(map[string]string{"/d/f": "old"})
		l.ok(l.local.SetQuota(ctx, fsapi.Root, dir, local.Quota{}))
		l.ok(l.Commit(ctx))
		l.has(map[string]string{"/d/f.gz": "text of f.gz"})
	})
}

// D13: a removal or rename that was made under a lock never happens under the next holder's.
func TestLateNamesUnderLostLock(t *testing.T) {
	for _, how := range []string{"unlink", "rename over", "save by rename"} {
		withHardMount(t, how, func(l *laptop) {
			l.change = func(o *remote.Options) { o.DependsOnLock = func(pid, process uint32) bool { return pid == process } }
		}, func(l *laptop) {
			ctx := context.WithValue(l.Context(), vfs.CallerKey{}, vfs.Caller{Pid: 100})
			dir := l.mkdir(l.local, fsapi.RootIno, "d")
			l.save(l.local, "/d/f", "old")
			l.save(l.local, "/d/next", "next")
			l.save(l.local, "/lock", "")
			l.ok(l.local.Syncfs(ctx))
			if !l.warmUp(l.FS, dir) {
				l.Fatal("the directory is not leased")
			}
			guard, err := l.open(l.FS, "/lock", rw)
			l.ok(err)
			lock := whole(1, vfs.LockWrite)
			lock.Pid = 100
			l.ok(guard.SetLock(ctx, lock, false))
			switch how {
			case "unlink":
				l.ok(l.Unlink(ctx, mounted, dir, "f"))
			case "rename over":
				l.ok(l.Rename(ctx, mounted, dir, "next", dir, "f", 0))
			default:
				l.ok(failure(unpack(ctx, l.FS, dir, "tmp", "mine")))
				l.ok(l.Rename(ctx, mounted, dir, "tmp", dir, "f", 0))
			}
			l.disconnect()
			l.loseSession()
			theirs, err := l.open(l.local, "/lock", rw)
			l.ok(err)
			defer func() { l.ok(theirs.Close()) }()
			l.ok(theirs.SetLock(l.Context(), whole(2, vfs.LockWrite), false))
			before, _ := l.cat(l.local, "/d/f")
			l.comeHome()
			if after, err := l.cat(l.local, "/d/f"); after != before {
				l.Errorf("under the next holder's lock /d/f went from %q to %q, %v", before, after, err)
			}
			l.hasLost = l.Syncfs(l.Context()) != nil
		})
	}
}

// D33: after any mix of changes to old files, a late replay gives the tree that the programs saw.
func TestLateReplayInOldDirectories(t *testing.T) {
	t.Parallel()
	seeds := uint64(60)
	if os.Getenv("STRAKE_NIGHTLY") != "" {
		seeds = 2000
	}
	for seed := range seeds {
		withHardMount(t, fmt.Sprint(seed), nil, func(l *laptop) {
			ctx, rnd := l.Context(), rand.New(rand.NewPCG(seed, 1))
			if seed%2 == 0 {
				l.ok(l.local.SetPolicy(ctx, fsapi.Root, fsapi.RootIno, policy.Policy{Trash: time.Hour}))
			}
			m := model.New(model.Options{})
			for _, fs := range []vfs.FS{l.local, m} {
				for _, top := range []string{"d", "e"} {
					dir := l.mkdir(fs, fsapi.RootIno, top)
					for _, n := range []string{"a", "b", "c"} {
						l.ok(failure(unpack(ctx, fs, dir, n, top+n)))
					}
				}
			}
			l.ok(l.local.Syncfs(ctx))
			dirOf := func(fs vfs.FS, p string) (fsapi.Ino, bool) {
				a, err := vfs.Walk(ctx, fs, mounted, p, false)
				return a.Ino, err == nil && a.Type == fsapi.TypeDirectory
			}
			for _, top := range []string{"/d", "/e"} {
				dir, _ := dirOf(l.FS, top)
				l.warmUp(l.FS, dir)
			}
			var log []string
			for n := range 2 + rnd.IntN(14) {
				dirs, names := []string{"/d", "/d", "/d", "/e", "/d/a", "/d/t"}, []string{"a", "b", "c", "t"}
				d1, n1, d2, n2, op := dirs[rnd.IntN(6)], names[rnd.IntN(4)], dirs[rnd.IntN(6)], names[rnd.IntN(4)], rnd.IntN(10)
				do := func(fs vfs.FS) (string, error) {
					from, ok1 := dirOf(fs, d1)
					to, ok2 := dirOf(fs, d2)
					if !ok1 || !ok2 {
						return "", errors.New("no such directory")
					}
					a, err := fs.Lookup(ctx, mounted, from, n1)
					switch {
					case err != nil && op < 2:
						return "mkdir", failure(fs.Mknod(ctx, mounted, from, n1, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755}))
					case err != nil && op == 2:
						return "symlink", failure(fs.Mknod(ctx, mounted, from, n1, vfs.NewNode{Type: fsapi.TypeSymlink, Target: fmt.Sprint("t", n)}))
					case err != nil:
						return "create", failure(unpack(ctx, fs, from, n1, fmt.Sprint("v", n)))
					case a.Type == fsapi.TypeDirectory:
						return "rmdir", fs.Rmdir(ctx, mounted, from, n1)
					case op == 0:
						return "unlink", fs.Unlink(ctx, mounted, from, n1)
					case op == 1 && a.Type == fsapi.TypeRegular:
						return "chmod", failure(fs.Setattr(ctx, mounted, a.Ino, vfs.SetAttr{Mode: new(uint32(0o600 + n))}))
					case op < 4:
						l.ok(failure(unpack(ctx, fs, from, "tmp", fmt.Sprint("v", n))))
						return "save", fs.Rename(ctx, mounted, from, "tmp", from, n1, 0)
					}
					return "mv to " + d2 + "/" + n2, fs.Rename(ctx, mounted, from, n1, to, n2, 0)
				}
				if what, err := do(m); err == nil {
					log = append(log, d1+"/"+n1+" "+what)
					_, err = do(l.FS)
					l.ok(err)
				}
			}
			mode := rnd.IntN(4)
			if mode >= 2 { // the server gets the batch, and the reply is lost
				l.out.Store(true)
				l.cutAfter.Store(1)
				soon, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
				_ = l.Commit(soon)
				cancel()
				l.cutAfter.Store(0)
			}
			l.disconnect()
			switch mode {
			case 0:
				time.Sleep(500 * time.Millisecond)
				l.kill()
				l.loseSession()
				l.mountAgain()
			case 3:
				l.crash()
				l.start()
			default:
				l.loseSession()
				l.cutAfter.Store(int64(rnd.IntN(4000)))
			}
			l.comeHome()
			err := l.Syncfs(ctx)
			if d := cmp.Diff(l.tree(m, fsapi.RootIno, "/"), l.tree(l.local, fsapi.RootIno, "/")); d != "" || err != nil {
				l.hasLost = err != nil
				l.Fatalf("mode %d %q: %v (-model +volume):\n%s", mode, log, err, d)
			}
		})
	}
}
