package fsal

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Spool keeps the writes that a client has cached through an outage out of files that others have changed meanwhile
// (D33). Package vfs/offline implements it.
type Spool interface {
	// Generation returns the generation for a new filehandle of ino.
	Generation(ino fsapi.Ino) uint32
	// Follow returns the inode to which a filehandle refers: ino, or a conflict copy.
	Follow(ino fsapi.Ino, generation uint32) (fsapi.Ino, error)
	// GuardWrite calls write once Follow leads to a file that may get p at off. write must change it only in that session.
	GuardWrite(ctx context.Context, cred *fsapi.Cred, ino fsapi.Ino, generation uint32, p []byte, off int64, write func(fsapi.SessionID) error) error
}

// GuardWrite calls write, which resolves the filehandle and writes p at off, under Options.Spool if that is set.
func (c *Call) GuardWrite(filehandle, p []byte, off uint64, write func() error) error {
	spool := c.layer.o.Spool
	if spool == nil || c.RPC.Args.End() != nil || len(p) == 0 || off > uint64(fsapi.MaxFileSize)-uint64(len(p)) || c.checkUser() != nil {
		return write() // it changes nothing unless the call is valid
	}
	h, x, err := c.layer.Resolve(c, c.RPC.Client, filehandle)
	if err != nil || x.ReadOnly {
		return write()
	}
	return spool.GuardWrite(c, &c.Cred, h.Ino, h.Generation, p, int64(off), func(session fsapi.SessionID) error {
		c.fence = session
		defer func() { c.fence = 0 }()
		return write()
	})
}
