package vfs

import (
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// FileVersion identifies one state of a regular file. The change counter orders the states within one history of the store.
// A store that has gone back, by a recovery or with an image of its machine, may repeat a counter, and the content
// version tells the two histories apart. The zero value is unknown. A laptop stores it.
type FileVersion struct {
	Change  uint64
	Content fsapi.ContentVersion
	Size    int64 // bytes
}

// VersionOf returns the version of the file that has the attributes a.
func VersionOf(a *fsapi.Attr) FileVersion {
	return FileVersion{Change: a.Change, Content: a.ContentVersion(), Size: a.Size}
}

// PartialContentVersion returns the content version that a partial flush with the change counter c stores. It is far from
// v, the version of the complete content, so that no caller has seen it. Only its low 31 bits count.
func PartialContentVersion(v fsapi.ContentVersion, c uint64) fsapi.ContentVersion {
	return v + 1<<30 + fsapi.ContentVersion(c%(1<<29))
}

// Lineage has the versions through which one client's unsaved writes have taken a file. It decides whether they may be
// applied again, and no order of times plays a part in that (D29). A laptop stores it.
type Lineage struct {
	Base    FileVersion            // that the first write was made against
	Written []fsapi.ContentVersion // after each write
	Change  uint64                 // the highest change counter that the client has caused
}

// Includes reports whether the file of a has the content of Base, with none, some or all of the writes, and nobody else's.
func (l *Lineage) Includes(a *fsapi.Attr) bool {
	if l.Base.Change != 0 && (a.ContentVersion() == l.Base.Content || a.Size == 0 && l.Base.Size == 0) {
		return true
	}
	return a.Change <= l.Change && slices.ContainsFunc(l.Written, func(v fsapi.ContentVersion) bool {
		return a.ContentVersion() == v || a.HasContent(int64(PartialContentVersion(v, a.Change)))
	})
}

// WentBack reports whether the file of a is older than Base, so that the server has lost content which the writes rely on.
func (l *Lineage) WentBack(a *fsapi.Attr) bool { return a.Change < l.Base.Change && !l.Includes(a) }
