package rest

import (
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// An interrupted PUT stores nothing. A client that resumes it, as curl -C does, sends only the end of the file, which
// would be joined to the start of the old content. The server may never have seen that PUT, for example behind a proxy.
// So the end of a file is accepted only where the file itself records that its start came in parts, or with If-Match.

// partsXattr holds a partsRecord as "STAMP SIZE FROM TO". STAMP is the fsapi.Attr.ContentStamp for which it is valid.
const partsXattr = "user.strake.parts"

// partsRecord is the state of an upload in parts.
type partsRecord struct {
	size     int64 // of the whole file; -1: unknown
	from, to int64 // the least and the greatest offset at which the last part may begin
}

// isLast reports whether the range is known to end the file.
func (r *bodyRange) isLast() bool { return r.first+r.length == r.fileSize }

// checkResume returns fsapi.Conflict if a partial PUT may be the rest of an interrupted one. It sets u.progress.
func (u *upload) checkResume() error {
	p := u.part
	known, found, err := u.readProgress()
	if err != nil {
		return err
	}
	found = found && (known.size == p.fileSize || known.size < 0)
	if !p.isLast() {
		u.progress = &partsRecord{size: p.fileSize, to: p.first + p.length}
		if found && known.from == 0 {
			u.progress.to = max(u.progress.to, known.to)
		}
		return nil
	}
	u.progress = &partsRecord{size: p.fileSize, from: p.first, to: p.first} // the client may repeat it
	if !u.replaces || p.first == 0 || u.cond.match != nil || found && known.from <= p.first && p.first <= known.to {
		return nil
	}
	return fsapi.Errorf(fsapi.Conflict, "the first %d bytes of %s did not come as parts of this upload, so resuming it could mix old and new content: "+
		"send the whole file again. To keep those bytes, add If-Match: * or use PATCH", p.first, u.path)
}

// readProgress returns the record of the file to replace, if it has one for its present content.
func (u *upload) readProgress() (r partsRecord, found bool, err error) {
	if !u.replaces || u.old.Type != fsapi.TypeRegular {
		return r, false, nil
	}
	value, err := u.fs.Getxattr(u.ctx, cred, u.old.Ino, partsXattr)
	if errors.Is(err, fsapi.NoAttr) || errors.Is(err, fsapi.Stale) {
		return r, false, nil
	}
	var stamp int64
	_, malformed := fmt.Sscan(string(value), &stamp, &r.size, &r.from, &r.to)
	return r, malformed == nil && u.old.HasContent(stamp), err
}

// recordProgress stores u.progress with the finished temporary file f.
func (u *upload) recordProgress(f vfs.File) error {
	r := u.progress
	if r == nil {
		return nil
	}
	a, err := f.Attr(u.ctx)
	if err != nil {
		return err
	}
	err = u.fs.Setxattr(u.ctx, cred, f.Ino(), partsXattr, fmt.Append(nil, a.ContentStamp(), r.size, r.from, r.to), 0)
	if errors.Is(err, fsapi.Access) && a.Mode&0o200 == 0 { // a read-only file takes no further part
		return nil
	}
	return err
}
