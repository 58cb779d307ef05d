package leader

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// RaiseFormat raises the store to the newest format, if the configuration allows it and every node supports it. It
// raises the cluster version first, which keeps older nodes out. After a failure the store goes on in its format, and
// the next heartbeat or start tries again. Calls must not overlap.
func RaiseFormat(ctx context.Context, ns *Nodes) {
	const format = keyring.Format15
	joining := ns.n.Config.Group != 0 && ns.o.Term == nil // a further group gets voters only when all nodes have joined it
	if ns.n.Keys.Format() >= format || !datadir.AllowsFormat(ns.n, format) || joining || ns.o.Drives().Table.Guard.ReadOnly() {
		return
	}
	var err error
	if ns.Fence() != 0 {
		err = ns.RequireVersion(ctx, member.Format15Level)
	}
	if err == nil {
		err = ns.n.Keys.RaiseFormat(format)
	}
	if err == nil {
		ns.n.Log.Info("the store has a new format, which releases before 0.20.0 refuse", "format", format)
		return
	}
	if ctx.Err() != nil || err.Error() == ns.formatErr {
		return
	}
	ns.formatErr = err.Error()
	if errors.Is(err, fsapi.NotSupported) {
		ns.n.Log.Info("the store keeps its format for now", "format", ns.n.Keys.Format(), "reason", err)
	} else {
		ns.n.Log.Warn("cannot raise the format of the store", "err", err)
	}
}

// requireStoredVersion raises the cluster version to cover what the store may already contain, whatever the nodes
// support. The version can be behind the keyring in a new cluster, and after a restore of older metadata.
func requireStoredVersion(ctx context.Context, ns *Nodes) error {
	level := member.OldestLevel
	if ns.n.Keys.Format() >= keyring.Format15 {
		level = member.Format15Level
	}
	if ns.o.Member != nil {
		level = member.OneClusterLevel
	}
	return ns.Table.RaiseLevel(ctx, level, nil, api.Version())
}
