package leader

import (
	"context"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/datadir"
)

// Only group 0 changes the nodes, drives and keys (D31). But scripts for releases before 0.23.0 repeat a change for each
// group, in any order. So a further group passes it on, and group 0 accepts the repetition of one that is in force.

// passedOnNotice tells the user that a change went further than the group that it was given to.
const passedOnNotice = "All metadata groups share the nodes and drives, so this applies to all of them."

// DialFirst returns a client for group 0, from a node's part in any group.
func DialFirst(n *datadir.Node) *client.Client { return client.Dial("", "", n.Dir.First().Path) }

// PassOn has group 0 carry out a change that a further group was asked for. first is from DialFirst. It refuses the
// request of a server, which may be group 0 itself.
func PassOn[Req, Resp any](ctx context.Context, first *client.Client, route apiv1.JSON[Req, Resp], req Req) (out Resp, err error) {
	if !rest.IsDirect(ctx) {
		return out, fsapi.Errorf(fsapi.Invalid, "all groups share the nodes, drives and keys: make this change in group 0, without --group")
	}
	if rest.Asks(ctx) {
		ctx = client.AskFirst(ctx)
	}
	out, err = client.Invoke(ctx, first, route, req)
	if client.NeedsConsent(err) {
		return out, rest.Confirm(ctx, passedOnNotice, err.Error())
	}
	if w, ok := any(&out).(interface{ Warnings() *api.Warned }); ok {
		w.Warnings().Warning = problem.Lines(passedOnNotice, w.Warnings().Warning)
	}
	return out, err
}
