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

// Machine is what a machine offers to those who mount.
type Machine struct {
	root   string // of its files
	uid    int    // who mounts
	system string // as runtime.GOOS; "" is Linux
}

// This is the machine that the program runs on, for its user.
func This() Machine { return Machine{root: "/", uid: os.Geteuid(), system: runtime.GOOS} }

// read is the content of a file; "" where there is none.
func (m Machine) read(path string) string {
	b, _ := os.ReadFile(filepath.Join(m.root, path)) // none is no such thing
	return string(b)
}

func (m Machine) has(path string) bool {
	_, err := os.Stat(filepath.Join(m.root, path))
	return err == nil
}

// helper reports whether mount(8) finds a program of its own for a type of file system.
func (m Machine) helper(name string) bool {
	return m.has("sbin/"+name) || m.has("usr/sbin/"+name)
}

// release is that of the running kernel, as uname -r has it.
func (m Machine) release() string { return strings.TrimSpace(m.read("proc/sys/kernel/osrelease")) }

// knows reports whether the kernel has a file system, or can load it.
func (m Machine) knows(fstype string) bool {
	for line := range strings.Lines(m.read("proc/filesystems")) {
		if f := strings.Fields(line); len(f) > 0 && f[len(f)-1] == fstype {
			return true
		}
	}
	return m.module(fstype)
}

// module reports whether there is a module of the running kernel, be it a part of it.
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

// check says what is missing for a mount, and how to get it: fsapi.NotSupported, or
// fsapi.NotPermitted for one who is not the superuser.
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
	if !m.knows(via) {
		what := map[string]string{NFS: "NFS", NineP: "9P"}[via]
		return fsapi.Errorf(fsapi.NotSupported, "this kernel (%s) has no %s client, and no module %s: install the package with all modules of your kernel "+
			"(Debian: linux-image-amd64 in place of a cloud kernel; Ubuntu: linux-modules-extra-%[1]s; Fedora: kernel-modules-extra), or mount with another --via", m.release(), what, via)
	}
	if m.uid != 0 {
		return fsapi.Errorf(fsapi.NotPermitted, "only root can mount by the kernel: use sudo, or --print to see the command")
	}
	return nil
}

// locker reports whether the client can hold locks that the server knows of: for NFS 3
// that takes rpc.statd, which tells both sides of a restart, and rpcbind, by which it is
// found.
func (m Machine) locker() bool {
	return m.helper("mount.nfs") && m.helper("rpc.statd") && m.has("run/rpcbind.sock")
}

// Mounted is the type of the file system that is mounted at a directory; "": none is.
// It is NFS for all versions. It does not touch the directory, whose server may be away.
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

// escape writes a field of fstab(5).
func escape(s string) string {
	return strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`).Replace(s)
}
