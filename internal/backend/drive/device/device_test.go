package device

import (
	"os"
	"path/filepath"
	"testing"
)

// files makes a system's files below a directory; a name that ends with a slash is a
// directory, a text that begins with "->" a symlink.
func files(t *testing.T, list map[string]string) host {
	t.Helper()
	h := host{root: t.TempDir(), zpool: func(string) []string { return nil }}
	for name, text := range list {
		at := filepath.Join(h.root, name)
		if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
			t.Fatal(err)
		}
		var err error
		if len(text) > 2 && text[:2] == "->" {
			err = os.Symlink(filepath.Join(h.root, text[2:]), at)
		} else {
			err = os.WriteFile(at, []byte(text), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return h
}

const mountTable = `22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
30 22 8:2 / /no-such/one rw - ext4 /dev/sda2 rw
31 22 8:17 / /no-such/two rw - xfs /dev/sdb1 rw
32 22 253:0 / /no-such/lv rw - xfs /dev/mapper/lv rw
33 22 0:40 / /no-such/z\040a rw - zfs tank/a rw
34 22 0:41 / /no-such/zb rw - zfs tank/b rw
35 22 0:50 / /no-such/ram rw - tmpfs tmpfs rw
`

func TestOf(t *testing.T) {
	h := files(t, map[string]string{
		"proc/self/mountinfo":                    mountTable,
		"sys/devices/a/block/sda/sda1/partition": "1", "sys/devices/a/block/sda/sda2/partition": "2",
		"sys/devices/b/block/sdb/sdb1/partition": "1", "sys/devices/b/block/sdb/sdb2/partition": "2",
		"sys/devices/virtual/block/dm-0/slaves/sdb2": "->sys/devices/b/block/sdb/sdb2",
		"sys/dev/block/8:1":                          "->sys/devices/a/block/sda/sda1", "sys/dev/block/8:2": "->sys/devices/a/block/sda/sda2",
		"sys/dev/block/8:17": "->sys/devices/b/block/sdb/sdb1", "sys/dev/block/253:0": "->sys/devices/virtual/block/dm-0",
	})
	for path, want := range map[string]Place{
		"/no-such/other":    {FS: "8:1", Disk: "sda", Mount: "/"},
		"/no-such/one/x":    {FS: "8:2", Disk: "sda", Mount: "/no-such/one"},
		"/no-such/onetwo":   {FS: "8:1", Disk: "sda", Mount: "/"},
		"/no-such/two":      {FS: "8:17", Disk: "sdb", Mount: "/no-such/two"},
		"/no-such/lv/x":     {FS: "253:0", Disk: "sdb", Mount: "/no-such/lv"},
		"/no-such/z a/x":    {FS: "zfs tank", Disk: "zfs tank", Unknown: true, Mount: "/no-such/z a"},
		"/no-such/zb":       {FS: "zfs tank", Disk: "zfs tank", Unknown: true, Mount: "/no-such/zb"},
		"/no-such/ram/a/b/": {FS: "0:50", Disk: "0:50", Mount: "/no-such/ram"},
	} {
		if got := h.of(path); got != want {
			t.Errorf("%s is on %+v, want %+v", path, got, want)
		}
	}
	if p := Of(t.TempDir()); p.FS == "" || p.Disk == "" {
		t.Errorf("nothing is known of a directory: %+v", p)
	}
}

func TestMissing(t *testing.T) {
	h := files(t, map[string]string{
		"proc/self/mountinfo": mountTable,
		"etc/fstab":           "# disks\nUUID=1 / ext4 defaults 0 1\nUUID=2 /no-such/one ext4 defaults 0 2\nLABEL=x /no-such/away\\040disk xfs nofail 0 2\nUUID=3 none swap sw 0 0\n",
	})
	for path, want := range map[string]string{
		"/no-such/one/x": "", "/no-such/away disk/x/y": "/no-such/away disk", "/no-such/away disk": "/no-such/away disk", "/no-such/away diskette": "", "/x": "",
	} {
		if got := h.missing(path); got != want {
			t.Errorf("%s lacks a mount at %q, want %q", path, got, want)
		}
	}
}
