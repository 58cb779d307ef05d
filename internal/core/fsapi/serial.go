package fsapi

import "time"

// MaxSerial bounds the inode numbers that clients see (Ino.Serial), so that JavaScript's doubles represent them exactly.
const MaxSerial = 1<<53 - 1

// MaxIno is the highest inode number that a volume allocates. Serial leaves numbers up to it unchanged.
const MaxIno Ino = 1<<51 - 1

// SnapshotShift is how many low bits of a snapshot's Ino hold the inode's number in the volume. The bits between them
// and those of FirstSnapshotIno identify the snapshot.
const SnapshotShift = 41

// The ranges of serial numbers outside the live volume.
const (
	virtualSerial  = 1 << 51 // the virtual tree
	snapshotSerial = 1 << 52 // the trees of snapshots
)

// Serial returns the inode number that clients see: st_ino of stat(2), and "ino" in JSON. It is at most MaxSerial. A
// file has the same serial in every snapshot, so that a backup program recognizes files that it has saved. The live
// file has another, since its content may differ.
//
// A mount per snapshot, with its own device number, would make serials unique. But users would have to unmount those
// first, other mount namespaces would lack them, and there may be thousands.
func (i Ino) Serial() uint64 {
	switch {
	case i >= FirstSnapshotIno:
		return snapshotSerial | uint64(i)&(1<<SnapshotShift-1)
	case i >= FirstVirtualIno:
		return virtualSerial | uint64(i-FirstVirtualIno)
	}
	return uint64(i)
}

// versionBits are those of a serial number between SnapshotShift and
// snapshotSerial.
const versionBits = 52 - SnapshotShift

// Serial is Ino.Serial, except that the number of a hard-linked file in a snapshot also depends on its ctime. Otherwise
// cp -a, tar and rsync -H, when copying several snapshots, would link different versions of the file together.
func (a *Attr) Serial() uint64 {
	n := a.Ino.Serial()
	if a.Ino < FirstSnapshotIno || a.Nlink < 2 || a.Type == TypeDirectory {
		return n
	}
	return n | hashCtime(a.Ctime)<<SnapshotShift
}

// hashCtime hashes t to versionBits bits.
func hashCtime(t time.Time) uint64 {
	const odd = 0x9e3779b97f4a7c15 // 2^64 by the golden ratio, which spreads neighbours
	return (uint64(t.Unix())*1e9 + uint64(t.Nanosecond())) * odd >> (64 - versionBits)
}
