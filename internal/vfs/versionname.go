package vfs

import (
	"crypto/md5" //nolint:gosec // it tells states apart, and keeps no secret
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// The names and extended attributes in which buckets are stored. Package door/s3 describes the layout.
const (
	S3Prefix     = ".s3~"                // begins every reserved name
	SelfName     = S3Prefix + "self"     // the object whose key is the path of its directory
	VersionsName = S3Prefix + "versions" // the directory with the noncurrent versions of the keys beside it
	UploadsName  = S3Prefix + "uploads"  // the directory with the parts of uploads
	S3TempPrefix = S3Prefix + "tmp-"     // begins the name of an object that is being received

	BucketXattr = "user.s3.bucket" // the settings of a bucket
	ObjectXattr = "user.s3.object" // the record of an object
	KeyXattr    = "user.s3.name"   // the part of a key that a hashed name stands for
)

// NullVersion is the id of a version that was written while its bucket kept none.
const NullVersion = "null"

// NoContent is the stamp of a record that describes no content: a mount wrote the file.
const NoContent = 1

// orderLen is the length of the sort prefix of a version's name.
const orderLen = 16

// versionOrder returns the sort prefix for a version created at a time; later versions sort first. Even if clocks are
// wrong, it sorts before newest, the name of the key's newest version, if any.
func versionOrder(at time.Time, newest string) string {
	n := uint64(math.MaxInt64 - max(at.UnixNano(), 0))
	if m, err := strconv.ParseUint(newest[:min(len(newest), orderLen)], 16, 64); err == nil && m > 0 {
		n = min(n, m-1)
	}
	return fmt.Sprintf("%016x", n)
}

// NewVersionName names a version that is made at a time, so that it sorts before newest, the name
// of the key's newest version ("": none). null asks for the null version.
func NewVersionName(at time.Time, newest string, null bool) string {
	if null {
		return versionOrder(at, newest) + NullVersion
	}
	var more [8]byte
	rand.Read(more[:])
	return versionOrder(at, newest) + hex.EncodeToString(more[:])
}

// ImportableID reports whether a version id of another server can be kept: it becomes part of a name,
// and is sent in XML and headers as it is.
func ImportableID(id string) bool {
	const allowed = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ._-+="
	return id != "" && len(id) <= 200 && strings.Trim(id, allowed) == ""
}

// ImportedVersionName is NewVersionName for a version that has an ImportableID already.
func ImportedVersionName(at time.Time, newest, id string) string {
	switch {
	case id == NullVersion:
		return NewVersionName(at, newest, true)
	case isNativeID(id) && (newest == "" || id < newest):
		return id
	}
	return versionOrder(at, newest) + "." + id
}

// isImportedName reports whether a name is from ImportedVersionName and has a foreign id.
func isImportedName(name string) bool {
	order, id, _ := strings.Cut(name, ".")
	return len(order) == orderLen && isNativeID(order+order) && ImportableID(id) && id != NullVersion && !isNativeID(id)
}

// VersionID returns the S3 version id for a version's name, and NullVersion for "".
func VersionID(name string) string {
	if _, id, ok := strings.Cut(name, "."); ok {
		return id
	}
	if name == "" || strings.HasSuffix(name, NullVersion) {
		return NullVersion
	}
	return name
}

// derivedID returns an id with the sort prefix of name and a hash of text.
func derivedID(name, text string) string {
	sum := sha256.Sum256([]byte(text))
	return fmt.Sprintf("%.*s%x", orderLen, name, sum[:8])
}

// VersionIDs gives the noncurrent versions of one key their ids. The zero value is ready.
type VersionIDs struct{ null bool }

// Next returns the id of the next name, newest first. Of several null versions, which earlier releases kept, only the
// first is NullVersion.
func (v *VersionIDs) Next(name string) string {
	id := VersionID(name)
	switch {
	case id != NullVersion:
	case v.null:
		return derivedID(name, name)
	default:
		v.null = true
	}
	return id
}

// ImplicitMarkerName names the delete marker that a key has when it has no file, and its newest
// noncurrent version, of this name and creation time, is no marker.
func ImplicitMarkerName(newest string, created time.Time) string {
	return derivedID(versionOrder(created, newest), newest)
}

// Noncurrent calls fn for the noncurrent versions of a key, newest first, until it returns false.
type Noncurrent func(fn func(id, name string, a *fsapi.Attr) bool) error

// IdentifyVersion returns a unique id for a key's current version, and the name that it gets when it becomes
// noncurrent. recorded is the name in its record. It reads only the newest noncurrent version, unless a mount or an
// earlier release put the file there.
func IdentifyVersion(a *fsapi.Attr, recorded string, each Noncurrent) (unique, keepAs string, err error) {
	id := VersionID(recorded)
	own := id // its name, if that sorts first
	if isImportedName(recorded) {
		own = recorded
	} else if id != NullVersion && !isNativeID(id) { // anybody can write a record, and the id becomes part of a path
		id = derivedID(versionOrder(a.Btime, ""), id)
		own = id
	}
	newest, taken := "", map[string]bool{}
	err = each(func(oldID, name string, old *fsapi.Attr) bool {
		if newest == "" {
			newest = name
			if id != NullVersion && own < newest { // no id sorts before its name
				return false
			}
		}
		if old.Ino != a.Ino || old.Nlink > 1 { // else it is the file itself, replaced meanwhile
			taken[oldID] = true
		}
		return true
	})
	for try := 0; taken[id]; try++ {
		id = derivedID(versionOrder(a.Btime, ""), fmt.Sprint(a.Ino, try))
		own = id
	}
	switch first := versionOrder(a.Btime, newest); {
	case id == NullVersion:
		return id, first + NullVersion, err
	case newest == "" || own < newest:
		return id, own, err
	default:
		return id, first + "." + id, err
	}
}

// isNativeID reports whether an id is like those of NewVersionName.
func isNativeID(id string) bool {
	return len(id) == 2*orderLen && strings.Trim(id, "0123456789abcdef") == ""
}

// DerivedETag is the S3 entity tag, without quotes, of a file whose record has none for its content.
func DerivedETag(a *fsapi.Attr) string {
	content := int64(a.ContentVersion())
	if a.Skew == 0 { // as an earlier release left it, whose tag stays
		content = a.Mtime.UnixNano()
	}
	h := md5.Sum(fmt.Appendf(nil, "%d %d %d", a.Ino, a.Size, content)) //nolint:gosec // as above
	return hex.EncodeToString(h[:]) + "-1"                             // as of an upload in parts: nobody takes it for the MD5 of the content
}
