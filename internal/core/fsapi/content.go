package fsapi

import "time"

// ContentVersion is a 31-bit version of a regular file's content. A write or truncation changes it; a change of
// times, permissions, names or extended attributes does not. Snapshots, clones, replicas and restores preserve
// it.
//
// A write sets it to the low bits of the current time in nanoseconds, or increments it if the clock has not
// advanced. Unlike a plain counter, it thus does not reuse the version of a write that a crash has undone.
// Consecutive writes always get different versions; any other two collide with a probability of about 2^-31.
type ContentVersion uint32

// ContentSkew is the stored form of a ContentVersion: twice its distance from the modification time, plus one if a
// release that tracks versions has written the file. So a file of an earlier release (0) has a version too, and a write
// by such a release changes the version by changing the time.
type ContentSkew uint32

const (
	versionMask = 1<<31 - 1
	// clockLag is how far the version may count ahead of a clock that stands still, in nanoseconds.
	clockLag = 1 << 12
)

// ContentVersion returns the version of a regular file's content.
func (a *Attr) ContentVersion() ContentVersion { return ContentVersion(a.ContentStamp() & versionMask) }

// WrittenAt reports whether a write at the time t may have given a file the version v.
func (v ContentVersion) WrittenAt(t time.Time) bool {
	return (v-ContentVersion(t.UnixNano()))&versionMask <= clockLag
}

// ContentStamp returns a number whose low bits are the ContentVersion. Unless the modification time was set
// explicitly, it is that time in Unix nanoseconds, or slightly more.
func (a *Attr) ContentStamp() int64 { return a.Mtime.UnixNano() + int64(a.Skew>>1) }

// HasContent reports whether the file still has the content that it had at a ContentStamp.
func (a *Attr) HasContent(stamp int64) bool { return (stamp-a.ContentStamp())&versionMask == 0 }

// SetContentVersion gives a regular file a version, and leaves its times.
func (a *Attr) SetContentVersion(v ContentVersion) {
	if a.Type == TypeRegular {
		a.Skew = ContentSkew(uint32(v)-uint32(a.Mtime.UnixNano()))<<1 | a.Skew&1
	}
}

// MarkModified sets Mtime and advances the ContentVersion after a change of the content.
func (a *Attr) MarkModified(now time.Time) {
	// A file that is created with its content has no previous version. Its stamp then equals its modification
	// time, with which earlier releases compare stamps.
	was, first := a.ContentVersion(), a.Skew == 0 && a.Btime.Equal(now)
	a.Mtime = now
	if a.Type != TypeRegular {
		return
	}
	a.Skew = 1
	if !first && (was-a.ContentVersion())&versionMask < clockLag {
		a.SetContentVersion(was + 1)
	}
}

// SetTimes sets the access and modification times as utimes(2) does, and preserves the ContentVersion.
func (a *Attr) SetTimes(atime, mtime time.Time) {
	v := a.ContentVersion()
	a.Atime, a.Mtime = atime, mtime
	a.SetContentVersion(v)
}
