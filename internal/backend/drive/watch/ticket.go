package watch

import (
	"context"

	"github.com/strakefs/strake/internal/backend/drive"
)

var _ drive.TicketIssuer = (*Drive)(nil)

// issuedTicket holds the results of drive.IssueTicket.
type issuedTicket struct {
	ticket drive.Ticket
	end    func(used bool)
}

// Ticket implements drive.TicketIssuer. Like Create, a write ticket is refused while an abandoned deletion could remove
// the new blob. The bytes of a used ticket count in this drive's metrics.
func (d *Drive) Ticket(ctx context.Context, a drive.BlobAccess) (drive.Ticket, func(used bool), error) {
	c, transferOp := driveCall{d: d, op: Stat, name: a.Name, timeout: d.opts.OtherTimeout, maySkipIO: true}, Read
	if a.Write {
		c.op, c.modifies, transferOp = Create, []string{a.Name}, Write
	}
	got, err := runWithTimeout(ctx, c, func(ctx context.Context) (i issuedTicket, err error) {
		i.ticket, i.end, err = drive.IssueTicket(ctx, d.inner, a)
		return i, err
	}, func(late issuedTicket) {
		if late.end != nil {
			late.end(false)
		}
	})
	if err != nil {
		return drive.Ticket{}, nil, err
	}
	return got.ticket, func(used bool) {
		if got.end(used); used {
			d.ops[transferOp].addBytes(int(a.Size))
		}
	}, nil
}
