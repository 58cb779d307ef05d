package compound

import (
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/door/nfs/state"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
)

func caller(c *compound) state.Caller {
	return state.Caller{Addr: c.r.Client, Uid: c.call.Cred.Uid, Back: c.r.Back}
}

func exchangeID(c *compound, a *nfs4.ExchangeIDArgs) error {
	switch {
	case a.Flags&^nfs4.ExchangeAsked != 0 || a.Protection == nfs4.ProtectMachine:
		return nfs4.ErrInval
	case a.Protection == nfs4.ProtectSSV:
		return nfs4.ErrEncrAlgUnsupp
	}
	if len(clientExports(c)) == 0 { // hosts without an export must not fill the client table
		return denyMount(c, "/")
	}
	res, err := c.s.state.ExchangeID(c.serverCtx, caller(c), a)
	if err != nil {
		return err
	}
	// Nodes share locks and filehandles but not sessions, so they report the same server scope and different
	// server owners (RFC 8881, 2.10.4).
	res.Flags |= nfs4.ExchangeUseNonPNFS
	res.Scope = c.s.scope
	res.MajorID = fmt.Sprintf("%s-%d", c.s.scope, c.s.o.Host)
	c.reply(&res)
	return nil
}

func createSession(c *compound, a *nfs4.CreateSessionArgs) error {
	res, err := c.s.state.CreateSession(caller(c), c.args.Minor, a)
	if err == nil {
		c.reply(&res)
	}
	return err
}

func destroySession(c *compound, a *nfs4.DestroySessionArgs) error {
	// A compound may destroy its own session only in its last operation.
	if c.sequence != nil && c.sequence.Session == a.Session && c.numResults+1 < int(c.args.Count) {
		return nfs4.ErrNotOnlyOp
	}
	return c.s.state.DestroySession(caller(c), a.Session)
}

func bindConn(c *compound, a *nfs4.BindConnToSessionArgs) error {
	if c.sequence != nil {
		return nfs4.ErrNotOnlyOp
	}
	dir, err := c.s.state.Bind(caller(c), a)
	recordUnknownSession(c, a.Session, err)
	if err == nil {
		c.reply(&nfs4.BindConnToSessionArgs{Session: a.Session, Direction: dir})
	}
	return err
}

// recordUnknownSession records id if err says that the session is unknown and an export admits the client.
// The ID reveals which node the client used before.
func recordUnknownSession(c *compound, id nfs4.SessionID, err error) {
	if (errors.Is(err, nfs4.ErrDeadSession) || errors.Is(err, nfs4.ErrBadSession)) && len(clientExports(c)) > 0 {
		c.s.state.RecordUnknownSession(id)
	}
}

func reclaimComplete(c *compound, a *nfs4.ReclaimCompleteArgs) error {
	switch {
	case !a.OneFS:
		return c.slot.Client.ReclaimComplete(&c.call)
	case c.current.unset():
		return nfs4.ErrNoFileHandle
	}
	return nil // rca_one_fs matters only after a file system migration
}
