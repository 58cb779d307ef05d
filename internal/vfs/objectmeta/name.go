package objectmeta

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// NullVersion is the id of a version that was written while versioning was not enabled.
const NullVersion = "null"

// orderLen is the length of the sort prefix of a version's name.
const orderLen = 16

// versionOrder returns the sort prefix for a version created at a time. It sorts before the name newest, which may be
// "", even if clocks disagree.
func versionOrder(at time.Time, newest string) string {
	n := uint64(math.MaxInt64 - max(at.UnixNano(), 0))
	if m, ok := orderOf(newest); ok && m > 0 {
		n = min(n, m-1)
	}
	return fmt.Sprintf("%016x", n)
}

// orderOf parses the sort prefix of a name.
func orderOf(name string) (order uint64, ok bool) {
	order, err := strconv.ParseUint(name[:min(len(name), orderLen)], 16, 64)
	return order, err == nil
}

// SortsBefore reports whether NewVersionName could have returned name if it had known newest.
func SortsBefore(name, newest string) bool {
	n, _ := orderOf(name)
	m, ok := orderOf(newest)
	return !ok || n < m
}

// IsAlias reports whether s is the name of a version whose id is a different string.
func IsAlias(s string) bool {
	_, ok := orderOf(s)
	return ok && len(s) > orderLen && (s[orderLen] == '.' || s[orderLen:] == NullVersion)
}

// NewVersionName names a new version, or a null version, so that it sorts before newest: the name of the key's newest
// version, or "".
func NewVersionName(at time.Time, newest string, null bool) string {
	if null {
		return versionOrder(at, newest) + NullVersion
	}
	var random [8]byte
	rand.Read(random[:])
	return versionOrder(at, newest) + hex.EncodeToString(random[:])
}

// ImportableID reports whether id is safe in a file name, and unescaped in XML and headers.
func ImportableID(id string) bool {
	const allowed = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ._-+="
	return id != "" && len(id) <= 200 && strings.Trim(id, allowed) == ""
}

// NameForID is NewVersionName for a version that already has an ImportableID.
func NameForID(at time.Time, newest, id string) string {
	switch {
	case id == NullVersion:
		return NewVersionName(at, newest, true)
	case isNativeID(id) && (newest == "" || id < newest):
		return id
	}
	return versionOrder(at, newest) + "." + id
}

// isImported reports whether name is from NameForID and has another server's kind of id.
func isImported(name string) bool {
	order, id, _ := strings.Cut(name, ".")
	return len(order) == orderLen && isNativeID(order+order) && ImportableID(id) && id != NullVersion && !isNativeID(id)
}

// VersionID returns the id in a version's name. For "" it returns NullVersion.
func VersionID(name string) string {
	if _, id, ok := strings.Cut(name, "."); ok {
		return id
	}
	if name == "" || strings.HasSuffix(name, NullVersion) {
		return NullVersion
	}
	return name
}

// derivedID returns a deterministic id for seed that sorts like name.
func derivedID(name, seed string) string {
	sum := sha256.Sum256([]byte(seed))
	return fmt.Sprintf("%.*s%x", orderLen, name, sum[:8])
}

// isNativeID reports whether id has the format of NewVersionName.
func isNativeID(id string) bool {
	return len(id) == 2*orderLen && strings.Trim(id, "0123456789abcdef") == ""
}

// DeletedDirRdev is the Rdev that marks a directory as deleted, and kept only for the versions in it, in the bucket with
// that inode number. It depends on the bucket, so that a copy of the directory elsewhere is an ordinary one.
func DeletedDirRdev(bucket uint64) uint32 { return uint32(bucket) | 1<<31 }
