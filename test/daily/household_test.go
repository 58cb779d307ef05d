//go:build linux

package daily

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
)

const (
	ownerID  = 1500 // the uid and gid of the server
	guestID  = 1600 // the uid that the default ACL names
	password = "correct horse"

	restURL = "http://127.0.0.1:7420"
	s3URL   = "http://127.0.0.1:7421"
	davURL  = "http://127.0.0.1:7422"

	// With allow_other the test itself can look into the mount.
	configuration = "[fuse]\nallow_other = true\n[s3]\nlisten = '127.0.0.1:7421'\n[webdav]\nlisten = '127.0.0.1:7422'\n"
)

var asOwner = &syscall.Credential{Uid: ownerID, Gid: ownerID}

// person is somebody who works with the files.
type person struct {
	name, home string
	token      string // "": they have a password
	key        api.AccessKey
	mount      string // on their own computer
}

// household is a server that an ordinary user runs.
type household struct {
	program, dir, mount  string
	server               *harness.Process
	owner, admin, member person
	sources              map[string]bool
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, name, content string) {
	t.Helper()
	must(t, errors.Join(os.WriteFile(name, []byte(content), 0o644), os.Chmod(name, 0o644)))
}

// newHome makes the owner's account, in the run that harness.OwnSamba has made.
func newHome(t *testing.T) *household {
	harness.Tool(t, "fusermount3")
	h := &household{program: "/run/home/strake", dir: "/run/home", mount: "/run/home/files", sources: map[string]bool{}}
	// Distributions let everybody open /dev/fuse.
	h.shell(t, "/run", nil, []string{
		"mknod -m 666 fuse c 10 229", "mount --bind fuse /dev/fuse", "echo user_allow_other >/etc/fuse.conf",
		fmt.Sprintf("echo owner:x:%d:%[1]d::/run/home:/bin/sh >>/etc/passwd", ownerID),
		"install -d -o owner home home/files", "install " + harness.Program(t) + " " + h.program,
	})
	write(t, h.dir+"/strake.toml", configuration)
	write(t, h.dir+"/password", password)
	return h
}

func (h *household) serve(t *testing.T) {
	h.server = harness.Serve(t, h.command("serve", "--config", h.dir+"/strake.toml", "--listen", "127.0.0.1:7420", "--mount", h.mount))
}

// newHousehold starts the server, with the people, the places and Samba.
func newHousehold(t *testing.T) *household {
	harness.Tool(t, "setfacl")
	h := newHome(t)
	h.serve(t)
	write(t, "/etc/samba/smb.conf", "[global]\nserver role = standalone server\ndisable netbios = yes\nload printers = no\n")
	smbd := exec.Command("smbd", "--foreground", "--no-process-group")
	smbd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	must(t, smbd.Start()) // it ends with the namespace
	follower := harness.Start(t, exec.Command(h.program, "--data", h.dir+"/data", "samba", "enable", "--foreground"))
	harness.Until(t, "the share", func() bool { return strings.Contains(follower.Output(), "People open") })

	token, err := os.ReadFile(h.dir + "/data/token")
	must(t, err)
	h.owner = person{name: "admin", home: "/documents", token: strings.TrimSpace(string(token))}
	h.admin, h.member = person{name: "anna", home: "/home/anna"}, person{name: "ben", home: "/home/ben"}
	h.addPerson(t, "anna", "--admin")
	h.addPerson(t, "ben", "--quota", "1GB")
	h.run(t, "mkdir", h.owner.home)
	for _, p := range places[1:] {
		h.run(t, "folder", "share", p.path, "--everybody", "--write", "--create")
	}
	h.run(t, "quota", "set", "/inbox", "--bytes", "1GB")
	h.shell(t, h.mount, asOwner, []string{fmt.Sprintf("setfacl -m u:%d:rwx,d:u:%[1]d:rwx inbox", guestID)})
	for _, who := range []*person{&h.owner, &h.admin, &h.member} {
		must(t, json.Unmarshal(h.run(t, "--json", "access-key", "create", who.name), &who.key))
	}
	for _, who := range []*person{&h.admin, &h.member} {
		who.mount = "/run/" + who.name
		must(t, os.Mkdir(who.mount, 0o755))
		cmd := exec.Command(h.program, "mount", who.mount, "--foreground", "--server", restURL, "--user", who.name, "--secret-file", h.dir+"/password")
		cmd.Env = append(os.Environ(), "XDG_STATE_HOME="+who.mount+"-state", "XDG_DATA_HOME="+who.mount+"-state")
		harness.Start(t, cmd)
	}
	for _, who := range []*person{&h.admin, &h.member} {
		harness.Eventually(t, who.name+" connects", func() error {
			if _, err := os.Stat(who.mount + who.home); err != nil {
				return err
			}
			return smbclient(who, "ls").Run()
		})
	}
	h.owner.name = "owner"
	return h
}

func (h *household) addPerson(t *testing.T, name string, flags ...string) {
	h.run(t, append([]string{"user", "create", "--person", name, "--password-file", h.dir + "/password"}, flags...)...)
}

// command is a command of the owner.
func (h *household) command(args ...string) *exec.Cmd {
	cmd := exec.Command(h.program, append([]string{"--data", h.dir + "/data"}, args...)...)
	cmd.Dir, cmd.Env = h.dir, append(os.Environ(), "HOME="+h.dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: asOwner}
	return cmd
}

func (h *household) run(t *testing.T, args ...string) []byte {
	t.Helper()
	var stderr strings.Builder
	cmd := h.command(args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("strake %s: %v\n%s%s", strings.Join(args, " "), err, out, &stderr)
	}
	return out
}

// shell runs commands in dir. as is nil for root.
func (h *household) shell(t *testing.T, dir string, as *syscall.Credential, commands []string) {
	t.Helper()
	cmd := exec.Command("sh", "-e")
	cmd.Stdin = strings.NewReader("umask 022; cd " + dir + "\n" + strings.Join(commands, "\n"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: as}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("in %s: %v\n%s", dir, err, out)
	}
}

// observe describes what is below dir in the server's mount, by path. S3 removes a directory with its last file, so a
// missing one counts as empty.
func (h *household) observe(t *testing.T, dir string) map[string]string {
	t.Helper()
	found, top := map[string]string{}, h.mount+dir
	must(t, filepath.WalkDir(top, func(name string, d fs.DirEntry, err error) error {
		if name == top && (err == nil || errors.Is(err, fs.ErrNotExist)) {
			return nil
		}
		var st unix.Stat_t
		if err := errors.Join(err, unix.Lstat(name, &st)); err != nil {
			return err
		}
		rights := fmt.Sprintf("%o", st.Mode&0o7777)
		if namesGuest(t, name, "system.posix_acl_access") {
			rights += " +guest"
		}
		links, content := 1, []byte(nil)
		if !d.IsDir() {
			links = int(st.Nlink)
			content, err = os.ReadFile(name)
		} else if namesGuest(t, name, "system.posix_acl_default") {
			rights += " +default"
		}
		found[name[len(h.mount):]] = description(st.Uid, st.Gid, rights, links, string(content))
		return err
	}))
	return found
}

// namesGuest reports whether an ACL has the entry that /inbox hands down.
func namesGuest(t *testing.T, name, xattr string) bool {
	value := make([]byte, 256)
	n, err := unix.Lgetxattr(name, xattr, value)
	if errors.Is(err, unix.ENODATA) {
		return false
	}
	must(t, err)
	acl, err := vfs.ParseACL(value[:n])
	must(t, err)
	return slices.Contains(acl, vfs.ACLEntry{Tag: vfs.ACLUser, ID: guestID, Perm: 7})
}
