package remote_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/offline"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/test/harness"
)

// mac is a laptop behind an NFS door. Its kernel finishes a write-back only when the test says so.
type mac struct {
	*laptop
	flushed chan struct{}
}

// filehandle is what the kernel has of a file.
type filehandle struct {
	ino        fsapi.Ino
	generation uint32
}

func newMac(t *testing.T, soft time.Duration) *mac {
	m := &mac{&laptop{rig: newRig(t), soft: soft}, make(chan struct{})}
	m.dir, m.change = offline.Dir(t.TempDir()), func(o *remote.Options) { o.DirLeases, o.SelectiveNotices = false, false }
	m.boot()
	t.Cleanup(m.shutDown)
	m.TrackPageCache(t.Context(), func(ctx context.Context) error {
		select {
		case <-m.flushed:
		case <-ctx.Done():
		}
		return ctx.Err()
	})
	return m
}

// lookUp makes the calls of open(2).
func (m *mac) lookUp(at string) filehandle {
	m.Helper()
	a, err := vfs.Walk(m.Context(), m.FS, fsapi.Root, at, true)
	m.ok(errors.Join(err, m.Access(m.Context(), fsapi.Root, a.Ino, 2)))
	return filehandle{a.Ino, m.Generation(a.Ino)}
}

// write is an unstable WRITE. afterwards, unless it is nil, runs when the server has the bytes.
func (m *mac) write(h filehandle, off int64, text string, afterwards func() error) error {
	return m.GuardWrite(m.Context(), fsapi.Root, h.ino, h.generation, []byte(text), off, func(session fsapi.SessionID) error {
		ctx := context.WithValue(m.Context(), vfs.SessionFenceKey{}, session)
		ino, err := m.Follow(h.ino, h.generation)
		if err != nil {
			return err
		}
		f, err := m.Open(ctx, fsapi.Root, ino, vfs.OpenWrite)
		if err != nil {
			return err
		}
		defer f.Close()
		if _, err = f.WriteAt(ctx, []byte(text), off); err != nil || afterwards == nil {
			return err
		}
		return afterwards()
	})
}

func (m *mac) finishWriteBack() {
	m.flushed <- struct{}{}
	synctest.Wait()
}

// TestLateWritesOfNFSClient has an outage interrupt a save at each of its stages, for each thing that another client
// can do meanwhile. The save goes on after the kernel's write-back.
func TestLateWritesOfNFSClient(t *testing.T) {
	t.Parallel()
	const essay, copied = "/docs/essay.txt", "/docs/essay (conflict).txt"
	const mine, theirs = "one two three", "THEIR LONGER VERSION"
	others := map[string]struct {
		do   func(m *mac, docs fsapi.Ino)
		want map[string]string
	}{
		"nothing":    {func(*mac, fsapi.Ino) {}, map[string]string{essay: mine}},
		"overwrites": {func(m *mac, _ fsapi.Ino) { m.save(m.local, essay, theirs) }, map[string]string{essay: theirs, copied: mine}},
		"replaces": {func(m *mac, docs fsapi.Ino) {
			m.save(m.local, "/docs/new", theirs)
			m.ok(m.local.Rename(m.Context(), fsapi.Root, docs, "new", docs, "essay.txt", 0))
		}, map[string]string{essay: theirs, copied: mine}},
		"deletes the folder": {func(m *mac, docs fsapi.Ino) {
			m.ok(errors.Join(m.local.Unlink(m.Context(), fsapi.Root, docs, "essay.txt"), m.local.Rmdir(m.Context(), fsapi.Root, fsapi.RootIno, "docs")))
		}, map[string]string{copied: mine}},
	}
	// Each stage leaves, and returns the offset from which the kernel sends the text afterwards.
	stages := map[string]func(m *mac, h filehandle) int64{
		"cached": func(m *mac, _ filehandle) int64 { m.leave(); return 0 },
		"delayed": func(m *mac, h filehandle) int64 {
			m.leave()
			m.fails("a write while away", m.write(h, 0, "one ", nil), fsapi.TimedOut)
			return 0
		},
		"uncommitted": func(m *mac, h filehandle) int64 { m.ok(m.write(h, 0, "one ", nil)); m.leave(); return 0 },
		"committed": func(m *mac, h filehandle) int64 {
			m.ok(errors.Join(m.write(h, 0, "one ", nil), m.Commit(m.Context())))
			m.leave()
			return 4
		},
		"reply lost": func(m *mac, h filehandle) int64 {
			err := m.write(h, 0, "one ", func() error { m.ok(m.Commit(m.Context())); m.leave(); return vfs.ErrAway })
			m.fails("a write without a reply", err, fsapi.TimedOut)
			return 0
		},
	}
	servers := map[string]func(*mac){"live": func(*mac) {}, "session ended": (*mac).loseSession}
	for what, other := range others {
		for stage, interrupt := range stages {
			for state, server := range servers {
				t.Run(what+"/"+stage+"/"+state, func(t *testing.T) {
					t.Parallel()
					synctest.Test(t, func(t *testing.T) {
						m := newMac(t, 10*time.Millisecond)
						docs := m.mkdir(m.local, fsapi.RootIno, "docs")
						m.save(m.local, essay, "the first draft")
						h := m.lookUp(essay)
						m.ok(failure(m.Setattr(t.Context(), fsapi.Root, h.ino, vfs.SetAttr{Size: new(int64(0))})))
						m.ok(m.Commit(t.Context()))
						off := interrupt(m, h)
						server(m)
						other.do(m, docs)
						m.comeHome()
						_, _ = m.Getattr(t.Context(), h.ino) // the kernel may learn of the change first
						m.ok(m.write(h, off, mine[off:8], nil))
						m.finishWriteBack()
						m.ok(errors.Join(m.write(h, 8, mine[8:], nil), m.Commit(t.Context())))
						m.has(other.want)
					})
				})
			}
		}
	}
}

// A file that has changed during an outage gets the writes of programs that open it afterwards.
func TestNewWritesOfNFSClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMac(t, 10*time.Millisecond)
		handles := map[string]filehandle{}
		for _, name := range []string{"/emptied", "/appended", "/delayed"} {
			m.save(m.local, name, "")
			handles[name] = m.lookUp(name)
		}
		m.leave()
		m.fails("a write while away", m.write(handles["/delayed"], 0, "mine", nil), fsapi.TimedOut)
		for name := range handles {
			m.save(m.local, name, "theirs")
		}
		m.comeHome()
		m.ok(failure(m.Setattr(t.Context(), fsapi.Root, handles["/emptied"].ino, vfs.SetAttr{Size: new(int64(0))})))
		m.ok(m.write(handles["/emptied"], 0, "mine", nil))
		m.finishWriteBack()
		m.ok(m.write(handles["/appended"], 6, "+mine", nil))
		m.ok(m.write(handles["/delayed"], 0, "mine", nil)) // the write-back has not waited for it
		m.ok(m.write(m.lookUp("/delayed"), 6, "+new", nil))
		m.has(map[string]string{"/emptied": "mine", "/appended": "theirs+mine", "/delayed": "theirs+new", "/delayed (conflict)": "mine"})
	})
}

// On a hard mount the write waits in the session, and must not pass into the next one unchecked.
func TestWaitingWriteOfNFSClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMac(t, 0)
		m.save(m.local, "/f", "")
		h := m.lookUp("/f")
		m.out.Store(true)
		m.loseSession()
		harness.Until(t, "the outage", func() bool { return !m.Session().Presence.Connected() })
		result := make(chan error)
		go func() { result <- m.write(h, 0, "mine", nil) }()
		synctest.Wait()
		m.save(m.local, "/f", "theirs")
		m.comeHome()
		m.fails("the write that has waited", <-result, fsapi.Lost)
		m.ok(m.write(h, 0, "mine", nil))
		m.has(map[string]string{"/f": "theirs", "/f (conflict)": "mine"})
	})
}

// An overwrite whose reply was lost leaves the size alone, and so may another client's.
func TestUnconfirmedOverwriteOfNFSClient(t *testing.T) {
	for patch, want := range map[string]map[string]string{
		"":  {"/f": "aabb--"},
		"X": {"/f": "aa---X", "/f (conflict)": "aabb--"},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newMac(t, 10*time.Millisecond)
			m.save(m.local, "/f", "------")
			h := m.lookUp("/f")
			m.fails("the write", m.write(h, 0, "aa", func() error { m.leave(); return vfs.ErrAway }), fsapi.TimedOut)
			f, err := m.open(m.local, "/f", vfs.OpenWrite)
			m.ok(err)
			m.ok(errors.Join(failure(f.WriteAt(t.Context(), []byte(patch), 5)), f.Close()))
			m.out.Store(false)
			harness.Until(t, "the return", m.Session().Presence.Connected)
			m.ok(errors.Join(m.write(h, 2, "bb", nil), m.write(h, 0, "aa", nil), m.Commit(t.Context())))
			m.has(want)
		})
	}
}

// A Mac asks for the size before each append, and takes it from any reply.
func TestOfflineSizeDoesNotGoBack(t *testing.T) {
	for who, grow := range map[string]func(*mac, filehandle){
		"the Mac": func(m *mac, h filehandle) { m.ok(errors.Join(m.write(h, 3, "two", nil), m.Commit(m.Context()))) },
		"another client": func(m *mac, h filehandle) {
			m.save(m.local, "/log", "onetwo")
			m.cut() // ends the cache lease
			m.finishWriteBack()
			if a, err := m.Getattr(m.Context(), h.ino); a.Size != 6 {
				m.Fatalf("the size is %d: %v", a.Size, err)
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			m, ctx := newMac(t, 10*time.Millisecond), t.Context()
			m.save(m.settled(), "/log", "one")
			m.mark(1<<20, "/")
			h := m.lookUp("/log")
			grow(m, h)
			m.leave()
			if a, err := m.Getattr(ctx, h.ino); a.Size != 6 && !errors.Is(err, vfs.ErrAway) {
				t.Errorf("%s has written, and the size is %d: %v", who, a.Size, err)
			}
			if a, err := m.Lookup(ctx, fsapi.Root, fsapi.RootIno, "log"); a.Size != 6 && !errors.Is(err, vfs.ErrAway) {
				t.Errorf("%s has written, and a lookup gives the size %d: %v", who, a.Size, err)
			}
		})
	}
}
