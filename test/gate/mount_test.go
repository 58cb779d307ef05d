//go:build linux

package gate

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// mountClient is a user of a FUSE mount at dir.
type mountClient struct {
	dir string
	uid uint32
}

func connectLocalMount(r *rig, who *identity) (client, error) {
	if who.within != nil {
		return nil, errNoSuchClient
	}
	return mountClient{dir: r.localMount(), uid: who.uid}, nil
}

// connectRemoteMount runs 'strake mount --server'. Root uses it, so every refusal is the server's.
func connectRemoteMount(r *rig, who *identity) (client, error) {
	dir := r.root + "/" + r.unique("remote")
	args, secret := []string{"--token-file", dir + ".secret"}, who.secret
	switch {
	case who.by == byKey:
		args = []string{"--user", who.id, "--secret-file", dir + ".secret"}
	case who.by == byNothing:
		secret = "strake-NOSUCHTOKEN"
	case who.readOnly:
		args = append(args, "-o", "ro")
	}
	r.must(errors.Join(os.Mkdir(dir, 0o755), os.WriteFile(dir+".secret", []byte(secret), 0o600)))
	cmd := exec.Command(r.program, append([]string{"mount", dir, "--foreground", "--data", dir + ".data", "--server", restURL, "--volume=" + prefix("")}, args...)...)
	var said bytes.Buffer
	cmd.Stderr = &said
	r.must(cmd.Start())
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	for r.mounts()[dir] == "" {
		select {
		case err := <-ended:
			return nil, fmt.Errorf("strake mount: %w: %s", err, said.Bytes())
		case <-time.After(5 * time.Millisecond):
		}
	}
	return mountClient{dir: dir}, nil
}

// at calls fn as the user, with the local name of a path.
func (m mountClient) at(p string, fn func(local string) error) error {
	runtime.LockOSThread() // the file system uid is the thread's
	defer runtime.UnlockOSThread()
	become := func(id int) error { return errors.Join(unix.Setfsgid(id), unix.Setfsuid(id)) }
	if err := become(int(m.uid)); err != nil {
		return err
	}
	return errors.Join(fn(m.dir+p), become(0))
}

func (m mountClient) between(from, to string, fn func(from, to string) error) error {
	return m.at(to, func(to string) error { return m.at(from, func(from string) error { return fn(from, to) }) })
}

func (m mountClient) open(p string, flags int) (f *os.File, err error) {
	err = m.at(p, func(local string) error {
		f, err = os.OpenFile(local, flags, 0o644)
		return err
	})
	return f, err
}

func (m mountClient) download(p string) (io.ReadCloser, error) { return m.open(p, os.O_RDONLY) }

func (m mountClient) read(p string) (data []byte, err error) {
	err = m.at(p, func(local string) error {
		data, err = os.ReadFile(local)
		return err
	})
	return data, err
}

func (m mountClient) list(dir string) (text []byte, err error) {
	err = m.at(dir, func(local string) error {
		entries, err := os.ReadDir(local)
		for _, e := range entries {
			text = append(text, e.Name()+"\n"...)
		}
		return err
	})
	return text, err
}

// begin opens a file, and returns the function that writes, syncs and closes it.
func (m mountClient) begin(p string, flags int, data []byte) (func() error, error) {
	f, err := m.open(p, os.O_WRONLY|flags)
	return func() error {
		return m.at(p, func(string) error {
			_, err := f.Write(data)
			return errors.Join(err, f.Sync(), f.Close())
		})
	}, err
}

func finished(finish func() error, err error) error {
	if err != nil {
		return err
	}
	return finish()
}

func (m mountClient) upload(p string, data []byte) (func() error, error) {
	return m.begin(p, os.O_CREATE|os.O_TRUNC, data)
}

func (m mountClient) put(p string, data []byte) error   { return finished(m.upload(p, data)) }
func (m mountClient) patch(p string, data []byte) error { return finished(m.begin(p, 0, data)) }
func (m mountClient) remove(p string) error             { return m.at(p, unix.Unlink) }
func (m mountClient) removeTree(dir string) error       { return m.at(dir, os.RemoveAll) }
func (m mountClient) rename(from, to string) error      { return m.between(from, to, unix.Rename) }
func (m mountClient) link(from, to string) error        { return m.between(from, to, os.Link) }
func (m mountClient) annotate(p, text string) error     { return m.setxattr(p, "user.note", text) }

func (m mountClient) mkdir(p string) error {
	return m.at(p, func(local string) error { return os.Mkdir(local, 0o755) })
}

func (m mountClient) symlink(target, p string) error {
	return m.at(p, func(local string) error { return os.Symlink(target, local) })
}

// copy does as cp: io.Copy between files uses copy_file_range(2), which the server answers with a clone.
func (m mountClient) copy(from, to string) error {
	return m.between(from, to, func(from, to string) error {
		src, err := os.Open(from)
		if err != nil {
			return err
		}
		defer src.Close()
		dst, err := os.Create(to)
		if err != nil {
			return err
		}
		_, err = io.Copy(dst, src)
		return errors.Join(err, dst.Sync(), dst.Close())
	})
}

func (m mountClient) setxattr(p, name, value string) error {
	return m.at(p, func(local string) error { return unix.Setxattr(local, name, []byte(value), 0) })
}

func (m mountClient) removexattr(p, name string) error {
	return m.at(p, func(local string) error { return unix.Removexattr(local, name) })
}
