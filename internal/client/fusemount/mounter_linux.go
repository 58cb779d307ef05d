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
	"github.com/strakefs/strake/internal/core/textfile"
)

// Type is the file system type of Strake's FUSE mounts in the mount table.
const Type = "fuse.strake"

// Options configure a Mounter. Name, Dir, Outside, Log and either Server or Data are required.
type Options struct {
	Name    string // prefix of the mount sources, by which a Mounter recognizes its mounts; unique on the host
	Dir     string // directory below which volumes are mounted
	Outside string // path of Dir on the host; equal to Dir unless this program is in a container
	Server  string // comma-separated URLs; Token needs the write role there
	Token   string
	// Data is the host's path for --data, which places the spools; "": the default. If Server is empty, it is the data
	// directory of a node in a cluster with failover.
	Data string
	CA   string // optional PEM file with CA certificates to trust in addition to the host's
	Log  *slog.Logger
}

// Mounter mounts a server's volumes on demand and bind-mounts directories from them. Safe for concurrent use.
type Mounter struct {
	o           Options
	generation  string
	probe       Probe
	needsRepair atomic.Bool // set when serve replaces a dead mount, so that Tend runs a repair
	repairMu    sync.Mutex  // taken before mu

	mu   sync.Mutex           // serializes mounts, bind mounts and unmounts
	idle map[string]time.Time // when each mount point became unused; guarded by mu

	// processMu serializes the starts and ends of mount processes. It is taken after mu, whose holder may wait for a parked mount.
	processMu   sync.Mutex
	nextUpgrade map[string]time.Time // when to try again to take over each mount of another generation; guarded by processMu

	copyMu sync.Mutex // taken after processMu
	copied bool       // copySelf has succeeded; guarded by copyMu
}

// New returns a Mounter and creates Options.Dir. The Mounter adopts the mounts that a predecessor left there.
func New(o Options) (*Mounter, error) {
	var authorities []byte
	if o.CA != "" {
		var err error
		if authorities, err = textfile.Read(o.CA); err != nil {
			return nil, fsapi.Wrap(fsapi.Invalid, err, "read the certificates to trust")
		}
	}
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, err
	}
	at, err := filepath.EvalSymlinks(o.Dir) // the mount table has resolved paths
	if err != nil {
		return nil, err
	}
	if o.Outside == o.Dir {
		o.Outside = at
	}
	o.Dir = at
	sum := sha256.Sum256([]byte(strings.Join([]string{api.Version(), o.Server, o.Token, o.Data, string(authorities)}, "\x00")))
	m := &Mounter{o: o, generation: hex.EncodeToString(sum[:6]), idle: map[string]time.Time{}, nextUpgrade: map[string]time.Time{}}
	if o.CA != "" {
		return m, os.WriteFile(filepath.Join(at, m.generation+pemSuffix), authorities, 0o600)
	}
	return m, nil
}

// pemSuffix is the extension of a generation's CA file.
const pemSuffix = ".pem"

// defaultVolumeDir names the default volume in mount points and mount sources. No URL-escaped name equals it.
const defaultVolumeDir = "%"

// Show bind-mounts the directory name of a volume at the path at, which it creates if necessary. It first mounts
// the volume if necessary. An empty volume selects the default one.
func (m *Mounter) Show(ctx context.Context, volume, name, at string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	from, err := m.volume(ctx, volume)
	if err != nil {
		return err
	}
	return Show(from, name, at)
}

// Has reports whether a mount was made by a Mounter with the same Options.Name.
func (m *Mounter) Has(o mountinfo.Mount) bool {
	return o.Type == Type && strings.HasPrefix(o.Source, m.o.Name+":")
}

// volume returns the mount point of a volume. It mounts the volume unless a working mount exists. REQUIRES m.mu.
func (m *Mounter) volume(ctx context.Context, name string) (dir string, err error) {
	escaped := url.PathEscape(name) // a comma would end the option
	switch name {
	case "":
		escaped = defaultVolumeDir
	case ".", "..":
		return "", fsapi.Errorf(fsapi.Invalid, "%q is not a valid Strake volume name", name)
	}
	m.processMu.Lock()
	defer m.processMu.Unlock()
	dir = filepath.Join(m.o.Dir, m.generation, escaped)
	delete(m.idle, dir)
	if o, ok := mountinfo.At(mountinfo.Table("self"), dir); ok && m.Has(o) && m.probe.Alive(dir) {
		return dir, nil
	}
	for _, o := range m.mounted() { // a second mount would have a second page cache
		if filepath.Base(o.At) == escaped && m.probe.Alive(o.At) && m.upgrade(ctx, o) {
			delete(m.idle, o.At)
			return o.At, nil
		}
	}
	if err := os.MkdirAll(dir, 0o700); err != nil && !errors.Is(err, os.ErrExist) { // a dead mount causes EEXIST
		return "", err
	}
	if err := m.serve(ctx, name, dir, false); err != nil {
		return "", fsapi.Errorf(fsapi.KindOf(err), "the Strake volume %s cannot be mounted: %w", name, err)
	}
	if o, ok := mountinfo.At(mountinfo.Table("self"), dir); !ok || !m.Has(o) {
		return "", fsapi.Errorf(fsapi.NotSupported, "the Strake volume %s is mounted at %s of this machine, where this container cannot see it: "+
			"mount the directory in the container with the propagation Bidirectional (rshared)", name, m.outside(dir))
	}
	return dir, nil
}

// outside translates a path below Options.Dir to its path on the host.
func (m *Mounter) outside(dir string) string { return m.o.Outside + strings.TrimPrefix(dir, m.o.Dir) }

// strake runs this program on the host with the given arguments.
func (m *Mounter) strake(ctx context.Context, args ...string) error {
	_, err := m.output(ctx, args...)
	return err
}

// output is like strake, and returns what the program has printed.
func (m *Mounter) output(ctx context.Context, args ...string) (string, error) {
	on, err := thisMachine()
	if err != nil {
		return "", err
	}
	program, env := "", os.Environ()
	if on.contained() {
		program = filepath.Join(m.o.Outside, "strake")
		env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/run/current-system/sw/bin"}
		err = m.copySelf()
	} else {
		program, err = os.Executable()
	}
	if err != nil {
		return "", fsapi.Wrap(fsapi.IO, err, "find this program")
	}
	env = append(env, "STRAKE_TOKEN="+m.o.Token, "STRAKE_TOKEN_FILE=", "STRAKE_SERVER=", "STRAKE_CA=")
	if m.o.Data != "" {
		env = append(env, "STRAKE_DATA="+m.o.Data)
	}
	return on.run(ctx, env, append([]string{program}, args...)...)
}

// copySelf copies this executable into Options.Dir, because the host cannot see the container's other files. It
// replaces an older copy by rename, which does not disturb the processes that run it.
func (m *Mounter) copySelf() error {
	m.copyMu.Lock()
	defer m.copyMu.Unlock()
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
	err = os.Rename(name+".new", name)
	m.copied = err == nil
	return err
}

// sameFile reports whether two files are readable and have the same content.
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
	pollInterval = 2 * time.Second
	// retryInterval replaces pollInterval after a failed repair.
	retryInterval = 30 * time.Second
	// spoolInterval is the time between attempts to deliver the spools of ended mounts.
	spoolInterval = time.Minute
	// idleTimeout is how long an unused volume stays mounted, in case another container needs it.
	idleTimeout = 10 * time.Second
	// unmountTimeout is how long to wait for an unmount. The mount process keeps flushing after that.
	unmountTimeout = 30 * time.Second
)

// Tend maintains the mounts until ctx ends. It continues those whose process is outdated or has exited, repairs dead ones,
// including those inside containers, and unmounts unused volumes. It also has the spools of ended mounts delivered.
func (m *Mounter) Tend(ctx context.Context) {
	var serving sync.WaitGroup
	defer serving.Wait()
	serving.Go(func() { m.keepAllServed(ctx) }) // on its own, since all the rest may wait for a parked mount
	healthy := false                            // start with a repair, since a predecessor may have left dead mounts
	pause := pollInterval
	var lastWarning string
	var spoolsDue time.Time // zero: no spool is waiting
	for {
		own := m.mounted()
		for _, o := range own {
			healthy = healthy && m.probe.Alive(o.At)
		}
		if m.needsRepair.Swap(false) || !healthy {
			spoolsDue = time.Now()
			err := m.Repair(ctx)
			healthy = err == nil
			pause = pollInterval
			if err != nil {
				pause = retryInterval
				if lastWarning != err.Error() {
					lastWarning = err.Error()
					m.o.Log.Warn("cannot remount volumes whose process has exited; retrying", "err", err)
				}
			}
		}
		if !spoolsDue.IsZero() && !time.Now().Before(spoolsDue) {
			if spoolsDue = (time.Time{}); m.mountUnsent(ctx) {
				spoolsDue = time.Now().Add(spoolInterval)
			}
		}
		m.sweep(ctx, own)
		if clock.Sleep(ctx, clock.Real, pause) != nil {
			return
		}
	}
}

// mounted returns the volume mounts below Options.Dir, of all generations.
func (m *Mounter) mounted() (list []mountinfo.Mount) {
	for _, o := range mountinfo.Table("self") {
		if m.Has(o) && strings.HasPrefix(o.At, m.o.Dir+"/") {
			list = append(list, o)
		}
	}
	return list
}

// Keeps reports whether a mount point lies in Options.Dir, and so is the Mounter's own and not a use of the
// volume. Other containers may see that directory below any prefix, such as /host.
func (m *Mounter) Keeps(at string) bool {
	return strings.HasPrefix(at, m.o.Dir+"/") || strings.Contains(at, m.o.Outside+"/")
}

// sweep unmounts the volumes that have had no bind mount in any namespace for idleTimeout.
func (m *Mounter) sweep(ctx context.Context, own []mountinfo.Mount) {
	table := mountinfo.Table("self")
	for _, o := range own {
		used := func(u mountinfo.Mount) bool { return u.Dev == o.Dev && !m.Keeps(u.At) }
		since, wasIdle := m.idleSince(o.At, !slices.ContainsFunc(table, used))
		if !wasIdle || time.Since(since) < idleTimeout {
			continue
		}
		if slices.ContainsFunc(mountinfo.Others(), func(t mountinfo.Namespace) bool { return slices.ContainsFunc(t.Table, used) }) {
			m.idleSince(o.At, false)
			continue
		}
		if err := m.unmountIdle(ctx, o, used); err != nil {
			m.o.Log.Warn("an unused Strake volume was not unmounted cleanly", "dir", o.At, "err", err)
		}
	}
}

// idleSince records whether the volume at dir is idle. If it is, and already was at the previous call, idleSince
// returns when it became idle, and true.
func (m *Mounter) idleSince(dir string, idle bool) (since time.Time, wasIdle bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !idle {
		delete(m.idle, dir)
		return since, false
	}
	if since, wasIdle = m.idle[dir]; !wasIdle {
		m.idle[dir] = time.Now()
	}
	return since, wasIdle
}

// unmountIdle unmounts a volume unless it has been bind-mounted since sweep checked.
func (m *Mounter) unmountIdle(ctx context.Context, o mountinfo.Mount, used func(mountinfo.Mount) bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if slices.ContainsFunc(mountinfo.Table("self"), used) {
		return nil
	}
	m.processMu.Lock()
	defer m.processMu.Unlock()
	m.idle[o.At] = time.Now() // if the unmount fails, retry after idleTimeout
	if m.probe.Alive(o.At) {
		ctx, cancel := context.WithTimeout(ctx, unmountTimeout)
		defer cancel()
		if err := m.strake(ctx, "umount", m.outside(o.At)); err != nil {
			return err
		}
	} else if err := Detach(o.At); err != nil {
		return err
	}
	delete(m.idle, o.At)
	delete(m.nextUpgrade, o.At)
	if served, err := os.ReadFile(o.At + servedSuffix); err == nil && string(served) != m.generation && len(m.mounted()) == 0 {
		_ = os.Remove(filepath.Join(m.o.Dir, string(served)+pemSuffix))
	}
	_ = os.Remove(o.At + servedSuffix)
	// Remove an old generation's directory and CA file with its last volume. os.Remove fails while others remain.
	generation := filepath.Dir(o.At)
	if os.Remove(o.At) == nil && generation != filepath.Join(m.o.Dir, m.generation) && os.Remove(generation) == nil {
		_ = os.Remove(generation + pemSuffix)
	}
	return nil
}
