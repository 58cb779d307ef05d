package volumepath

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

var (
	errHung    = errors.New("does not respond")
	errForeign = errors.New("shows no volume that this command reaches")
)

// probeTimeout is longer than a mount needs to find a new leader.
const probeTimeout = 15 * time.Second

// probe returns fn(local), with a timeout in case the file system hangs. After a timeout the call is abandoned,
// and later probes of the same mount fail at once.
func probe[T any](ctx context.Context, r *Resolver, local string, fn func(string) T) (none T, err error) {
	at := r.mountOf(local).At
	if !r.hung[at] {
		done := make(chan T, 1)
		go func() { done <- fn(local) }()
		select {
		case v := <-done:
			return v, nil
		case <-ctx.Done():
			return none, ctx.Err()
		case <-time.After(probeTimeout):
			r.hung[at] = true
		}
	}
	return none, fsapi.Errorf(fsapi.IO, "the mount at %s %w: %s", at, errHung, fromTop)
}

// workingDir returns the current directory without symlinks. Unlike os.Getwd, it does not block on a hung mount
// on Linux. If the directory no longer has a path, it returns $PWD and false.
func workingDir() (dir string, ok bool) {
	dir, err := syscall.Getwd()
	if err != nil {
		return os.Getenv("PWD"), false
	}
	return withoutFirmlink(dir), true
}

// withoutFirmlink strips the prefix of the macOS data volume, under which user directories have a second path.
func withoutFirmlink(p string) string {
	if rest, ok := strings.CutPrefix(p, "/System/Volumes/Data/"); ok {
		return "/" + rest
	}
	return p
}

func isWorkingDir(dir string) bool {
	named, _ := os.Stat(dir) // SameFile is false for nil
	current, _ := os.Stat(".")
	return os.SameFile(named, current)
}

func existsLocally(p string) bool { _, err := os.Lstat(p); return err == nil }

// mountOf returns the mount that holds a local path; zero if the table lacks it.
func (r *Resolver) mountOf(local string) mountinfo.Mount {
	for ; ; local = path.Dir(local) {
		if m, ok := mountinfo.At(r.mounts, local); ok || local == path.Dir(local) {
			return m
		}
	}
}

// belowStrake reports whether dir is at or below a Strake mount point, even if another file system is mounted in
// between.
func (r *Resolver) belowStrake(dir string) bool {
	return slices.ContainsFunc(r.mounts, func(m mountinfo.Mount) bool { return m.Strake() && strings.HasPrefix(dir+"/", m.At+"/") })
}

func mayShowVolume(m mountinfo.Mount) bool {
	return m.Strake() || m.Type == "nfs" || m.Type == "nfs4" || m.Type == "9p"
}

// locate translates a clean local path to a volume and a path in it. It returns the zero Target if the path is
// not in a mounted volume, and errForeign if it is in a Strake mount that this command's server does not serve.
func (r *Resolver) locate(ctx context.Context, local string) (_ Target, err error) {
	m := r.mountOf(local)
	if !mayShowVolume(m) {
		return Target{}, nil
	}
	root, known := r.roots[m.At]
	if !known {
		if root, err = r.identify(ctx, m); err != nil {
			return Target{}, err
		}
		r.roots[m.At] = root
	}
	if root.Path != "" {
		return Target{root.Volume, path.Join(root.Path, strings.TrimPrefix(local, m.At))}, nil
	}
	if !m.Strake() {
		if strake, err := probe(ctx, r, path.Join(m.At, ".strake/snapshots"), existsLocally); !strake {
			return Target{}, err
		}
	}
	return Target{}, fsapi.Errorf(fsapi.Invalid, "the mount at %s %w: choose its server with --server or --data, or %s", m.At, errForeign, fromTop)
}

// stamp identifies a directory by timestamps that programs cannot set. Inode numbers would not do, because they
// repeat in every volume.
type stamp struct {
	birth  time.Time // zero if the kernel or the protocol lacks it
	change time.Time
	err    error
}

func (s stamp) matches(m *api.Meta) bool {
	return s.birth.Equal(m.Btime) || s.birth.IsZero() && s.change.Equal(m.Ctime)
}

// identify returns the server's directory that is mounted at m, or the zero Target if there is none. It compares
// the stamp of the mount point with each candidate on the server. The mount table is not enough, because the
// source is free text and a server has many addresses.
func (r *Resolver) identify(ctx context.Context, m mountinfo.Mount) (Target, error) {
	me, err := client.Invoke(ctx, r.client(), apiv1.Me, api.Empty{})
	if err != nil && !isHidden(err) {
		return Target{}, err
	}
	var last stamp
	var failed error // a volume that is down must not hide the others
	for range 20 {   // without a birth time, a concurrent change causes a mismatch, so retry until ctime is stable
		s, err := probe(ctx, r, m.At, stampOf)
		switch {
		case err != nil:
			return Target{}, err
		case s.err != nil && m.Strake():
			return Target{}, fsapi.Errorf(fsapi.IO, "cannot read the mount at %s (%w): %s", m.At, s.err, fromTop)
		case s.err != nil || s.change.Equal(last.change) || !last.birth.IsZero():
			return Target{}, failed
		}
		last = s
		found := false
		for _, t := range candidates(m, me.Volumes, r.volume) {
			meta, err := r.client().Stat(ctx, t.Volume, t.Path)
			if err == nil && s.matches(&meta) {
				if r.volume == "" && slices.Index(me.Volumes, t.Volume) == 0 {
					t.Volume = ""
				}
				return t, nil
			} else if !isHidden(err) {
				found, failed = true, cmp.Or(failed, err)
			}
		}
		if !found {
			return Target{}, nil
		}
	}
	return Target{}, fsapi.Errorf(fsapi.Busy, "%s changes too fast to tell which volume it shows: try again, or %s", m.At, fromTop)
}

// candidates returns the directories that may be mounted at m, the most likely first. volumes starts with the
// default volume, and is empty if the caller may not list volumes.
func candidates(m mountinfo.Mount, volumes []string, named string) (list []Target) {
	if len(volumes) == 0 {
		volumes = []string{named}
	}
	if m.Strake() {
		if _, volume, ok := strings.Cut(m.Source, "/"); ok && !strings.Contains(volume, "/") { // SERVER/VOLUME, unless fsname was set
			list = append(list, Target{volume, m.Root})
		}
		for _, volume := range volumes {
			list = append(list, Target{volume, m.Root})
		}
		return list
	}
	_, export, _ := strings.Cut(m.Source, ":/")
	for _, option := range m.Super {
		if name, ok := strings.CutPrefix(option, "aname="); ok {
			export = mountinfo.Unescape(name)
		}
	}
	export = path.Join("/", export, m.Root) // a path in the default volume, or /VOLUME/PATH
	list = append(list, Target{volumes[0], export})
	if volume, rest, _ := strings.Cut(export[1:], "/"); slices.Contains(volumes, volume) {
		list = append(list, Target{volume, "/" + rest})
	}
	return list
}
