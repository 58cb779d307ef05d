//go:build linux

package model

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/api"
)

// mount is a FUSE mount: of the server itself, or with remote of 'strake mount --server' on
// another machine. It is mounted when it is first used.
type mount struct {
	w      *world
	volume string
	name   string
	remote bool
	key    func() (id, secret string) // of a user's remote mount; nil: it is the operator's
	host   *machine                   // that it is mounted on; nil: none, or it is remote
	client *process                   // that serves it; nil: none, or the server itself
}

func (m *mount) dir() string { return m.w.root + "/" + m.name }

// spoolsOf returns a directory outside the story's tmpfs, on which a mount would have no spool and sync at each close.
func spoolsOf(root string) string { return root + ".spools" }

// at mounts if necessary, and calls fn with the local path of p.
func (m *mount) at(p string, fn func(local string) error) error {
	if m.host == nil && m.client == nil {
		if err := m.attach(); err != nil {
			return violated("mount", "%s cannot be mounted: %v", m.name, err)
		}
	}
	return fn(m.dir() + p)
}

func (m *mount) attach() (err error) {
	if err := os.Mkdir(m.dir(), 0o755); err != nil && !errors.Is(err, os.ErrExist) { // a stat would wait for a parked mount
		return err
	}
	earlier := m.timesMounted()
	startClient := func(args ...string) (err error) {
		args = append(args, "-o", "spool="+spoolsOf(m.w.root)+"/"+m.name)
		cmd := exec.Command(m.w.program, append([]string{"mount", m.dir(), "--foreground", "--volume", m.volume}, args...)...)
		m.client, err = m.w.processes.start(cmd, m.dir()+".log")
		return err
	}
	switch front := m.w.front; {
	case m.key != nil: // on the server's machine, as a secret goes elsewhere only over TLS
		id, secret := m.key()
		m.host, err = m.w.leader()
		if err = errors.Join(err, os.WriteFile(m.dir()+".secret", []byte(secret), 0o600)); err == nil {
			err = m.host.inside(func() error {
				return startClient("--data", m.dir()+".data", "--server", "http://127.0.0.1:7420", "--user", id, "--secret-file", m.dir()+".secret")
			})
		}
	case m.remote:
		err = startClient("--data", m.dir()+".data", "--server", "http://"+front.address+":7420", "--token-file", m.w.root+"/token")
	case m.w.kind == cluster: // a voter's mount is a process that follows the leader
		m.host = front
		err = front.inside(func() error { return startClient("--data", front.data()) })
	default:
		m.host = front
		return post(front, "/v1/admin/mount", api.MountReq{Volume: m.volume, Dir: m.dir()})
	}
	if err != nil {
		return err
	}
	m.w.await(m.name+" is mounted", func() error {
		if err = m.mounted(); !m.client.running() {
			return nil
		}
		if m.timesMounted() == earlier { // the mount answers before its client has finished starting
			return errors.New("the client has not reported it")
		}
		return err
	})
	return err
}

// timesMounted returns how often the mount's clients have reported that they are ready.
func (m *mount) timesMounted() int {
	log, _ := os.ReadFile(m.dir() + ".log") // missing before the first client
	return strings.Count(string(log), "mounted at "+m.dir())
}

// mounted fails until the mount answers. The user has no .strake.
func (m *mount) mounted() error {
	var st unix.Statfs_t
	if err := unix.Statfs(m.dir(), &st); err != nil || st.Type == unix.FUSE_SUPER_MAGIC {
		return err
	}
	return errors.New("nothing is mounted there")
}

// detach takes the mount away. The client of a remote one first saves what it has written.
func (m *mount) detach() {
	m.client.end(syscall.SIGTERM)
	_ = unix.Unmount(m.dir(), unix.MNT_DETACH) // it is still there only after a kill
	m.host, m.client = nil, nil
}

// detach takes some mounts away.
func (w *world) detach(which func(*mount) bool) {
	if which(w.userMount) {
		w.userMount.detach()
	}
	if w.scene != nil {
		for _, c := range w.scene.credentials {
			if c.mount != nil && which(c.mount) {
				c.unmount()
			}
		}
	}
	for _, v := range w.volumes {
		for _, d := range v.doors {
			if m, ok := d.(*mount); ok && which(m) {
				m.detach()
			}
		}
	}
}

func (*mount) reaches(string) bool { return true }

func (m *mount) read(p string) (data []byte, err error) {
	err = m.at(p, func(local string) error {
		data, err = os.ReadFile(local)
		return err
	})
	return data, err
}

func (m *mount) list(dir string) (files []string, err error) {
	err = m.at("", func(root string) error {
		files, err = localDir(root).list(dir)
		return err
	})
	return files, err
}

// with calls fn with an open file, and syncs it if asked to.
func (m *mount) with(p string, flags int, sync bool, fn func(*os.File) error) error {
	return m.at(p, func(local string) error {
		f, err := os.OpenFile(local, flags, 0o644)
		if err != nil {
			return err
		}
		if err = fn(f); err == nil && sync {
			err = f.Sync()
		}
		return errors.Join(err, f.Close())
	})
}

func (m *mount) create(p string, data []byte, sync bool) error {
	return m.with(p, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, sync, func(f *os.File) error {
		_, err := f.Write(data)
		return err
	})
}

func (m *mount) patch(p string, off int, data []byte, sync bool) error {
	return m.with(p, os.O_WRONLY, sync, func(f *os.File) error {
		_, err := f.WriteAt(data, int64(off))
		return err
	})
}

func (m *mount) fsync(p string) error {
	return m.with(p, os.O_RDONLY, true, func(*os.File) error { return nil })
}

func (m *mount) truncate(p string, size int) error {
	return m.at(p, func(local string) error { return os.Truncate(local, int64(size)) })
}

func (m *mount) remove(p string) error { return m.at(p, unix.Unlink) }

func (m *mount) rename(from, to string) error {
	return m.at(from, func(local string) error { return unix.Rename(local, m.dir()+to) })
}

func (m *mount) link(from, to string) error {
	return m.at(from, func(local string) error { return os.Link(local, m.dir()+to) })
}

func (m *mount) chmod(p string, mode uint32) error {
	return m.at(p, func(local string) error { return unix.Chmod(local, mode) })
}

func (m *mount) setXattr(p, name, value string) error {
	return m.at(p, func(local string) error {
		if value == "" {
			return unix.Removexattr(local, name)
		}
		return unix.Setxattr(local, name, []byte(value), 0)
	})
}

func (m *mount) attributes(p string) (a attributes, err error) {
	err = m.at("", func(root string) error {
		a, err = localDir(root).attributes(p)
		return err
	})
	return a, err
}

func (m *mount) symlink(target, p string) error {
	return m.at(p, func(local string) error { return os.Symlink(target, local) })
}

func (m *mount) readlink(p string) (target string, err error) {
	err = m.at(p, func(local string) error {
		target, err = os.Readlink(local)
		return err
	})
	return target, err
}

// copy does as cp: io.Copy between files uses copy_file_range(2), which clones.
func (m *mount) copy(from, to string) error {
	return m.with(from, os.O_RDONLY, false, func(src *os.File) error {
		return m.with(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, true, func(dst *os.File) error {
			_, err := io.Copy(dst, src)
			return err
		})
	})
}

func (m *mount) open(p string) (h handle, err error) {
	err = m.at(p, func(local string) error {
		f, err := os.OpenFile(local, os.O_RDWR, 0)
		h = mountFile{f}
		return err
	})
	return h, err
}

type mountFile struct{ *os.File }

func (f mountFile) tryLock() (bool, error) {
	err := unix.FcntlFlock(f.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
	if errors.Is(err, unix.EAGAIN) {
		return false, nil
	}
	return err == nil, err
}

func (f mountFile) unlock() error {
	return unix.FcntlFlock(f.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_UNLCK})
}

func (f mountFile) size() (int, error) {
	n, err := f.Seek(0, io.SeekEnd)
	return int(n), err
}

func (f mountFile) readAt(off, n int) ([]byte, error) {
	b := make([]byte, n)
	n, err := f.ReadAt(b, int64(off))
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return b[:n], err
}

func (f mountFile) writeAt(off int, data []byte) error {
	_, err := f.WriteAt(data, int64(off))
	return err
}
