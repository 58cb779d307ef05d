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

// users remembers who uses which Docker volume on this machine, until that is started again.
// Each is a file, so that a killed plugin forgets nobody.
type users struct{ dir string }

// openUsers forgets those of before the machine was started.
func openUsers(dir string) (users, error) {
	u := users{filepath.Join(dir, boot())}
	list, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return u, err
	}
	for _, e := range list {
		if e.Name() != boot() {
			if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
				return u, err
			}
		}
	}
	return u, os.MkdirAll(u.dir, 0o700)
}

// boot names this run of the machine.
func boot() string {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(string(b))
}

func (u users) add(volume, id string) error {
	dir := filepath.Join(u.dir, volume)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, url.QueryEscape("id-"+id)), nil, 0o600)
}

func (u users) remove(volume, id string) error {
	err := os.Remove(filepath.Join(u.dir, volume, url.QueryEscape("id-"+id)))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

func (u users) forget(volume string) error { return os.RemoveAll(filepath.Join(u.dir, volume)) }

// count returns the number of a volume's users. Unless within is 0, it omits those known to be older than that.
func (u users) count(volume string, within time.Duration) (n int, err error) {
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

// volumes returns the volumes that have users, or whose users cannot be read.
func (u users) volumes() (names []string, err error) {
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

// machinesDir is the directory in catalog.dir with a file of each machine that uses volumes.
const machinesDir = ".machines"

// machineFile says what a machine uses.
type machineFile struct {
	Machine string   `json:"machine"`
	Volumes []string `json:"volumes"`
}

// machine names this machine, this run of it, and the plugin that has its mounts at a directory.
func machine(mounts string) (name, file string) {
	name, err := os.Hostname()
	if err != nil || name == "" {
		name = "unknown"
	}
	h := fnv.New32a()
	_, _ = io.WriteString(h, mounts) // never fails
	return name, fmt.Sprintf("%s-%s-%08x.json", url.PathEscape(name), boot(), h.Sum32())
}

// tell tells other machines which volumes this one uses. It gives the server's time, by which
// all are measured.
func (c *catalog) tell(ctx context.Context, volumes []string) (now time.Time, err error) {
	name, file := machine(c.mounts)
	slices.Sort(volumes)
	b, err := json.Marshal(machineFile{name, volumes})
	if err != nil {
		return now, err
	}
	at := path.Join(c.dir, machinesDir, file)
	put := api.BatchOp{Op: "put", Path: at, Data: b}
	err = c.c.Batch(ctx, c.home, put)
	if errors.Is(err, fsapi.NotExist) {
		if err = c.mkdir(ctx, c.home, path.Dir(at)); err == nil {
			// Nobody wants these back. With an older policy they are in the trash for a time.
			_ = c.apply(ctx, c.home, path.Dir(at), wish{policy: "trash=off"})
			err = c.c.Batch(ctx, c.home, put)
		}
	}
	if err != nil {
		return now, err
	}
	m, err := c.c.Meta(ctx, c.home, at)
	return m.Mtime, err
}

// elsewhere are the other machines that use a volume. now is what tell gave.
func (c *catalog) elsewhere(ctx context.Context, volume string, now time.Time) (names []string, err error) {
	dir := path.Join(c.dir, machinesDir)
	list, err := c.c.ListPage(ctx, c.home, dir, client.Page{Limit: 10_000})
	if err != nil {
		return nil, err
	}
	_, own := machine(c.mounts)
	for i := range list.Entries {
		e := &list.Entries[i]
		if e.Name == own || e.Type != "file" {
			continue
		}
		if now.Sub(e.Mtime) > expiry {
			// It was switched off. Should it still be there, it writes the file again.
			_ = c.remove(ctx, c.home, path.Join(dir, e.Name))
			continue
		}
		f, err := c.machine(ctx, path.Join(dir, e.Name))
		if err != nil && !errors.Is(err, fsapi.NotExist) {
			return nil, err
		}
		if slices.Contains(f.Volumes, volume) {
			names = append(names, f.Machine)
		}
	}
	return names, nil
}

func (c *catalog) machine(ctx context.Context, p string) (f machineFile, err error) {
	content, err := c.c.Open(ctx, c.home, p)
	if err != nil {
		return f, err
	}
	defer content.Close()
	b, err := io.ReadAll(io.LimitReader(content, 1<<20))
	if err != nil {
		return f, err
	}
	return f, json.Unmarshal(b, &f)
}
