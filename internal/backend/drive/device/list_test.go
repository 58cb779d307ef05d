package device

import (
	"slices"
	"testing"
)

func TestList(t *testing.T) {
	h := files(t, map[string]string{
		"proc/self/mountinfo": `22 1 8:1 / / rw - ext4 /dev/sda1 rw
23 22 8:2 / /boot/efi rw - vfat /dev/sda2 rw
24 22 7:0 / /mnt/image ro - squashfs /dev/loop0 ro
25 22 0:30 / /run rw - tmpfs tmpfs rw
26 25 8:17 / /run/media/anna/stick rw - exfat /dev/sdb1 rw
27 22 0:40 / /mnt/nas rw - autofs systemd-1 rw
28 27 0:41 / /mnt/nas rw - nfs4 nas:/export rw
29 22 0:42 / /srv/strake rw - fuse.strake strake rw
30 22 0:43 / /tank rw - zfs tank rw
`,
		"sys/devices/pci/ata1/block/sda/removable": "0\n", "sys/block/sda": "->sys/devices/pci/ata1/block/sda",
		"sys/devices/pci/usb2/block/sdb/removable": "0\n", "sys/block/sdb": "->sys/devices/pci/usb2/block/sdb",
	})
	want := []FileSystem{
		{"/", "/dev/sda1", "ext4", false}, {"/mnt/nas", "nas:/export", "nfs4", true}, {"/run/media/anna/stick", "/dev/sdb1", "exfat", false}, {"/tank", "tank", "zfs", false},
	}
	if got := h.list(); !slices.Equal(got, want) {
		t.Errorf("%v", got)
	}
	if h.removable("sda") || !h.removable("sda+sdb") || h.removable("0:41") {
		t.Error("only sdb is removable")
	}
	if !Overlap("sda+sdb", "sdb") || Overlap("sda", "sdaa") || Overlap("", "") {
		t.Error("disks overlap only if they have one in common")
	}
}
