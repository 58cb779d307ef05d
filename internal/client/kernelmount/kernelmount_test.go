package kernelmount

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// machine is one whose files are these, and whose user is root.
func machine(t *testing.T, files map[string]string) Machine {
	t.Helper()
	m := Machine{root: t.TempDir()}
	files["proc/sys/kernel/osrelease"] = "6.1.0\n"
	for name, content := range files {
		path := filepath.Join(m.root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return m
}

// Who cannot mount hears what is missing.
func TestCheck(t *testing.T) {
	const some = "nodev\tsysfs\n\text4\n"
	dep := "lib/modules/6.1.0/modules.dep"
	for name, c := range map[string]struct {
		files map[string]string
		uid   int
		want  string // of the error; "" is none
	}{
		"in the kernel":          {files: map[string]string{"proc/filesystems": some + "nodev\tnfs\n"}},
		"a module":               {files: map[string]string{"proc/filesystems": some, dep: "kernel/fs/nfs/nfs.ko.xz: kernel/net/sunrpc/sunrpc.ko.xz\n"}},
		"builtin":                {files: map[string]string{"proc/filesystems": some, "lib/modules/6.1.0/modules.builtin": "kernel/fs/nfs/nfs.ko\n"}},
		"the server's, not this": {files: map[string]string{"proc/filesystems": some, dep: "kernel/fs/nfsd/nfsd.ko: kernel/fs/nfs/nfs_acl.ko\n"}, want: "no NFS client"},
		"not root":               {files: map[string]string{"proc/filesystems": "nodev\tnfs\n"}, uid: 1000, want: "only root"},
		"no Linux":               {files: map[string]string{}, want: "only Linux"},
	} {
		t.Run(name, func(t *testing.T) {
			m := machine(t, c.files)
			m.uid = c.uid
			err := m.check(NFS)
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("%v, want %q", err, c.want)
			}
		})
	}
}

func TestPlan(t *testing.T) {
	with := map[string]string{"sbin/mount.nfs": "", "usr/sbin/rpc.statd": "", "run/rpcbind.sock": ""}
	for name, c := range map[string]struct {
		files map[string]string
		t     Target
		want  string
		notes int
	}{
		"nfs": {
			with, Target{Via: NFS, Host: "nas", Port: 2049, Path: "/media", Dir: "/mnt/a b", Locks: true, Options: "vers=3,ro"},
			"mount -t nfs -o vers=3,proto=tcp,port=2049,mountproto=tcp,mountport=2049,hard,ro nas:/media '/mnt/a b'", 0,
		},
		"nfs without a lock manager": {
			with, Target{Via: NFS, Host: "::1", Port: 1, Dir: "/mnt", Options: "nfsvers=3"},
			"mount -t nfs -o vers=3,proto=tcp,port=1,mountproto=tcp,mountport=1,hard,nolock '[::1]:/' /mnt", 1,
		},
		"nfs without its helper": {
			map[string]string{}, Target{Via: NFS, Host: "10.0.0.1", Port: 1, Dir: "/mnt", Locks: true, Options: "vers=3"},
			"mount -i -t nfs -o vers=3,proto=tcp,port=1,mountproto=tcp,mountport=1,hard,addr=10.0.0.1,nolock 10.0.0.1:/ /mnt", 1,
		},
		"nfs 4": {
			with, Target{Via: NFS, Host: "nas", Port: 2049, Path: "/media", Dir: "/mnt", Options: "ro"},
			"mount -t nfs -o vers=4.2,proto=tcp,port=2049,hard,ro nas:/media /mnt", 0,
		},
		"nfs 4 with nothing installed": {
			map[string]string{}, Target{Via: NFS, Host: "10.0.0.1", Port: 1, Dir: "/mnt", Apart: true},
			"mount -i -t nfs -o vers=4.2,proto=tcp,port=1,hard,addr=10.0.0.1,nosharecache 10.0.0.1:/ /mnt", 0,
		},
		"9p": {
			with, Target{Via: NineP, Host: "10.0.0.1", Port: 564, Path: "a", Dir: "/mnt"},
			"mount -t 9p -o trans=tcp,port=564,privport,version=9p2000.L,access=client,posixacl,cache=mmap,msize=1048576,aname=/a 10.0.0.1 /mnt", 0,
		},
		"9p by a socket": {
			with, Target{Via: NineP, Socket: "/run/9p.sock", Dir: "/mnt"},
			"mount -t 9p -o trans=unix,version=9p2000.L,access=client,posixacl,cache=mmap,msize=1048576,aname=/ /run/9p.sock /mnt", 0,
		},
	} {
		t.Run(name, func(t *testing.T) {
			p, err := machine(t, c.files).Plan(t.Context(), c.t)
			if got := p.Command(); got != c.want || len(p.Notes) != c.notes || err != nil {
				t.Errorf("%s\nwant %s\n%q, %v", got, c.want, p.Notes, err)
			}
		})
	}
	for _, bad := range []Target{{Via: "smb"}, {Via: NineP, Host: "10.0.0.1", Path: "a,access=any"}, {Via: NFS, Host: "-o"}} {
		if _, err := machine(t, with).Plan(t.Context(), bad); !errors.Is(err, fsapi.Invalid) {
			t.Errorf("%+v: %v", bad, err)
		}
	}
}

func TestPlanMacOS(t *testing.T) {
	mac := Machine{root: t.TempDir(), system: macOS}
	p, err := mac.Plan(t.Context(), Target{Via: NFS, Host: "nas", Port: 2049, Path: "/media", Dir: "/Volumes/media", Options: "ro"})
	if got, want := p.Command(), "mount -t nfs -o vers=3,tcp,port=2049,mountport=2049,resvport,hard,nfc,rsize=1048576,wsize=1048576,locallocks,ro nas:/media /Volumes/media"; got != want || err != nil {
		t.Errorf("%s\nwant %s\n%v", got, want, err)
	}
	p, err = mac.Plan(t.Context(), Target{Via: NFS, Host: "nas", Port: 2049, Dir: "/m", Options: "vers=4.1"})
	if got, want := p.Command(), "mount -t nfs -o tcp,port=2049,resvport,hard,nfc,rsize=1048576,wsize=1048576,vers=4.1 nas:/ /m"; got != want || err != nil {
		t.Errorf("%s\nwant %s\n%v", got, want, err)
	}
	for _, version := range []string{"vers=4.2", "nfsvers=4.0", "vers=4"} {
		if _, err := mac.Plan(t.Context(), Target{Via: NFS, Host: "nas", Port: 2049, Options: version}); !errors.Is(err, fsapi.Invalid) {
			t.Errorf("%s on macOS: %v", version, err)
		}
	}
	if _, err := mac.Plan(t.Context(), Target{Via: NineP, Host: "nas", Port: 564}); !errors.Is(err, fsapi.NotSupported) {
		t.Errorf("9P on macOS: %v", err)
	}
	mac.uid = 501
	if err := mac.check(NFS); !errors.Is(err, fsapi.NotPermitted) {
		t.Errorf("not root: %v", err)
	}
}

func TestFstab(t *testing.T) {
	p := Plan{Type: NFS, Source: "nas:/my files", Dir: "/mnt", Options: "hard"}
	if got, want := p.Fstab(), `nas:/my\040files /mnt nfs hard,_netdev,nofail 0 0`; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

func TestMounted(t *testing.T) {
	m := machine(t, map[string]string{"proc/self/mounts": "/dev/sda /srv ext4 rw 0 0\nnas:/ /srv nfs rw 0 0\nnas:/ /srv/a\\040b 9p rw 0 0\nnas:/ /new nfs4 rw 0 0\n"})
	for dir, want := range map[string]string{"/srv": "nfs", "/srv/a b": "9p", "/srv/a": "", "/new": "nfs"} {
		if got := m.Mounted(dir); got != want {
			t.Errorf("%s: %q, want %q", dir, got, want)
		}
	}
}
