package rest

import "github.com/strakefs/strake/internal/core/fsapi"

// An interrupted PUT stores nothing. A client that resumes it, as curl -C does, sends only the end of the file, which
// would be joined to the start of the old content. That request looks like a deliberate write of a range, and only the
// earlier PUT tells them apart. So a PUT that replaces a file is recorded until it has succeeded.

// storeRecorded calls store, and leaves a record if a PUT fails to replace a whole file.
func (u *upload) storeRecorded() (fsapi.Attr, error) {
	if !u.replaces || u.part != nil {
		return u.store()
	}
	old, length := u.old, u.r.ContentLength
	if length >= 0 && length <= smallPutBytes && u.r.Header.Get("Expect") == "" { // its body comes with its header, and it stays one transaction
		a, err := u.store()
		if err != nil {
			u.fs.RecordReplacement(u.ctx, u.dir.Ino, &old, length)
		}
		return a, err
	}
	// The server may die during the upload, or the client resume it before the server notices the break.
	forget := u.fs.RecordReplacement(u.ctx, u.dir.Ino, &old, length)
	a, err := u.store()
	if err == nil {
		forget()
	}
	return a, err
}

// refuseResume returns fsapi.Conflict if a partial PUT continues one that has stored nothing.
func (u *upload) refuseResume() error {
	if !u.replaces || u.part.first == 0 || u.part.fileSize < 0 {
		return nil
	}
	if found, err := u.fs.HasUnfinishedReplacement(u.ctx, u.dir.Ino, &u.old, u.part.fileSize); !found {
		return err
	}
	return fsapi.Errorf(fsapi.Conflict, "the unfinished upload to %s has stored nothing, so resuming it would mix old and new content: "+
		"send the whole file again. To write into the old content, use PATCH", u.path)
}
