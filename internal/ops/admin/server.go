package admin

import (
	"cmp"
	"context"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/tokens"
)

// serverAdmin handles share links and the audit log.
type serverAdmin struct {
	shares *tokens.Shares
	users  *iam.Table
	audit  leader.AuditLog
	urls   func() []string
}

func (h *serverAdmin) createShare(ctx context.Context, req api.ShareCreate) (api.Share, error) {
	out, err := h.shares.Create(ctx, req)
	if urls := h.urls(); err == nil && len(urls) > 0 {
		out.Address = urls[0] + out.Link
	}
	return out, err
}

// maxAuditPage bounds a page of the audit log.
const maxAuditPage = 1000

func (h *serverAdmin) listAudit(ctx context.Context, req api.AuditReq) (api.AuditLog, error) {
	req.Limit = cmp.Or(req.Limit, 100)
	if req.Limit < 0 || req.Limit > maxAuditPage {
		return api.AuditLog{}, fsapi.Errorf(fsapi.Invalid, "limit=%d is not a number from 1 to %d", req.Limit, maxAuditPage)
	}
	list, unread, err := h.audit.Search(ctx, audit.Query{Limit: req.Limit, Before: req.Before, User: req.User, Person: h.users.Find(req.User), Text: req.Text})
	out := api.AuditLog{Events: make([]api.Audited, 0, len(list)), Disabled: h.audit.Log == nil, Unread: unread}
	for _, e := range list {
		out.Events = append(out.Events, api.Audited{
			Time: e.Time, Door: e.Door, User: e.User, Key: e.Key, Address: e.Address, Action: e.Action, Resource: e.Resource, Status: e.Status, Request: e.Request,
		})
	}
	return out, err
}
