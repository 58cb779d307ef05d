package remote_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/harness"
)

// edit is a change of the file /f, which has the content old.
type edit struct {
	old, want string
	flags     vfs.OpenFlags
	writes    map[int64]string
}

var edits = map[string]edit{
	"shorter":   {"the first draft", "mine", vfs.OpenTrunc, map[int64]string{0: "mine"}},
	"longer":    {"old", "my new text", vfs.OpenTrunc, map[int64]string{0: "my new text"}},
	"scattered": {"0123456789", "a123b567cde", 0, map[int64]string{0: "a", 4: "b", 8: "cde"}},
	"with hole": {"0123456789", "a\x00\x00\x00b", vfs.OpenTrunc, map[int64]string{0: "a", 4: "b"}},
}

func neverWriteBack(l *laptop) {
	l.stop()
	l.flushAge = time.Hour
	l.start()
}

// strand makes the edit in a read-only file, and has the server lose it. Only with mayStage can its owner create files.
func (l *laptop) strand(e edit, mayStage bool) fsapi.Ino {
	ctx, owner := l.Context(), &fsapi.Cred{Uid: 1000, Gid: 1000}
	l.save(l.local, "/f", e.old)
	a, err := l.local.Lookup(ctx, fsapi.Root, fsapi.RootIno, "f")
	l.ok(err)
	l.ok(failure(l.local.Setattr(ctx, fsapi.Root, a.Ino, vfs.SetAttr{Uid: &owner.Uid})))
	mode := uint32(0o755)
	if mayStage {
		mode = 0o777
	}
	l.ok(failure(l.local.Setattr(ctx, fsapi.Root, fsapi.RootIno, vfs.SetAttr{Mode: &mode})))
	l.ok(l.local.Syncfs(ctx))
	f, err := l.Open(ctx, owner, a.Ino, vfs.OpenWrite|e.flags)
	l.ok(err)
	for off, text := range e.writes {
		l.ok(failure(f.WriteAt(ctx, []byte(text), off)))
	}
	l.ok(f.Close())
	l.disconnect()
	l.loseSession()
	l.ok(failure(l.local.Setattr(ctx, fsapi.Root, a.Ino, vfs.SetAttr{Mode: new(uint32(0o444))})))
	l.has(map[string]string{"/f": e.old})
	return a.Ino
}

func (l *laptop) isReadOnly(ino fsapi.Ino) {
	l.Helper()
	if a, err := l.local.Getattr(l.Context(), ino); err != nil || a.Mode != 0o444 || a.Nlink != 1 {
		l.Errorf("the file has mode %o and %d names: %v", a.Mode, a.Nlink, err)
	}
}

// The connection breaks at each point of a replay in turn.
func TestInterruptedUpdate(t *testing.T) {
	t.Parallel()
	stride := int64(281) // bytes
	if harness.Nightly() {
		stride = 37
	}
	for name, e := range edits {
		for _, mayStage := range []bool{true, false} {
			for i, then := range []string{"nothing", "crashes", "another save", "another edit"} {
				for sent, reached := 1+int64(i)*stride/4, true; reached; sent += stride {
					reached = false
					withHardMount(t, fmt.Sprintf("%s/staged=%v/%s/%d", name, mayStage, then, sent), neverWriteBack, func(l *laptop) {
						ino, want := l.strand(e, mayStage), map[string]string{"/f": e.want}
						l.allowance.Store(sent)
						l.out.Store(false)
						time.Sleep(5 * time.Second)
						l.allowance.Store(0)
						if reached = l.out.Load() && l.Status().UnsentFiles > 0; !reached {
							l.has(want)
							return
						}
						l.ok(l.local.Syncfs(l.Context()))
						if now, _ := l.cat(l.local, "/f"); now == "" || name == "longer" && mayStage && now != e.old && now != e.want {
							l.Errorf("meanwhile the file has %q", now)
						} else if name == "shorter" && now != e.old && !strings.HasPrefix(now, e.want) {
							l.Errorf("meanwhile the file has neither version: %q", now)
						}
						switch then {
						case "crashes":
							l.kill()
							l.loseSession()
							l.mountAgain()
						case "another edit": // of a byte that the mount keeps, clears or removes
							now, err := l.cat(l.local, "/f")
							l.ok(err)
							at := min(len(now)-1, map[string]int{"shorter": 9, "scattered": 2, "with hole": 2}[name])
							l.survivesReplay(now[:at] + "T" + now[at+1:])
							return
						case "another save":
							l.survivesReplay(strings.Repeat("T", len(e.want)))
							l.isReadOnly(ino)
							return
						}
						l.comeHome()
						l.has(want)
						l.isReadOnly(ino)
					})
				}
			}
		}
	}
}

// survivesReplay has another client save /f before the mount returns.
func (l *laptop) survivesReplay(theirs string) {
	l.ok(failure(l.local.Setattr(l.Context(), fsapi.Root, fsapi.RootIno, vfs.SetAttr{Mode: new(uint32(0o777))})))
	l.save(l.local, "/f", theirs)
	l.comeHome()
	if got, err := l.cat(l.local, "/f"); got != theirs {
		l.Errorf("the other client's file has %q: %v", got, err)
	}
}

func TestUpdateWaitsForRoom(t *testing.T) {
	t.Parallel()
	mine := strings.Repeat("new", 700_000)
	e := edit{strings.Repeat("old", 400_000), mine, vfs.OpenTrunc, map[int64]string{0: mine}}
	for _, full := range []fsapi.Kind{fsapi.Quota, fsapi.NoSpace} {
		for _, mayStage := range []bool{true, false} {
			var free atomic.Int64
			free.Store(1 << 30)
			withHardMount(t, fmt.Sprint(full, "/staged=", mayStage), func(l *laptop) {
				l.freeSpace = func(context.Context, []policy.Copy) (local.FreeSpace, error) {
					return local.FreeSpace{AllCopies: free.Load(), MinCopies: free.Load()}, nil
				}
				neverWriteBack(l)
			}, func(l *laptop) {
				ctx, ino := l.Context(), l.strand(e, mayStage)
				if full == fsapi.Quota {
					l.ok(l.local.SetQuota(ctx, fsapi.Root, fsapi.RootIno, local.Quota{Bytes: 1_500_000}))
				} else {
					free.Store(1_500_000)
				}
				l.out.Store(false)
				l.fails("a sync", l.Commit(ctx), full)
				l.has(map[string]string{"/f": e.old})
				if free.Store(1 << 30); full == fsapi.Quota { // the file fits, but not twice
					l.ok(l.local.SetQuota(ctx, fsapi.Root, fsapi.RootIno, local.Quota{Bytes: 2_200_000}))
				}
				time.Sleep(2 * time.Second) // the server measures again
				l.ok(l.Commit(ctx))
				l.has(map[string]string{"/f": mine})
				l.isReadOnly(ino)
			})
		}
	}
}

// mv would copy an empty file out of the mount, and then delete the only copy.
func TestWaitingReadNeedsUnsentWrites(t *testing.T) {
	withHardMount(t, "quota", nil, func(l *laptop) {
		ctx := l.Context()
		l.save(l.FS, "/f", strings.Repeat("mine", 50_000))
		f, err := l.open(l.FS, "/f", vfs.OpenRead)
		l.ok(err)
		defer f.Close()
		l.disconnect()
		results := make(chan error, 2)
		go func() { results <- failure(f.ReadAt(ctx, make([]byte, 4), 0)) }()
		go func() { results <- failure(l.Open(ctx, fsapi.Root, f.Ino(), vfs.OpenRead)) }()
		synctest.Wait()
		l.loseSession()
		l.ok(l.local.SetQuota(ctx, fsapi.Root, fsapi.RootIno, local.Quota{Bytes: 1}))
		l.out.Store(false)
		for range 2 {
			l.fails("a read or an open", <-results, fsapi.Quota)
		}
		l.ok(l.local.SetQuota(ctx, fsapi.Root, fsapi.RootIno, local.Quota{}))
	})
}

func TestStagingLeavesNoTrace(t *testing.T) {
	withHardMount(t, "trash and mtime", neverWriteBack, func(l *laptop) {
		ctx, e, then := l.Context(), edits["longer"], time.Unix(5, 0)
		l.strand(e, true)
		l.ok(l.local.SetPolicy(ctx, fsapi.Root, fsapi.RootIno, policy.Policy{Trash: time.Hour}))
		l.ok(failure(l.local.Setattr(ctx, fsapi.Root, fsapi.RootIno, vfs.SetAttr{Uid: new(uint32(1000)), Mtime: &then})))
		l.comeHome()
		l.has(map[string]string{"/f": e.want})
		if trash, _, err := l.local.Trash(ctx, 10); err != nil || len(trash) > 0 {
			l.Errorf("the trash has %v: %v", trash, err)
		}
		if a, err := l.local.Getattr(ctx, fsapi.RootIno); err != nil || !a.Mtime.Equal(then) {
			l.Errorf("the directory has the time %v: %v", a.Mtime, err)
		}
	})
}

// unreadableFS fails to open files for reading.
type unreadableFS struct{ *local.FS }

func (u unreadableFS) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	if flags&vfs.OpenWrite == 0 {
		return nil, fsapi.Errorf(fsapi.IO, "damaged")
	}
	return u.FS.Open(ctx, c, ino, flags)
}

func TestUnreadableVersionIsConflict(t *testing.T) {
	withHardMount(t, "same size", neverWriteBack, func(l *laptop) {
		l.through = func(v *session.Volume) { v.FS = unreadableFS{v.FS.(*local.FS)} }
		l.strand(edits["shorter"], true)
		l.survivesReplay("TTTT")
		l.has(map[string]string{"/f": "TTTT", "/f (conflict)": "mine"})
	})
}

func TestCopyInFlightEndsWithSession(t *testing.T) {
	withHardMount(t, "another save", neverWriteBack, func(l *laptop) {
		l.save(l.local, "/from", "source")
		l.save(l.local, "/to", "old")
		l.ok(l.local.Syncfs(l.Context()))
		from, err := l.open(l.FS, "/from", rw) // a read-only handle would make other calls before the copy
		l.ok(err)
		defer from.Close()
		to, err := l.open(l.FS, "/to", vfs.OpenWrite)
		l.ok(err)
		defer to.Close()
		l.save(l.FS, "/unsent", "mine")
		synctest.Wait()
		l.allowance.Store(1)
		copied := make(chan error)
		go func() { copied <- failure(from.CopyRange(l.Context(), 0, to, 0, 6)) }()
		synctest.Wait()
		l.loseSession()
		l.save(l.local, "/to", "theirs")
		l.comeHome()
		l.fails("the copy", <-copied, fsapi.Lost)
		l.has(map[string]string{"/from": "source", "/to": "theirs", "/unsent": "mine"})
	})
}

// A replay over a slow line takes minutes, in which another client may save the incomplete file.
func TestSaveDuringLongReplay(t *testing.T) {
	t.Parallel()
	mine := strings.Repeat("mine", 700_000)
	for _, how := range []string{"in place", "by rename", "in place, without a temporary file"} {
		withHardMount(t, how, neverWriteBack, func(l *laptop) {
			ctx, mayStage := l.Context(), !strings.Contains(how, "without")
			l.strand(edit{"", mine, 0, map[int64]string{0: mine}}, mayStage)
			reader, err := l.open(l.local, "/f", vfs.OpenRead) // it keeps a replaced inode writable
			l.ok(err)
			defer reader.Close()
			saveOnce := sync.OnceFunc(func() {
				l.ok(failure(l.local.Setattr(ctx, fsapi.Root, fsapi.RootIno, vfs.SetAttr{Mode: new(uint32(0o777))})))
				if how != "by rename" {
					l.save(l.local, "/f", "theirs")
					return
				}
				l.save(l.local, "/new", "theirs")
				l.ok(l.local.Rename(ctx, fsapi.Root, fsapi.RootIno, "new", fsapi.RootIno, "f", 0))
			})
			var sent atomic.Int64
			onSend := func(p []byte) {
				if sent.Add(int64(len(p))) > 2<<20 {
					saveOnce()
				}
			}
			l.onSend.Store(&onSend)
			l.comeHome()
			theirs := "theirs"
			if !mayStage { // as with any two writers at a time
				theirs, _ = l.cat(l.local, "/f")
			}
			l.has(map[string]string{"/f": theirs, "/f (conflict)": mine})
		})
	}
}

// cloneless is a volume whose new files cannot be the source of a copy.
type cloneless struct {
	*local.FS
	err error
}

type clonelessFile struct {
	vfs.File
	vfs.SessionFile
	err error
}

func (c cloneless) Create(ctx context.Context, cred *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	a, f, err := c.FS.Create(ctx, cred, dir, name, n, flags)
	if err != nil {
		return a, nil, err
	}
	return a, clonelessFile{f, f.(vfs.SessionFile), c.err}, nil
}

func (f clonelessFile) CopyRange(context.Context, int64, vfs.File, int64, int64) (int64, error) {
	return 0, f.err
}

// A member may have no right to read, and a store may have room for the bytes only once.
func TestLongReplayWithoutClone(t *testing.T) {
	t.Parallel()
	mine := strings.Repeat("mine", 700_000)
	for _, refusal := range []fsapi.Kind{fsapi.Access, fsapi.NoSpace} {
		withHardMount(t, fmt.Sprint(refusal), neverWriteBack, func(l *laptop) {
			l.through = func(v *session.Volume) { v.FS = cloneless{v.FS.(*local.FS), refusal} }
			ino := l.strand(edit{"", mine, 0, map[int64]string{0: mine}}, true)
			l.comeHome()
			l.has(map[string]string{"/f": mine})
			l.isReadOnly(ino)
		})
	}
}

// Another client saves the file before each message of the replay in turn.
func TestLateRemovalSparesSave(t *testing.T) {
	t.Parallel()
	for nth, reached := int64(1), true; reached; nth++ {
		reached = false
		withHardMount(t, fmt.Sprint(nth), nil, func(l *laptop) {
			ctx, dir := l.Context(), l.mkdir(l.FS, fsapi.RootIno, "d")
			l.save(l.FS, "/d/f", "mine")
			l.ok(l.Commit(ctx))
			l.ok(l.Unlink(ctx, mounted, dir, "f"))
			l.disconnect()
			l.loseSession()
			l.has(map[string]string{"/d/f": "mine"})
			var sent atomic.Int64
			l.onSend.Store(new(func([]byte) {
				if sent.Add(1) == nth {
					l.save(l.local, "/d/f", "theirs")
				}
			}))
			l.comeHome()
			l.onSend.Store(nil)
			synctest.Wait()
			want := map[string]string{}
			if reached = sent.Load() >= nth; reached {
				want["/d/f"] = "theirs"
			}
			l.has(want)
			l.hasLost = len(l.Status().Lost) > 0 // the removal
		})
	}
}
