package kernelmount

import (
	"bufio"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// Machine inspects the local system for the prerequisites of a mount: kernel modules, helpers and privileges.
type Machine struct {
	root   string // prefix of the system files that it reads; "/" except in tests
	uid    int    // effective user ID
	system string // as runtime.GOOS; "" is Linux
}

// This returns the Machine for the current system and user.
func This() Machine { return Machine{root: "/", uid: os.Geteuid(), system: runtime.GOOS} }

// read returns the content of a system file, or "" if it cannot be read.
func (m Machine) read(path string) string {
	b, _ := os.ReadFile(filepath.Join(m.root, path))
	return string(b)
}

func (m Machine) has(path string) bool {
	_, err := os.Stat(filepath.Join(m.root, path))
	return err == nil
}

// helper reports whether a helper program, such as mount.nfs, is installed.
func (m Machine) helper(name string) bool {
	return m.has("sbin/"+name) || m.has("usr/sbin/"+name)
}

// release returns the kernel release, as uname -r prints it.
func (m Machine) release() string { return strings.TrimSpace(m.read("proc/sys/kernel/osrelease")) }

// supports reports whether the kernel has a file system type, or can load it.
func (m Machine) supports(fstype string) bool {
	for line := range strings.Lines(m.read("proc/filesystems")) {
		if f := strings.Fields(line); len(f) > 0 && f[len(f)-1] == fstype {
			return true
		}
	}
	return m.module(fstype)
}

// module reports whether the running kernel has the named module, loadable or built in.
func (m Machine) module(name string) bool {
	dir := filepath.Join("lib/modules", m.release())
	for _, list := range []string{"modules.dep", "modules.builtin"} {
		for line := range strings.Lines(m.read(filepath.Join(dir, list))) {
			path, _, _ := strings.Cut(strings.TrimSpace(line), ":")
			if file, _, _ := strings.Cut(filepath.Base(path), "."); file == name {
				return true
			}
		}
	}
	return false
}

// check verifies the prerequisites of a mount. It returns fsapi.NotSupported if the kernel lacks the client, and
// fsapi.NotPermitted if the user is not root. The error includes the remedy.
func (m Machine) check(via string) error {
	if m.system == macOS {
		if m.uid != 0 {
			return fsapi.Errorf(fsapi.NotPermitted, "the server accepts requests only from root: use sudo, or --print to see the command")
		}
		return nil
	}
	if !m.has("proc/filesystems") {
		return fsapi.Errorf(fsapi.NotSupported, "only Linux can mount in this way; the documentation has the commands of other systems")
	}
	if !m.supports(via) {
		what := map[string]string{NFS: "NFS", NineP: "9P"}[via]
		return fsapi.Errorf(fsapi.NotSupported, "this kernel (%s) has no %s client, and no module %s: install the package with all modules of your kernel "+
			"(Debian: linux-image-amd64 in place of a cloud kernel; Ubuntu: linux-modules-extra-%[1]s; Fedora: kernel-modules-extra), "+
			"or mount with another --via", m.release(), what, via)
	}
	if m.uid != 0 {
		return fsapi.Errorf(fsapi.NotPermitted, "only root can mount by the kernel: use sudo, or --print to see the command")
	}
	return nil
}

// canUseNLM reports whether an NFSv3 mount can take locks on the server. That needs rpc.statd, which notifies
// each side when the other restarts, and rpcbind, through which rpc.statd is found.
func (m Machine) canUseNLM() bool {
	return m.helper("mount.nfs") && m.helper("rpc.statd") && m.has("run/rpcbind.sock")
}

// Mounted returns the type of the file system mounted at dir, or "" if there is none. All NFS versions are
// reported as NFS. It does not access dir, which would hang if the server is unreachable.
func (m Machine) Mounted(dir string) (fstype string) {
	if parent, err := filepath.EvalSymlinks(filepath.Dir(dir)); err == nil {
		dir = filepath.Join(parent, filepath.Base(dir))
	}
	if m.system == macOS {
		at, _ := mountinfo.At(mountinfo.Table("self"), dir)
		return at.Type
	}
	lines := bufio.NewScanner(strings.NewReader(m.read("proc/self/mounts")))
	for lines.Scan() {
		if f := strings.Fields(lines.Text()); len(f) > 2 && mountinfo.Unescape(f[1]) == dir {
			fstype = f[2] // the last one is on top
		}
	}
	if IsNFS(fstype) {
		return NFS
	}
	return fstype
}

// escape encodes s as a field of fstab(5).
func escape(s string) string {
	return strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`).Replace(s)
}
