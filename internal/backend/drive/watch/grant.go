package watch

import (
	"context"

	"github.com/strakefs/strake/internal/backend/drive"
)

var _ drive.GrantIssuer = (*Drive)(nil)

// issuedGrant holds the results of drive.IssueGrant.
type issuedGrant struct {
	grant drive.Grant
	end   func(used bool)
}

// Grant implements drive.GrantIssuer. Like Create, a write grant is refused while an abandoned deletion could remove
// the new blob. The bytes of a used grant count in this drive's metrics.
func (d *Drive) Grant(ctx context.Context, a drive.BlobAccess) (drive.Grant, func(used bool), error) {
	c, transferOp := driveCall{d: d, op: Stat, name: a.Name, timeout: d.opts.OtherTimeout, maySkipIO: true}, Read
	if a.Write {
		c.op, c.modifies, transferOp = Create, []string{a.Name}, Write
	}
	got, err := runWithTimeout(ctx, c, func(ctx context.Context) (i issuedGrant, err error) {
		i.grant, i.end, err = drive.IssueGrant(ctx, d.inner, a)
		return i, err
	}, func(late issuedGrant) {
		if late.end != nil {
			late.end(false)
		}
	})
	if err != nil {
		return drive.Grant{}, nil, err
	}
	return got.grant, func(used bool) {
		if got.end(used); used {
			d.ops[transferOp].addBytes(int(a.Size))
		}
	}, nil
}
