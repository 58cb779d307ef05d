package vfs

import (
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// FileVersion identifies one state of a regular file. The change counter orders the states within one history of the
// store. After a rollback (a recovery, or a restored machine image) a counter may repeat, and the content version
// then distinguishes the two histories. The zero value means unknown. Package offline stores this type on disk.
type FileVersion struct {
	Change  uint64
	Content fsapi.ContentVersion
	Size    int64 // bytes
}

// VersionOf returns the version of the file that has the attributes a.
func VersionOf(a *fsapi.Attr) FileVersion {
	return FileVersion{Change: a.Change, Content: a.ContentVersion(), Size: a.Size}
}

// PartialContentVersion returns the content version to store when a flush, with the change counter c, covers only
// part of a file's dirty data. The result is far from v, the version of the complete content, so it matches no
// version that a caller has seen. Only its low 31 bits count.
func PartialContentVersion(v fsapi.ContentVersion, c uint64) fsapi.ContentVersion {
	return v + 1<<30 + fsapi.ContentVersion(c%(1<<29))
}

// Lineage records the versions that one client's unsynced writes have given a file. The writes may be replayed in
// place only if the server's file still has one of these versions. The decision never depends on the order of
// timestamps (D29). Package offline stores this type on disk.
type Lineage struct {
	Base    FileVersion            // the version before the first write
	Written []fsapi.ContentVersion // after each write
	Change  uint64                 // the highest change counter that the client has caused
	Mtime   time.Time              // the last that the client has caused; zero: unknown
}

// Includes reports whether the file with the attributes a has the content of Base plus none, some or all of the
// client's writes, and no writes of other clients.
func (l *Lineage) Includes(a *fsapi.Attr) bool {
	if l.Base.Change != 0 && (a.ContentVersion() == l.Base.Content || a.Size == 0 && l.Base.Size == 0) {
		return true
	}
	// A counter that no write gives comes from a partial flush, from dropped staged writes, or from a change of the
	// attributes or names.
	if a.Change > l.Change && a.Change%ChangeCounterStep == 0 {
		return false
	}
	return slices.ContainsFunc(l.Written, func(v fsapi.ContentVersion) bool {
		return a.ContentVersion() == v || a.HasContent(int64(PartialContentVersion(v, a.Change))) || l.wasFlushedInPart(a, v)
	})
}

// wasFlushedInPart reports whether a has a partial version of v, whose counter a later chmod or rename has hidden. Many versions
// fit that, so the file must also have the mtime that such a flush stores.
func (l *Lineage) wasFlushedInPart(a *fsapi.Attr, v fsapi.ContentVersion) bool {
	const (
		maxLateFlushes = 256     // after the last write
		epochUnit      = 1 << 24 // at each start, counters continue from a multiple of it
	)
	if !v.WrittenAt(a.Mtime) && (v != l.Written[len(l.Written)-1] || !a.Mtime.Equal(l.Mtime)) {
		return false
	}
	sinceStart := l.Change % epochUnit
	counter := (a.ContentVersion() - PartialContentVersion(v, l.Change-sinceStart)) % (1 << 31)
	return uint64(counter) <= sinceStart+maxLateFlushes
}

// WentBack reports whether the file is older than Base: the server has lost content that the writes build on.
func (l *Lineage) WentBack(a *fsapi.Attr) bool { return a.Change < l.Base.Change && !l.Includes(a) }
