package compound

import (
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
)

// replyStateID appends id as the result and makes it the current stateid, unless err is set.
func (c *compound) replyStateID(id nfs4.StateID, err error) error {
	if err == nil {
		c.current.state = id
		c.reply(&id)
	}
	return err
}

func openDowngrade(c *compound, a *nfs4.OpenDowngradeArgs) error {
	t, err := c.current.regular()
	if err != nil {
		return err
	}
	a.State = c.current.stateID(a.State)
	return c.replyStateID(c.slot.Client.Downgrade(&c.call, t, a))
}

func closeFile(c *compound, a *nfs4.CloseArgs) error {
	t, err := c.current.file(nfs4.ErrBadStateID)
	if err != nil {
		return err
	}
	return c.replyStateID(nfs4.Invalid(), c.slot.Client.Close(&c.call, t.Inode(), c.current.stateID(a.State)))
}

func delegReturn(c *compound, a *nfs4.DelegReturnArgs) error {
	t, err := c.current.file(nfs4.ErrBadStateID)
	if err != nil {
		return err
	}
	return c.slot.Client.ReturnDelegation(&c.call, t.Inode(), c.current.stateID(a.State))
}

// releaseAfterFailedPutFH executes the CLOSE and DELEGRETURN operations that follow a PUTFH which failed
// because the file or the client is no longer in the export. The client drops its state after such an error
// and never retries, so the server would otherwise leak that state.
func (c *compound) releaseAfterFailedPutFH(filehandle []byte, next []nfs4.Args) {
	if c.slot.Client == nil || c.status != nfs4.ErrStale && c.status != nfs4.ErrAccess {
		return
	}
	h, _, _ := c.s.o.Layer.Resolve(&c.call, c.r.Client, filehandle)
	n := fsal.Inode{Volume: h.Volume, Ino: h.Ino}
	for _, args := range next { // an error only means that the stateid does not belong to this file
		switch a := args.(type) {
		case *nfs4.CloseArgs:
			_ = c.slot.Client.Close(&c.call, n, a.State)
		case *nfs4.DelegReturnArgs:
			_ = c.slot.Client.ReturnDelegation(&c.call, n, a.State)
		}
	}
}

func lock(c *compound, a *nfs4.LockArgs) error {
	t, err := c.current.regular()
	if err != nil {
		return err
	}
	a.State = c.current.stateID(a.State)
	c.attrEpoch++ // a following GETATTR must read the attributes under the lock (D18)
	return c.replyStateID(c.slot.Client.Lock(&c.call, t, a))
}

func lockTest(c *compound, a *nfs4.LockTArgs) error {
	t, err := c.current.regular()
	if err != nil {
		return err
	}
	return c.slot.Client.TestLock(&c.call, t, a)
}

func unlock(c *compound, a *nfs4.LockUArgs) error {
	t, err := c.current.regular()
	if err != nil {
		return err
	}
	a.State = c.current.stateID(a.State)
	return c.replyStateID(c.slot.Client.Unlock(&c.call, t.Inode(), a))
}

func testStateIDs(c *compound, a *nfs4.TestStateIDArgs) error {
	var res nfs4.TestStateIDRes
	for _, id := range a.States {
		res.Status = append(res.Status, c.slot.Client.Test(id))
	}
	c.reply(&res)
	return nil
}
