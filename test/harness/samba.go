package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// ownSambaEnv marks the process that has the namespaces of OwnSamba.
const ownSambaEnv = "STRAKE_OWN_SAMBA"

// Samba skips a test that cannot serve a mount with Samba.
func Samba(t *testing.T) {
	t.Helper()
	Slow(t)
	FUSE(t)
	for _, p := range []string{"smbd", "smbclient", "smbpasswd"} {
		Tool(t, p)
	}
	out, err := exec.Command("smbd", "-b").Output()
	if err != nil {
		t.Fatal(err)
	}
	_, modules, _ := strings.Cut(string(out), "MODULESDIR: ")
	modules, _, _ = strings.Cut(modules, "\n")
	if _, err := os.Stat(filepath.Join(modules, "vfs", "fruit.so")); err != nil {
		Missing(t, "samba-vfs-modules")
	}
}

// OwnSamba runs the test again with its own network, processes, /etc and directories of Samba. It reports whether this is
// that run.
func OwnSamba(t *testing.T) bool {
	t.Helper()
	if os.Getenv(ownSambaEnv) != "" && os.Getpid() == 1 {
		return true
	}
	Samba(t)
	Root(t)
	if out, err := exec.Command("unshare", "--net", "--mount", "--pid", "--fork", "true").CombinedOutput(); err != nil {
		Missing(t, fmt.Sprintf("namespaces: %s", out))
	}
	const prepare = `set -e; ip link set lo up; cp -a /etc "$0/etc"; mount --bind "$0/etc" /etc
		umount -a -l -c -t fuse.strake || true # those of other tests may hang, and smbd calls statfs on every mount
		for d in /run /var/lib/samba /var/cache/samba /var/log; do mount -t tmpfs -o mode=755 none $d; done
		mkdir /run/samba /var/lib/samba/private /var/log/samba; exec "$@"`
	cmd := exec.CommandContext(t.Context(), "unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc",
		"sh", "-c", prepare, t.TempDir(), os.Args[0], "-test.v", "-test.timeout=5m", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), ownSambaEnv+"=1", "STRAKE_BIN="+Program(t))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	return false
}
