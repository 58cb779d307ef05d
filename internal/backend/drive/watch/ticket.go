package watch

import (
	"context"

	"github.com/strakefs/strake/internal/backend/drive"
)

var _ drive.Ticketer = (*Drive)(nil)

// issued is what drive.Ticketer returns.
type issued struct {
	ticket drive.Ticket
	end    func(used bool)
}

// Ticket implements drive.Ticketer. One to write is refused as a Create is: a deletion that was left behind
// could remove the new blob. The bytes of a ticket that was used count as this drive's.
func (d *Drive) Ticket(ctx context.Context, a drive.Access) (drive.Ticket, func(used bool), error) {
	c, moves := call{d: d, op: Stat, name: a.Name, limit: d.opts.Other, idle: true}, Read
	if a.Write {
		c.op, c.changes, moves = Create, []string{a.Name}, Write
	}
	got, err := run(ctx, c, func(ctx context.Context) (i issued, err error) {
		i.ticket, i.end, err = drive.IssueTicket(ctx, d.below, a)
		return i, err
	}, func(late issued) {
		if late.end != nil {
			late.end(false)
		}
	})
	if err != nil {
		return drive.Ticket{}, nil, err
	}
	return got.ticket, func(used bool) {
		if got.end(used); used {
			d.ops[moves].addBytes(int(a.Size))
		}
	}, nil
}
