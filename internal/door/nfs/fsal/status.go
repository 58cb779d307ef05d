package fsal

import (
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
)

// statuses maps error kinds to NFSv3 statuses.
var statuses = [fsapi.KindCount]nfs3.Status{
	fsapi.Other:        nfs3.IO,
	fsapi.NotExist:     nfs3.NoEnt,
	fsapi.Exist:        nfs3.Exist,
	fsapi.NotEmpty:     nfs3.NotEmpty,
	fsapi.NotDir:       nfs3.NotDir,
	fsapi.IsDir:        nfs3.IsDir,
	fsapi.Access:       nfs3.Acces,
	fsapi.NotPermitted: nfs3.Perm,
	fsapi.Stale:        nfs3.Stale,
	fsapi.NoSpace:      nfs3.NoSpc,
	fsapi.Quota:        nfs3.DQuot,
	fsapi.Corrupt:      nfs3.IO,
	fsapi.IO:           nfs3.IO,
	fsapi.Fenced:       nfs3.Jukebox,
	fsapi.Busy:         nfs3.Jukebox,
	fsapi.Invalid:      nfs3.Inval,
	fsapi.NameTooLong:  nfs3.NameTooLong,
	fsapi.Loop:         nfs3.Inval,
	fsapi.TooManyLinks: nfs3.MLink,
	fsapi.CrossDevice:  nfs3.XDev,
	fsapi.NotSupported: nfs3.NotSupp,
	fsapi.NoAttr:       nfs3.NotSupp,
	fsapi.Range:        nfs3.Inval,
	fsapi.FileTooBig:   nfs3.FBig,
	fsapi.WouldBlock:   nfs3.Jukebox,
	fsapi.Deadlock:     nfs3.Jukebox,
	fsapi.Interrupted:  nfs3.Jukebox,
	fsapi.BadHandle:    nfs3.Stale,
	fsapi.ReadOnly:     nfs3.ROFS,
	fsapi.TimedOut:     nfs3.Jukebox,
	fsapi.NoDevice:     nfs3.NXIO,
	fsapi.Conflict:     nfs3.Jukebox,
	fsapi.Lost:         nfs3.IO,
	fsapi.Immutable:    nfs3.Perm,
	fsapi.TooBig:       nfs3.Inval,
	fsapi.Closed:       nfs3.Jukebox, // a restart: another server may answer
	fsapi.Unauthorized: nfs3.Acces,
	fsapi.Precondition: nfs3.NotSync,
	fsapi.Archived:     nfs3.IO,
}

// StatusOf returns the NFSv3 status for err. NFSv4 uses the same numbers, except that it lacks nfs3.NotSync.
func StatusOf(err error) nfs3.Status {
	if err == nil {
		return nfs3.OK
	}
	if k := fsapi.KindOf(err); int(k) < len(statuses) {
		return statuses[k]
	}
	return nfs3.IO
}
