package fsapi

import (
	"testing"
	"time"
)

// TestSerial gives every kind of inode at the ends of its range a number that a
// double keeps and that no other has.
func TestSerial(t *testing.T) {
	in := func(snapshot, ino Ino) Ino { return FirstSnapshotIno | snapshot<<SnapshotShift | ino }
	const last = 1<<SnapshotShift - 1
	seen := map[uint64]Ino{}
	for _, i := range []Ino{RootIno, 16, last, MaxIno, FirstVirtualIno, FirstVirtualIno + 1, FirstVirtualIno + 1000, in(1, RootIno), in(1, 16), in(1, last)} {
		n := i.Serial()
		if n > MaxSerial || uint64(float64(n)) != n {
			t.Errorf("inode %#x is shown as %#x", uint64(i), n)
		}
		if was, ok := seen[n]; ok {
			t.Errorf("inodes %#x and %#x are both shown as %#x", uint64(was), uint64(i), n)
		}
		seen[n] = i
	}
	if a, b := in(1, 16).Serial(), in(1<<21-1, 16).Serial(); a != b {
		t.Errorf("one inode is %#x and %#x in two snapshots", a, b)
	}
}

// TestSerialOfLinks keeps versions of a file with several names apart.
func TestSerialOfLinks(t *testing.T) {
	at := func(snapshot Ino, links uint32, ctime int64) uint64 {
		a := Attr{Ino: FirstSnapshotIno | snapshot<<SnapshotShift | 16, Type: TypeRegular, Nlink: links, Ctime: time.Unix(1e9, ctime)}
		return a.Serial()
	}
	if at(1, 2, 5) != at(2, 2, 5) {
		t.Error("a file that did not change has two numbers")
	}
	if at(1, 2, 5) == at(2, 2, 6) {
		t.Error("two versions of a file with two names have one number")
	}
	if at(1, 1, 5) != at(2, 1, 6) {
		t.Error("two versions of a file with one name have two numbers")
	}
	if at(1, 2, 5) > MaxSerial {
		t.Error("a number is too large")
	}
}
