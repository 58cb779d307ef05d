package mountinfo

import (
	"reflect"
	"testing"
)

func TestALaterMountMayBeBeneath(t *testing.T) {
	stack, parent := Stack(parse(`1 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw
30 31 0:40 / /mnt rw - tmpfs old rw
31 1 0:41 / /mnt rw - tmpfs new rw
`), "/mnt")
	if len(stack) != 2 || stack[0].Source != "old" || stack[1].Source != "new" || parent.At != "/" {
		t.Errorf("got %+v on %+v", stack, parent)
	}
}

func TestTheUppermostMountIsSeen(t *testing.T) {
	table := parse(`30 1 0:40 / /mnt/a\040b rw - tmpfs  rw
31 30 0:41 /sub /mnt/a\040b ro,nosuid shared:7 master:2 - fuse.strake strake:v rw,user_id=0
cut short
`)
	want := []Mount{
		{ID: "30", Parent: "1", Dev: "0:40", Root: "/", At: "/mnt/a b", Flags: []string{"rw"}, Type: "tmpfs", Super: []string{"rw"}},
		{ID: "31", Parent: "30", Shared: "7", Dev: "0:41", Root: "/sub", At: "/mnt/a b", Flags: []string{"ro", "nosuid"}, Type: "fuse.strake", Source: "strake:v", Super: []string{"rw", "user_id=0"}},
	}
	if !reflect.DeepEqual(table, want) {
		t.Fatalf("got %+v, want %+v", table, want)
	}
	if m, ok := At(table, "/mnt/a b"); !ok || m.Dev != "0:41" {
		t.Errorf("at the directory: %+v, %v", m, ok)
	}
	if m, ok := At(table, "/mnt"); ok {
		t.Errorf("above it: %+v", m)
	}
}
