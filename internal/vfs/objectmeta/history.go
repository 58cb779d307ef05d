package objectmeta

import (
	"fmt"
	"strings"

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

// History is the directory with the noncurrent versions of one key. The zero value is empty.
type History struct {
	// Read calls fn for the names greater than after, in order, until fn returns false. If records is set it passes each
	// file's vfs.ObjectXattr.
	Read func(after string, records bool, fn func(e fsapi.Dirent, record []byte) bool) error
	// Index may be nil. Otherwise Dir has the directory's committed attributes, from before any call of Read.
	Index *Index
	Dir   fsapi.Attr
}

// scan calls fn for the stored versions with names greater than after, newest first. Earlier releases could leave
// several null versions: all but the first get a derived id. seenNull means that the first is not greater than after.
func (h *History) scan(after string, seenNull, records bool, fn func(*Version) bool) error {
	if h.Read == nil {
		return nil
	}
	return h.Read(after, records, func(e fsapi.Dirent, record []byte) bool {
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
func (h *History) Each(deleted bool, fn func(*Version) bool) error {
	return h.scan("", false, true, func(v *Version) bool {
		if deleted && !v.Record.IsDeleteMarker && !fn(implicitMarker(v)) {
			return false
		}
		deleted = false
		return fn(v)
	})
}

// EachAfter is Each for the stored versions whose names are greater than after. It does not read the newer ones.
func (h *History) EachAfter(after string, fn func(*Version) bool) error {
	var null *Version // its id depends on the newer versions
	err := h.scan(after, false, true, func(v *Version) bool {
		if v.ID == NullVersion {
			null = v
		}
		return null == nil && fn(v)
	})
	if err != nil || null == nil {
		return err
	}
	first, err := h.find(NullVersion)
	if first != nil && first.Name < null.Name {
		null.ID = derivedID(null.Name, null.Name)
	}
	if err != nil || !fn(null) {
		return err
	}
	return h.scan(null.Name, true, true, fn)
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
func (h *History) Newest(deleted bool) (newest *Version, err error) {
	err = h.Each(deleted, func(v *Version) bool { newest = v; return false })
	return newest, err
}

// Find returns the version of Each that has an id, or nil. It searches the history only if neither a file's name nor the
// Index has the answer.
func (h *History) Find(deleted bool, id string) (*Version, error) {
	if deleted {
		if v, err := h.Newest(true); err != nil || v == nil || v.ID == id {
			return v, err
		}
	}
	return h.find(id)
}

// find returns the stored version with an id, or nil.
func (h *History) find(id string) (*Version, error) {
	if isNativeID(id) {
		if v, err := h.load(id, id); err != nil || v != nil {
			return v, err
		}
	}
	name, exact := h.Index.lookup(&h.Dir, id)
	if exact || id != NullVersion && VersionID(name) == id { // which version is null depends on the others
		if v, err := h.load(name, id); err != nil || v != nil || exact {
			return v, err
		}
	}
	extended, err := h.extendIndex()
	if name, exact = h.Index.lookup(&h.Dir, id); err == nil && (!extended || !exact) {
		name, err = h.search(id)
	}
	if err != nil {
		return nil, err
	}
	return h.load(name, id)
}

// extendIndex updates the Index if versions were only added since, as by an import, and reports whether it did. Every
// change of a name advances the directory's counter, so there was no other change if the new names account for that.
func (h *History) extendIndex() (extended bool, err error) {
	base := h.Index.get(&h.Dir)
	if base == nil || h.Dir.Change <= base.change {
		return false, nil
	}
	added, left := newAliases(&h.Dir), h.Dir.Change-base.change
	err = h.scan("", false, false, func(v *Version) bool {
		if v.Name >= base.newest || left == 0 {
			extended = v.Name == base.newest && left == 0
			return false
		}
		left--
		added.add(v)
		return v.ID != NullVersion // which may change the id of an older one
	})
	return err == nil && extended && h.Index.extend(&h.Dir, base, added), err
}

// shortSearch is how many names are read without using the Index, or bisecting.
const shortSearch = 16

// search returns the name of the stored version with an id, or "". Unless that is soon clear, it indexes all of them.
func (h *History) search(id string) (name string, err error) {
	found, read, native := newAliases(&h.Dir), 0, isNativeID(id)
	err = h.scan("", false, false, func(v *Version) bool {
		if name == "" && v.ID == id {
			name = v.Name
		}
		found.add(v)
		read++
		passed := native && v.Name[:min(len(v.Name), orderLen)] > id[:orderLen] // no id sorts before its name
		return read > shortSearch || name == "" && !passed
	})
	if err == nil && read > shortSearch {
		h.Index.store(&h.Dir, found)
	}
	return name, err
}

// load returns the stored version with a name, or nil.
func (h *History) load(name, id string) (v *Version, err error) {
	if name == "" || h.Read == nil {
		return v, nil
	}
	err = h.Read(name[:len(name)-1], true, func(e fsapi.Dirent, record []byte) bool {
		if e.Name == name {
			v = &Version{Attr: e.Attr, Record: Parse(record), ID: id, Name: name, Noncurrent: true}
		}
		return e.Name < name
	})
	return v, err
}

// Successor returns the attributes of the stored version that replaced the one with a name, or zero if none did. A
// directory is read only forwards, so it bisects the range of sort prefixes.
func (h *History) Successor(name string) (next fsapi.Attr, err error) {
	found := "" // the name of next
	high, bisects := orderOf(name)
	for after := ""; ; {
		read, reached := 0, true
		err := h.Read(after, false, func(e fsapi.Dirent, _ []byte) bool {
			if e.Name < name {
				next, found = e.Attr, e.Name
				read++
				reached = read < shortSearch
			}
			return e.Name < name && reached
		})
		if err != nil || reached && (read > 0 || after == found) {
			return next, err
		}
		if reached { // nothing lies between after and name
			high, _ = orderOf(after)
		}
		after = found
		if low, ok := orderOf(found); ok && bisects && high > low+1 {
			after = fmt.Sprintf("%016x", low+(high-low)/2)
		}
	}
}

// IdentifyBeside is Identify for a request that reads or deletes the version with an id. If that is a noncurrent one on
// which the id of v does not depend, it may set only v.ID, to what the record says. That spares a search for the null
// version after each deletion.
func (h *History) IdentifyBeside(v *Version, id string) error {
	if VersionID(v.Record.Version) == NullVersion && id != NullVersion && id != "" && !strings.HasPrefix(id, versionOrder(v.Attr.Btime, "")) {
		if other, err := h.find(id); err != nil || other != nil {
			v.ID = NullVersion
			return err
		}
	}
	return h.Identify(v)
}

// Identify gives the current version v an ID that no other version has, and a Name that sorts before theirs. It reads
// one name, unless v is the null version or a mount or an earlier release put the file there.
func (h *History) Identify(v *Version) error {
	a, id := &v.Attr, VersionID(v.Record.VersionOf(&v.Attr))
	name := id // used if it sorts first
	if isImported(v.Record.Version) {
		name = v.Record.Version
	} else if id != NullVersion && !isNativeID(id) { // anybody can write a record, and the id becomes part of a path
		id = derivedID(versionOrder(a.Btime, ""), id)
		name = id
	}
	newest := ""
	err := h.scan("", false, false, func(old *Version) bool { newest = old.Name; return false })
	for try := 0; err == nil && newest != "" && (try > 0 || id == NullVersion || name >= newest); try++ { // no id sorts before its name
		var old *Version
		if old, err = h.find(id); old == nil || old.Attr.Ino == a.Ino && old.Attr.Nlink <= 1 { // v itself, replaced since it was read
			break
		}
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
