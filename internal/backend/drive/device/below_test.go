package device

import "testing"

const zpoolStatus = `  pool: tank
 state: ONLINE
config:

	NAME           STATE     READ WRITE CKSUM
	tank           ONLINE       0     0     0
	  mirror-0     ONLINE       0     0     0
	    /dev/sdb1  ONLINE       0     0     0
	    /dev/sdc   ONLINE       0     0     0
	cache
	  /dev/sda     ONLINE       0     0     0

errors: No known data errors
`

func TestDisksBelowOtherLayers(t *testing.T) {
	mounted := resolve("/tmp/no-such")
	h := files(t, map[string]string{
		"proc/self/mountinfo": `1 1 8:0 / / rw - ext4 /dev/sda rw
2 1 0:30 / /no-such/btrfs rw - btrfs /dev/sdc rw
3 1 8:17 / /no-such/b rw - ext4 /dev/sdb1 rw
4 1 253:0 / /no-such/lv rw - ext4 /dev/mapper/lv rw
5 1 0:31 / /no-such/merged rw - fuse.mergerfs a:b rw
6 1 0:32 / /no-such/overlay rw - overlay overlay rw,lowerdir=/x,upperdir=/no-such/b/up,workdir=/w
7 1 0:33 / /no-such/container rw - overlay overlay rw,upperdir=/of/the/host
8 1 7:0 / /no-such/loop rw - ext4 /dev/loop0 rw
9 1 7:1 / /no-such/trial rw - ext4 /dev/loop1 rw
10 1 0:34 / /no-such/zfs rw - zfs tank/a rw
11 1 0:35 / /no-such/fuse rw - fuse.shfs shfs rw
12 1 0:36 / /no-such/self rw - fuse /no-such/self rw
13 1 7:2 / /no-such/nested rw - ext4 /dev/loop2 rw
14 1 8:17 / ` + mounted + ` rw - ext4 /dev/sdb1 rw
`,
		mounted + "/disk.img": "", "sys/d/loop2/loop/backing_file": mounted + "/disk.img\n", "sys/dev/block/7:2": "->sys/d/loop2",
		"no-such/a/f": "", "no-such/b/up/f": "", "no-such/self/f": "",
		"sys/d/sda/size": "", "sys/d/sdb/sdb1/partition": "1", "sys/d/sdc/size": "",
		"sys/d/dm-0/slaves/md0": "->sys/d/md0", "sys/d/md0/slaves/sda": "->sys/d/sda", "sys/d/md0/slaves/sdc": "->sys/d/sdc",
		"sys/d/loop0/loop/backing_file": "/no-such/b/disk.img\n", "sys/d/loop1/loop/backing_file": resolve("/tmp/disk.img") + "\n",
		"sys/fs/btrfs/id/devices/sdc": "->sys/d/sdc", "sys/fs/btrfs/id/devices/sdb1": "->sys/d/sdb/sdb1",
		"sys/class/block/sda": "->sys/d/sda", "sys/class/block/sdb1": "->sys/d/sdb/sdb1", "sys/class/block/sdc": "->sys/d/sdc",
		"sys/dev/block/8:0": "->sys/d/sda", "sys/dev/block/8:17": "->sys/d/sdb/sdb1", "sys/dev/block/253:0": "->sys/d/dm-0",
		"sys/dev/block/7:0": "->sys/d/loop0", "sys/dev/block/7:1": "->sys/d/loop1",
	})
	h.zpool = func(string) []string { return zpoolDevices(zpoolStatus) }
	h.branches = func(string) []string { return []string{"/no-such/a", "/no-such/b"} }
	for dir, want := range map[string]Place{
		"btrfs": {Disk: "sdb+sdc"}, "lv": {Disk: "sda+sdc"}, "merged": {Disk: "sda+sdb"}, "zfs": {Disk: "sdb+sdc"},
		"overlay": {Disk: "sdb"}, "loop": {Disk: "sdb"}, "trial": {Disk: "loop1", Image: true}, "nested": {Disk: "sdb"},
		"container": {Disk: "0:33", Unknown: true}, "fuse": {Disk: "0:35", Unknown: true}, "self": {Disk: "0:36", Unknown: true},
	} {
		got := h.of("/no-such/" + dir)
		if got.FS, got.Mount = "", ""; got != want {
			t.Errorf("%s is on %+v, want %+v", dir, got, want)
		}
	}
}
