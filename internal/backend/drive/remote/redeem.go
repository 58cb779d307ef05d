package remote

import (
	"context"
	"io"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
)

var _ drive.TicketIssuer = (*Drive)(nil)

// ticketRevokeTimeout bounds the leader's wait for a revocation. An unresponsive node loses its connection, which
// revokes its tickets too.
const ticketRevokeTimeout = 5 * time.Second

// Ticket implements drive.TicketIssuer.
func (d *Drive) Ticket(ctx context.Context, a drive.BlobAccess) (drive.Ticket, func(used bool), error) {
	c := driveCall{op: opReadTicket, verb: "issue a ticket for", q: request{Name: a.Name}, idempotent: true}
	if a.Write {
		c.op = opWriteTicket
	}
	got, _, err := d.callOnBlob(ctx, c)
	if err != nil {
		return drive.Ticket{}, nil, err
	}
	return drive.Ticket{Drive: d.o.Info.ID, Token: got.Ticket}, func(bool) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ticketRevokeTimeout)
		defer cancel()
		_, _, _ = d.callWithRetry(ctx, driveCall{op: opEndTicket, verb: "end a ticket", q: request{Ticket: got.Ticket}})
	}, nil
}

// Redeem returns a drive of another node on which only the ticket's blob can be read or created, through Server.TicketHandler.
func Redeem(n Node, info drive.Info, t drive.Ticket) drive.Drive {
	return &ticketClient{Drive: &directDrive{node: n, info: info, permit: Permit{Drive: t.Drive, Token: t.Token}}, node: n, t: t}
}

type ticketClient struct {
	drive.Drive // provides Create
	node        Node
	t           drive.Ticket
}

func (tc *ticketClient) call(ctx context.Context, op uint16, q request, into []byte) (a response, n int, err error) {
	q.Drive, q.Token = tc.t.Drive, tc.t.Token
	c, err := tc.node.Bulk(ctx)
	if err != nil {
		return a, 0, err
	}
	a, n, err = roundTrip(ctx, c, op, &q, nil, into)
	return a, n, mapUnreachable(err)
}

// ReadAt implements drive.Drive.
func (tc *ticketClient) ReadAt(ctx context.Context, name string, off int64, p []byte) (done int, err error) {
	for done < len(p) {
		piece := p[done:min(done+maxTransferBytes, len(p))]
		_, n, err := tc.call(ctx, opRead, request{Name: name, Off: off + int64(done), Size: int64(len(piece))}, piece)
		if done += n; err != nil {
			return done, err
		}
		if n < len(piece) {
			return done, io.EOF
		}
	}
	return done, nil
}

// Stat implements drive.Drive.
func (tc *ticketClient) Stat(ctx context.Context, name string) (drive.Blob, error) {
	a, _, err := tc.call(ctx, opStat, request{Name: name}, nil)
	if err != nil {
		return drive.Blob{}, err
	}
	return a.singleBlob(name)
}
