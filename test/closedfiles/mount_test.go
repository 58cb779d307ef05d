//go:build linux

package closedfiles

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/api"
)

type mountKind string

const (
	ownMount     mountKind = "own"     // strake serve --mount, on a single server or on each node
	remoteMount  mountKind = "mount"   // strake mount --server
	noSpoolMount mountKind = "nospool" // the same on a machine whose disk is read-only
	laptopMount  mountKind = "connect" // strake connect
	memberMount  mountKind = "member"  // strake mount --user, under a quota
	dockerMount  mountKind = "docker"  // of client/fusemount, which the CSI driver uses too

	observerMount mountKind = "observer" // strake mount --server, deferring nothing
)

var allKinds = []mountKind{ownMount, remoteMount, noSpoolMount, laptopMount, memberMount, dockerMount}

// mount is a machine with a mount.
type mount struct {
	*machine
	site *site
	kind mountKind
	work string // the local path of workDir
	key  string // the access key of a member
}

func (s *site) addClient(kind mountKind, program string) *mount {
	m := &mount{machine: s.addMachine(string(kind), program), site: s, kind: kind}
	switch kind {
	case noSpoolMount:
		for _, dir := range []string{m.Path("state"), m.data()} {
			must(s.t, os.Mkdir(dir, 0o700))
			must(s.t, unix.Mount("none", dir, "tmpfs", unix.MS_RDONLY, ""))
		}
	case memberMount:
		leader := s.leader()
		key := runJSON[api.UserCreated](leader.machine, "user", "create", "member", "--uid", fmt.Sprint(userID), "--gid", fmt.Sprint(groupID), "--policy", "readwrite").Key
		leader.run("quota", "set", workDir, "--bytes", "1TiB")
		m.key = key.ID
		must(s.t, os.WriteFile(m.Path("secret"), []byte(key.Secret), 0o600))
	case laptopMount:
		leader := s.leader()
		m.run("connect", runJSON[api.PairingCode](leader.machine, "pair", "admin").Code, leader.address, "--no-login", "--dir", m.mountPoint())
		m.run("umount", m.mountPoint()) // start mounts in the foreground, which has a log
	}
	m.start()
	return m
}

func (m *mount) mountPoint() string { return m.Path("mnt") }

// admitsOthers reports whether a user who is not root can reach the mount.
func (m *mount) admitsOthers() bool { return m.kind != laptopMount && m.kind != memberMount }

// checkOwner checks that a file belongs to the owner of the sources. A member's mount shows that as its local user, root.
func (m *mount) checkOwner(info fs.FileInfo) error {
	uid, gid := uint32(userID), uint32(groupID)
	if m.kind == memberMount {
		uid, gid = 0, 0
	}
	if st := info.Sys().(*syscall.Stat_t); st.Uid != uid || st.Gid != gid {
		return fmt.Errorf("the owner is %d:%d, want %d:%d", st.Uid, st.Gid, uid, gid)
	}
	return nil
}

// start starts the machine's server, mount or plugin as at boot, and waits for the mount.
func (m *mount) start() {
	m.boot()
	m.awaitMount()
}

func (m *mount) boot() {
	detachBelow(m.mountPoint())
	switch m.kind {
	case ownMount:
		m.launch("serve", "--config", m.Path("strake.toml"), "--mount", m.mountPoint())
	case remoteMount, noSpoolMount:
		m.launch(append([]string{"mount", m.mountPoint(), "--foreground"}, m.site.serverFlags()...)...)
	case memberMount:
		m.launch(append([]string{"mount", m.mountPoint(), "--foreground", "--user", m.key, "--secret-file", m.Path("secret")}, m.site.addressFlags()...)...)
	case observerMount:
		m.launch(append([]string{"mount", m.mountPoint(), "--foreground", "-o", "nodirleases"}, m.site.serverFlags()...)...)
	case laptopMount:
		m.launch("connect", "--foreground")
	case dockerMount:
		detachBelow(m.containerDir())
		m.launch(append([]string{"docker", "--name", m.Name, "--via", "fuse", "--socket", m.Path("docker.sock"), "--mounts", m.mountPoint()}, m.site.serverFlags()...)...)
	}
}

func (m *mount) awaitMount() {
	if m.kind == ownMount {
		must(m.t, m.process.Ready())
	}
	if m.kind == dockerMount {
		m.startContainer()
		return
	}
	m.work = m.mountPoint() + workDir
	must(m.t, m.process.Await(func() error {
		var st unix.Statfs_t
		if err := unix.Statfs(m.mountPoint(), &st); err != nil || st.Type == unix.FUSE_SUPER_MAGIC {
			return err
		}
		return errors.New("nothing is mounted")
	}))
}

// startContainer does what Docker does for a container: it asks the plugin for the volume, and makes a bind mount of that.
func (m *mount) startContainer() {
	must(m.t, m.process.Await(func() error {
		_, err := m.callPlugin("Create")
		return err
	}))
	volume, err := m.callPlugin("Mount")
	must(m.t, err)
	m.work = m.containerDir()
	must(m.t, os.MkdirAll(m.work, 0o755))
	must(m.t, unix.Mount(volume, m.work, "", unix.MS_BIND, ""))
}

func (m *mount) containerDir() string { return m.Path("container") }

// callPlugin makes a call of Docker's about a volume that shows workDir.
func (m *mount) callPlugin(call string) (mountPoint string, err error) {
	c := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", m.Path("docker.sock"))
	}}}
	resp, err := c.Post("http://plugin/VolumeDriver."+call, "application/json", strings.NewReader(`{"Name": "work", "ID": "1", "Opts": {"path": "`+workDir+`"}}`))
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	var reply struct{ Mountpoint, Err string }
	if err := json.NewDecoder(resp.Body).Decode(&reply); err != nil {
		return "", err
	}
	if reply.Err != "" {
		return "", errors.New(reply.Err)
	}
	return reply.Mountpoint, nil
}

func (m *mount) unmount() (err error) {
	if m.kind == dockerMount {
		detachBelow(m.containerDir())
		_, err = m.callPlugin("Unmount")
	} else {
		_, err = m.try("umount", m.mountPoint())
	}
	return err
}
