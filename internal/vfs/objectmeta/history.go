package objectmeta

import (
	"fmt"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Version is one version of a key, as of the time it was read.
type Version struct {
	Attr   fsapi.Attr
	Record Record
	ID     string // as clients know it
	// Name is the file name in history, which sorts newest first. For the current version it is the name that it
	// would get there, once History.Identify has set it.
	Name       string
	Noncurrent bool
	// HiddenVersion is set for an implicit delete marker, which has no file. It is the newest stored version.
	HiddenVersion *Version
}

// ETag returns the version's ETag without quotes.
func (v *Version) ETag() string { return v.Record.ETagOf(&v.Attr) }

// Size returns the version's size in bytes, as clients see it.
func (v *Version) Size() int64 { return v.Record.SizeOf(&v.Attr) }

// IsPreserved reports whether the current version v enters history when a new version replaces it. null means that the
// new one is the null version, of which a key has only one. v may be nil.
func (v *Version) IsPreserved(null bool) bool {
	return v != nil && !v.Record.IsFolder && (!null || v.ID != NullVersion)
}

// History reads the directory with the noncurrent versions of one key. It calls fn for the names greater than after, in
// order, until fn returns false. If records is set it passes each file's vfs.ObjectXattr.
type History func(after string, records bool, fn func(e fsapi.Dirent, record []byte) bool) error

// scan calls fn for the stored versions, newest first. Earlier releases could leave several null versions: all but the
// first get a derived id.
func (h History) scan(records bool, fn func(*Version) bool) error {
	seenNull := false
	return h("", records, func(e fsapi.Dirent, record []byte) bool {
		id := VersionID(e.Name)
		if id == NullVersion && seenNull {
			id = derivedID(e.Name, e.Name)
		}
		seenNull = seenNull || id == NullVersion
		return fn(&Version{Attr: e.Attr, Record: Parse(record), ID: id, Name: e.Name, Noncurrent: true})
	})
}

// Each calls fn for the noncurrent versions, newest first, until fn returns false. deleted means that the key has no
// current version; the first one is then always a delete marker.
func (h History) Each(deleted bool, fn func(*Version) bool) error {
	return h.scan(true, func(v *Version) bool {
		if deleted && !v.Record.IsDeleteMarker && !fn(implicitMarker(v)) {
			return false
		}
		deleted = false
		return fn(v)
	})
}

// implicitMarker returns the delete marker of a key whose file a mount has removed. The time of the removal is unknown,
// so the marker has the time at which newest became noncurrent.
func implicitMarker(newest *Version) *Version {
	name := derivedID(versionOrder(newest.Attr.Btime, newest.Name), newest.Name)
	v := NewMarker(name, newest.Attr.Ctime, Record{})
	v.HiddenVersion = newest
	return v
}

// Newest returns the first version of Each, or nil.
func (h History) Newest(deleted bool) (newest *Version, err error) {
	err = h.Each(deleted, func(v *Version) bool { newest = v; return false })
	return newest, err
}

// Find returns the version of Each that has an id, or nil. It scans the history only if no file is named by the id.
func (h History) Find(deleted bool, id string) (*Version, error) {
	if deleted {
		if v, err := h.Newest(true); err != nil || v == nil || v.ID == id {
			return v, err
		}
	}
	if isNativeID(id) {
		if v, err := h.load(id, id); err != nil || v != nil {
			return v, err
		}
	}
	name := ""
	err := h.scan(false, func(v *Version) bool {
		if v.ID == id {
			name = v.Name
		}
		return name == ""
	})
	if err != nil || name == "" {
		return nil, err
	}
	return h.load(name, id)
}

// load returns the stored version with a name, or nil.
func (h History) load(name, id string) (v *Version, err error) {
	err = h(name[:len(name)-1], true, func(e fsapi.Dirent, record []byte) bool {
		if e.Name == name {
			v = &Version{Attr: e.Attr, Record: Parse(record), ID: id, Name: name, Noncurrent: true}
		}
		return e.Name < name
	})
	return v, err
}

// Identify gives the current version v an ID that no other version has, and a Name that sorts before theirs. It reads
// one name, unless v is the null version or a mount or an earlier release put the file there.
func (h History) Identify(v *Version) error {
	a, id := &v.Attr, VersionID(v.Record.Version)
	name := id // used if it sorts first
	if isImported(v.Record.Version) {
		name = v.Record.Version
	} else if id != NullVersion && !isNativeID(id) { // anybody can write a record, and the id becomes part of a path
		id = derivedID(versionOrder(a.Btime, ""), id)
		name = id
	}
	newest, taken := "", map[string]bool{}
	err := h.scan(false, func(old *Version) bool {
		if newest == "" {
			newest = old.Name
			if id != NullVersion && name < newest { // no id sorts before its name
				return false
			}
		}
		if old.Attr.Ino != a.Ino || old.Attr.Nlink > 1 { // else it is v itself, replaced since it was read
			taken[old.ID] = true
		}
		return true
	})
	for try := 0; taken[id]; try++ {
		id = derivedID(versionOrder(a.Btime, ""), fmt.Sprint(a.Ino, try))
		name = id
	}
	switch first := versionOrder(a.Btime, newest); {
	case id == NullVersion:
		name = first + NullVersion
	case newest != "" && name >= newest:
		name = first + "." + id
	}
	if v.ID, v.Name = id, name; v.Record.IsFolder { // never enters history
		v.ID = VersionID(v.Record.Version)
	}
	return err
}
