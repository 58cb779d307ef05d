package remote_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// ears is a client that notes what it hears.
type ears struct {
	*remote.FS
	mu    sync.Mutex
	heard []fsapi.Change
}

func (r *rig) ears(selective bool) *ears {
	e := &ears{FS: r.client(func(o *remote.Options) { o.SelectiveNotices = selective })}
	r.Cleanup(e.Watch(func(c fsapi.Change) {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.heard = append(e.heard, c)
	}))
	return e
}

// during is what the client hears of something that happens.
func (e *ears) during(do func()) []fsapi.Change {
	time.Sleep(2 * time.Second)
	e.mu.Lock()
	e.heard = nil
	e.mu.Unlock()
	do()
	time.Sleep(2 * time.Second)
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.heard)
}

// makeNode makes an inode on the server's machine.
func (r *rig) makeNode(dir fsapi.Ino, name string, t fsapi.FileType) fsapi.Ino {
	r.Helper()
	a, err := r.local.Mknod(r.Context(), fsapi.Root, dir, name, vfs.NewNode{Type: t, Mode: 0o755})
	r.ok(err)
	return a.Ino
}

// touching is a change of an inode on the server's machine.
func (r *rig) touching(ino fsapi.Ino) func() {
	return func() {
		_, err := r.local.Setattr(r.Context(), fsapi.Root, ino, vfs.SetAttr{TouchMtime: true})
		r.ok(err)
	}
}

// TestHearsWhatItHolds: a selective client hears of an inode from when it can know anything of it, however it learnt of it.
func TestHearsWhatItHolds(t *testing.T) {
	for name, learn := range map[string]func(r *rig, fs vfs.FS, dir, file fsapi.Ino) error{
		"by name": func(r *rig, fs vfs.FS, dir, _ fsapi.Ino) error {
			_, err := fs.Lookup(r.Context(), fsapi.Root, dir, "f")
			return err
		},
		"by number": func(r *rig, fs vfs.FS, _, file fsapi.Ino) error {
			_, err := fs.Getattr(r.Context(), file)
			return err
		},
		"by opening it": func(r *rig, fs vfs.FS, _, file fsapi.Ino) error {
			f, err := fs.Open(r.Context(), fsapi.Root, file, vfs.OpenWrite)
			if err != nil {
				return err
			}
			return f.Close() // its pages may stay
		},
		"by a listing": func(r *rig, fs vfs.FS, dir, _ fsapi.Ino) error {
			d, err := fs.OpenDir(r.Context(), fsapi.Root, dir)
			if err != nil {
				return err
			}
			defer d.Close()
			return d.Read(r.Context(), 0, true, func(fsapi.Dirent) bool { return true })
		},
		"by an attribute": func(r *rig, fs vfs.FS, _, file fsapi.Ino) error {
			_, err := fs.Listxattr(r.Context(), fsapi.Root, file)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				dir := r.makeNode(fsapi.RootIno, "d", fsapi.TypeDirectory)
				file, other := r.makeNode(dir, "f", fsapi.TypeRegular), r.makeNode(fsapi.RootIno, "other", fsapi.TypeRegular)
				e := r.ears(true)
				if heard := e.during(r.touching(file)); len(heard) > 0 {
					t.Errorf("before, it hears %v", heard)
				}
				r.ok(learn(r, e, dir, file))
				if heard := e.during(r.touching(file)); len(heard) != 1 {
					t.Errorf("after, it hears %v", heard)
				}
				if heard := e.during(r.touching(other)); len(heard) > 0 {
					t.Errorf("of another file it hears %v", heard)
				}
			})
		})
	}
}

func TestHearsOfNameThatWasMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		dir, e := r.makeNode(fsapi.RootIno, "d", fsapi.TypeDirectory), r.ears(true)
		if _, err := e.Lookup(t.Context(), fsapi.Root, dir, "f"); fsapi.KindOf(err) != fsapi.NotExist {
			t.Fatal(err)
		}
		if heard := e.during(func() { r.makeNode(dir, "f", fsapi.TypeRegular) }); len(heard) != 1 {
			t.Errorf("it hears %v", heard)
		}
	})
}

// TestOthersAreNotTold: a client's work in its own directory reaches none of the selective ones, and all of it reaches one
// of an older release.
func TestOthersAreNotTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		dir := r.makeNode(fsapi.RootIno, "d", fsapi.TypeDirectory)
		busy, idle, older := r.ears(true), r.ears(true), r.ears(false)
		const files = 100
		var own, all []fsapi.Change
		none := idle.during(func() {
			all = older.during(func() {
				own = busy.during(func() {
					for i := range files {
						_, err := busy.Mknod(t.Context(), fsapi.Root, dir, fmt.Sprint(i), vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644})
						r.ok(err)
					}
				})
			})
		})
		if len(none) != 0 || len(all) != files || len(own) != files {
			t.Errorf("of %d changes their author hears %d, an older client %d, and another %d", files, len(own), len(all), len(none))
		}
	})
}

// TestHearsAfterRestart: the next server does not know what a client holds. It tells it everything while its kernel may
// believe anything, and then what it has open.
func TestHearsAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		open, seen := r.makeNode(fsapi.RootIno, "open", fsapi.TypeRegular), r.makeNode(fsapi.RootIno, "seen", fsapi.TypeRegular)
		e := r.ears(true)
		f, err := e.Open(t.Context(), fsapi.Root, open, vfs.OpenWrite)
		r.ok(err)
		defer f.Close()
		_, err = e.Getattr(t.Context(), seen)
		r.ok(err)
		r.stop()
		r.start()
		if heard := e.during(r.touching(seen)); len(heard) != 1 {
			t.Errorf("soon after, it hears %v", heard)
		}
		time.Sleep(time.Minute)
		if heard := e.during(r.touching(seen)); len(heard) != 0 {
			t.Errorf("later, it hears %v", heard)
		}
		if heard := e.during(r.touching(open)); len(heard) != 1 {
			t.Errorf("of its open file it hears %v", heard)
		}
	})
}

// TestHoldsTooMuch: the server's memory is bounded (D20). The client is told to forget, and goes on hearing of what it has open.
func TestHoldsTooMuch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		open, seen := r.makeNode(fsapi.RootIno, "open", fsapi.TypeRegular), r.makeNode(fsapi.RootIno, "seen", fsapi.TypeRegular)
		e := r.ears(true)
		f, err := e.Open(t.Context(), fsapi.Root, open, vfs.OpenWrite)
		r.ok(err)
		defer f.Close()
		_, err = e.Getattr(t.Context(), seen)
		r.ok(err)
		heard := e.during(func() {
			for i := range fsapi.Ino(20_000) {
				_, _ = e.Getattr(t.Context(), (i+1)*1000)
			}
		})
		if len(heard) != 1 || heard[0].Kind != fsapi.ChangeUnknown {
			t.Errorf("it hears %v", heard)
		}
		time.Sleep(time.Minute)
		if heard := e.during(r.touching(seen)); len(heard) != 0 {
			t.Errorf("of what it has forgotten it hears %v", heard)
		}
		if heard := e.during(r.touching(open)); len(heard) != 1 {
			t.Errorf("of its open file it hears %v", heard)
		}
	})
}
