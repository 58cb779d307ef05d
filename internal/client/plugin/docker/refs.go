package docker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// mountRefs records the references to each Docker volume: the IDs of Mount calls without a matching Unmount.
// Each is a file in a directory named after the boot ID, so references survive a crash of the plugin but not a
// reboot.
type mountRefs struct{ dir string }

// openMountRefs opens the references of the current boot, and deletes those of earlier boots.
func openMountRefs(dir string) (mountRefs, error) {
	u := mountRefs{filepath.Join(dir, bootID())}
	list, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return u, err
	}
	for _, e := range list {
		if e.Name() != bootID() {
			if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
				return u, err
			}
		}
	}
	return u, os.MkdirAll(u.dir, 0o700)
}

// bootID returns the kernel's random ID for the current boot.
func bootID() string {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(string(b))
}

func (u mountRefs) add(volume, id string) error {
	dir := filepath.Join(u.dir, volume)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, url.QueryEscape("id-"+id)), nil, 0o600)
}

func (u mountRefs) remove(volume, id string) error {
	err := os.Remove(filepath.Join(u.dir, volume, url.QueryEscape("id-"+id)))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

func (u mountRefs) removeAll(volume string) error { return os.RemoveAll(filepath.Join(u.dir, volume)) }

// count returns the number of references to a volume. Unless within is 0, it omits those known to be older.
func (u mountRefs) count(volume string, within time.Duration) (n int, err error) {
	list, err := os.ReadDir(filepath.Join(u.dir, volume))
	if errors.Is(err, os.ErrNotExist) {
		return 0, nil
	}
	for _, e := range list {
		if i, err := e.Info(); err != nil || within == 0 || time.Since(i.ModTime()) <= within {
			n++
		}
	}
	return n, err
}

// volumes returns the volumes that have references, or whose references cannot be read.
func (u mountRefs) volumes() (names []string, err error) {
	list, err := os.ReadDir(u.dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	for _, e := range list {
		if n, err := u.count(e.Name(), 0); err != nil || n > 0 {
			names = append(names, e.Name())
		}
	}
	return names, err
}

// machinesDir is the subdirectory of catalog.dir that holds the lease files.
const machinesDir = ".machines"

// leaseFile lists the volumes that a machine uses. The file's mtime is the time of the last renewal.
type leaseFile struct {
	Machine string   `json:"machine"`
	Volumes []string `json:"volumes"`
}

// leaseName returns the host name, and a file name that is unique to this host, boot and mount directory.
func leaseName(mounts string) (name, file string) {
	name, err := os.Hostname()
	if err != nil || name == "" {
		name = "unknown"
	}
	h := fnv.New32a()
	_, _ = io.WriteString(h, mounts) // never fails
	return name, fmt.Sprintf("%s-%s-%08x.json", url.PathEscape(name), bootID(), h.Sum32())
}

// writeLease replaces this machine's lease file and returns its mtime. Leases are compared only with the
// server's clock, so skew between the machines does not matter.
func (c *catalog) writeLease(ctx context.Context, volumes []string) (now time.Time, err error) {
	name, file := leaseName(c.mounts)
	slices.Sort(volumes)
	b, err := json.Marshal(leaseFile{name, volumes})
	if err != nil {
		return now, err
	}
	at := path.Join(c.dir, machinesDir, file)
	put := api.BatchOp{Op: "put", Path: at, Data: b}
	err = c.c.Batch(ctx, c.defaultVolume, put)
	if errors.Is(err, fsapi.NotExist) {
		if err = c.mkdir(ctx, c.defaultVolume, path.Dir(at)); err == nil {
			// Keep replaced leases out of the trash. If this fails, they merely stay there until they expire.
			_ = c.apply(ctx, c.defaultVolume, path.Dir(at), createOptions{policy: "trash=off"})
			err = c.c.Batch(ctx, c.defaultVolume, put)
		}
	}
	if err != nil {
		return now, err
	}
	m, err := c.c.Meta(ctx, c.defaultVolume, at)
	return m.Mtime, err
}

// otherLeaseHolders returns the other machines whose unexpired lease lists volume. now is the result of
// writeLease.
func (c *catalog) otherLeaseHolders(ctx context.Context, volume string, now time.Time) (names []string, err error) {
	dir := path.Join(c.dir, machinesDir)
	list, err := c.c.ListPage(ctx, c.defaultVolume, dir, client.Page{Limit: 10_000})
	if err != nil {
		return nil, err
	}
	_, own := leaseName(c.mounts)
	for i := range list.Entries {
		e := &list.Entries[i]
		if e.Name == own || e.Type != "file" {
			continue
		}
		if now.Sub(e.Mtime) > leaseDuration {
			// The lease has expired. If the machine is still running, its next renewal recreates the file.
			_ = c.remove(ctx, c.defaultVolume, path.Join(dir, e.Name))
			continue
		}
		f, err := c.readLease(ctx, path.Join(dir, e.Name))
		if err != nil && !errors.Is(err, fsapi.NotExist) {
			return nil, err
		}
		if slices.Contains(f.Volumes, volume) {
			names = append(names, f.Machine)
		}
	}
	return names, nil
}

func (c *catalog) readLease(ctx context.Context, p string) (f leaseFile, err error) {
	content, err := c.c.Open(ctx, c.defaultVolume, p)
	if err != nil {
		return f, err
	}
	defer content.Close()
	b, err := io.ReadAll(io.LimitReader(content, 1<<20))
	if err != nil {
		return f, err
	}
	err = json.Unmarshal(b, &f)
	return f, err
}
