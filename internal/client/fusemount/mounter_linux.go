package fusemount

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// Type is that of file systems that Strake serves by FUSE.
const Type = "fuse.strake"

// Options of New. Name, Dir, Outside, Log and one of Server and Data must be set.
type Options struct {
	Name    string // that the sources of mounts begin with: no other program of this machine may have it
	Dir     string // for mounts
	Outside string // Dir as the machine sees it, where this program is in a container; else Dir
	Server  string // URL, or several with commas between, for which Token has the role write
	Token   string
	Data    string // where Server is "": data directory, as the machine sees it, of a node whose cluster's home can move
	CA      string // PEM file with authorities to trust besides the machine's; "": none
	Log     *slog.Logger
}

// Mounter shows directories of a server's volumes. Safe for concurrent use.
type Mounter struct {
	o          Options
	generation string
	probe      Probe
	lost       atomic.Bool // a dead process was found since Tend last looked
	repairing  sync.Mutex  // taken before mu

	mu     sync.Mutex           // one volume is mounted, shown or unmounted at a time
	copied bool                 // this program was given to the machine; guarded by mu
	idle   map[string]time.Time // since when nobody uses what is mounted at a directory; guarded by mu
}

// New makes a Mounter and its directory. What an earlier one had mounted there is its own from then on.
func New(o Options) (*Mounter, error) {
	var authorities []byte
	if o.CA != "" {
		var err error
		if authorities, err = os.ReadFile(o.CA); err != nil {
			return nil, fsapi.Wrap(fsapi.Invalid, err, "read the certificates to trust")
		}
	}
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, err
	}
	at, err := filepath.EvalSymlinks(o.Dir) // as the kernel's table has it
	if err != nil {
		return nil, err
	}
	if o.Outside == o.Dir {
		o.Outside = at
	}
	o.Dir = at
	sum := sha256.Sum256([]byte(strings.Join([]string{api.Version(), o.Server, o.Token, o.Data, string(authorities)}, "\x00")))
	m := &Mounter{o: o, generation: hex.EncodeToString(sum[:6]), idle: map[string]time.Time{}}
	if o.CA != "" {
		return m, os.WriteFile(filepath.Join(at, m.generation+pem), authorities, 0o600)
	}
	return m, nil
}

// pem ends the names of files with authorities.
const pem = ".pem"

// theDefault stands for the default volume where others have their names, none of which becomes this.
const theDefault = "%"

// Show mounts a directory of a Strake volume at another place, which is made if it is missing. The volume "" is the default
// one.
func (m *Mounter) Show(ctx context.Context, volume, name, at string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	from, err := m.volume(ctx, volume)
	if err != nil {
		return err
	}
	return Show(from, name, at)
}

// Has reports whether a mount is of a volume that a Mounter of this name has shown.
func (m *Mounter) Has(o mountinfo.Mount) bool {
	return o.Type == Type && strings.HasPrefix(o.Source, m.o.Name+":")
}

// volume is where a Strake volume is mounted, which it is if it was not. REQUIRES m.mu.
func (m *Mounter) volume(ctx context.Context, name string) (dir string, err error) {
	word := url.PathEscape(name) // a comma would end the option
	switch name {
	case "":
		word = theDefault
	case ".", "..":
		return "", fsapi.Errorf(fsapi.Invalid, "%q is not a valid Strake volume name", name)
	}
	dir = filepath.Join(m.o.Dir, m.generation, word)
	delete(m.idle, dir)
	if o, ok := mountinfo.At(mountinfo.Table("self"), dir); ok && m.Has(o) {
		if m.probe.Alive(dir) {
			return dir, nil
		}
		m.lost.Store(true) // Tend will find the new process, and must repair what the old one had
	}
	if err := os.MkdirAll(dir, 0o700); err != nil && !errors.Is(err, os.ErrExist) { // a dead mount is there, and no directory
		return "", err
	}
	args := []string{"mount", "--server=" + m.o.Server, "--volume=" + name, "--options=fsname=" + m.o.Name + ":" + word}
	if m.o.Server == "" {
		args = append(args, "--data="+m.o.Data)
	}
	if m.o.CA != "" {
		args = append(args, "--ca="+filepath.Join(m.o.Outside, m.generation+pem))
	}
	if err := m.strake(ctx, append(args, "--", m.outside(dir))...); err != nil {
		return "", fsapi.Errorf(fsapi.KindOf(err), "the Strake volume %s cannot be mounted: %w", name, err)
	}
	if o, ok := mountinfo.At(mountinfo.Table("self"), dir); !ok || !m.Has(o) {
		return "", fsapi.Errorf(fsapi.NotSupported, "the Strake volume %s is mounted at %s of this machine, where this container cannot see it: "+
			"mount the directory in the container with the propagation Bidirectional (rshared)", name, m.outside(dir))
	}
	return dir, nil
}

// outside is a directory in Options.Dir as the machine sees it.
func (m *Mounter) outside(dir string) string { return m.o.Outside + strings.TrimPrefix(dir, m.o.Dir) }

// strake runs this program on the machine. REQUIRES m.mu.
func (m *Mounter) strake(ctx context.Context, args ...string) error {
	on, err := thisMachine()
	if err != nil {
		return err
	}
	program, env := "", os.Environ()
	if on.contained() {
		program, env = filepath.Join(m.o.Outside, "strake"), []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/run/current-system/sw/bin"}
		err = m.copySelf()
	} else {
		program, err = os.Executable()
	}
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "find this program")
	}
	return on.run(ctx, append(env, "STRAKE_TOKEN="+m.o.Token, "STRAKE_TOKEN_FILE=", "STRAKE_SERVER=", "STRAKE_CA="), append([]string{program}, args...)...)
}

// copySelf gives this program to the machine, which does not see the files of a container. Processes that run the file
// of an earlier one keep it. REQUIRES m.mu.
func (m *Mounter) copySelf() error {
	name := filepath.Join(m.o.Dir, "strake")
	if m.copied || sameFile("/proc/self/exe", name) {
		m.copied = true
		return nil
	}
	from, err := os.Open("/proc/self/exe")
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }()
	to, err := os.OpenFile(name+".new", os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o700)
	if err != nil {
		return err
	}
	if _, err := io.Copy(to, from); err != nil {
		_ = to.Close()
		return err
	}
	if err := to.Close(); err != nil {
		return err
	}
	m.copied = true
	return os.Rename(name+".new", name)
}

// sameFile reports whether two files hold the same.
func sameFile(a, b string) bool {
	sum := func(name string) []byte {
		f, err := os.Open(name)
		if err != nil {
			return nil
		}
		defer func() { _ = f.Close() }()
		h := sha256.New()
		if _, err := io.Copy(h, f); err != nil {
			return nil
		}
		return h.Sum(nil)
	}
	there := sum(b)
	return there != nil && bytes.Equal(sum(a), there)
}

// Intervals of Tend.
const (
	look = 2 * time.Second
	// lookRarely is for attempts that fail.
	lookRarely = 30 * time.Second
	// unused is for how long a volume stays mounted that nobody uses: somebody may come again.
	unused = 10 * time.Second
	// saving is how long a mount may take to end. It goes on to save what was written.
	saving = 30 * time.Second
)

// Tend keeps what was shown alive until ctx ends. What a dead process had mounted is mounted anew, in containers, too,
// and what nobody uses is unmounted.
func (m *Mounter) Tend(ctx context.Context) {
	checked, said, pause := false, "", look // another Mounter may have left something dead
	for {
		own := m.mounted()
		for _, o := range own {
			checked = checked && m.probe.Alive(o.At)
		}
		if m.lost.Swap(false) || !checked {
			err := m.Repair(ctx)
			if pause, checked = look, err == nil; err != nil {
				pause = lookRarely
				if said != err.Error() {
					said = err.Error()
					m.o.Log.Warn("cannot remount volumes whose process has exited; retrying", "err", err)
				}
			}
		}
		m.sweep(ctx, own)
		if clock.Sleep(ctx, clock.Real, pause) != nil {
			return
		}
	}
}

// mounted are the Strake volumes that are mounted in Options.Dir.
func (m *Mounter) mounted() (list []mountinfo.Mount) {
	for _, o := range mountinfo.Table("self") {
		if m.Has(o) && strings.HasPrefix(o.At, m.o.Dir+"/") {
			list = append(list, o)
		}
	}
	return list
}

// Keeps reports whether a place is one of Options.Dir. Other containers may see that, too, below any directory.
func (m *Mounter) Keeps(at string) bool {
	return strings.HasPrefix(at, m.o.Dir+"/") || strings.Contains(at, m.o.Outside+"/")
}

// sweep unmounts volumes that nobody has used for a while.
func (m *Mounter) sweep(ctx context.Context, own []mountinfo.Mount) {
	table := mountinfo.Table("self")
	for _, o := range own {
		used := func(u mountinfo.Mount) bool { return u.Dev == o.Dev && !m.Keeps(u.At) }
		since, long := m.idleSince(o.At, !slices.ContainsFunc(table, used))
		if !long || time.Since(since) < unused {
			continue
		}
		if slices.ContainsFunc(Tenants(), func(t Tenant) bool { return slices.ContainsFunc(t.Table, used) }) {
			m.idleSince(o.At, false)
			continue
		}
		if err := m.end(ctx, o, used); err != nil {
			m.o.Log.Warn("an unused Strake volume stays mounted", "dir", o.At, "err", err)
		}
	}
}

// idleSince notes whether somebody uses what is mounted at a directory. If nobody does, it says since when.
func (m *Mounter) idleSince(dir string, idle bool) (since time.Time, long bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !idle {
		delete(m.idle, dir)
		return since, false
	}
	if since, long = m.idle[dir]; !long {
		m.idle[dir] = time.Now()
	}
	return since, long
}

// end unmounts a volume, unless somebody has come to use it.
func (m *Mounter) end(ctx context.Context, o mountinfo.Mount, used func(mountinfo.Mount) bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if slices.ContainsFunc(mountinfo.Table("self"), used) {
		return nil
	}
	m.idle[o.At] = time.Now() // if it fails, it is tried again after a while
	if m.probe.Alive(o.At) {
		ctx, cancel := context.WithTimeout(ctx, saving)
		defer cancel()
		if err := m.strake(ctx, "umount", m.outside(o.At)); err != nil {
			return err
		}
	} else if err := Detach(o.At); err != nil {
		return err
	}
	delete(m.idle, o.At)
	// What is not empty stays: others are mounted there.
	generation := filepath.Dir(o.At)
	if os.Remove(o.At) == nil && generation != filepath.Join(m.o.Dir, m.generation) && os.Remove(generation) == nil {
		_ = os.Remove(generation + pem)
	}
	return nil
}
