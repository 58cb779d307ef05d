package drives

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/space"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/vfs/trace"
)

// noCluster is the Nodes of a store on one machine. The methods that it lacks are not called then.
type noCluster struct{ Nodes }

func (noCluster) AdminState(*meta.DriveRecord) drive.State                   { return drive.Online }
func (noCluster) Within(*meta.DriveRecord) (in [redundancy.UnitCount]string) { return in }
func (noCluster) CloneProblems() []problem.Problem                           { return nil }

// rig is the drives of a real data directory, opened as a server opens them. No loop runs.
type rig struct{ *Manager }

func openRig(ctx context.Context, cfg config.Config) (_ *rig, err error) {
	n := datadir.New(cfg, slog.New(slog.DiscardHandler))
	defer func() {
		if err != nil {
			err = errors.Join(err, n.CloseLayers())
		}
	}()
	o := Options{Node: &n, Trace: trace.NewLog(), Nodes: noCluster{}, Started: time.Now(), Incarnation: identity.NewIncarnation(), TookOver: func(string) {}}
	if err := openMeta(ctx, &o); err != nil {
		return nil, err
	}
	m, err := New(ctx, o)
	if err != nil {
		return nil, err
	}
	if err := m.Open(ctx, datadir.OpenOrCreate); err != nil {
		return nil, err
	}
	b, err := blob.New(blob.Options{Index: o.Meta, Keys: n.Keys, Drives: m.Table.Set, Log: n.Log})
	if err != nil {
		return nil, err
	}
	n.OnClose(b.Close)
	u, err := upkeep.New(upkeep.Options{Store: b, Meta: o.Meta, Drives: m.Table.Set, Log: n.Log})
	if err != nil {
		return nil, err
	}
	m.Attach(u, redundancy.New(redundancy.Options{Meta: o.Meta, Drives: m.Table.Places, BadParts: u.EachBad, Clock: n.Clock, Log: n.Log}))
	return &rig{m}, nil
}

// openMeta opens o.Node, and fills in the options that come from its metadata.
func openMeta(ctx context.Context, o *Options) error {
	if err := o.Node.Open(ctx, datadir.OpenOrCreate); err != nil {
		return err
	}
	e, err := o.Node.Pebble(ctx)
	if err != nil {
		return err
	}
	o.Node.OnClose(e.Close)
	s, err := e.Snapshot()
	if err != nil {
		return err
	}
	o.Engine, o.OpenedAt = e, s.Stamp()
	if err := s.Close(); err != nil {
		return err
	}
	if o.Meta, err = meta.Open(ctx, e, meta.Options{Clock: o.Node.Clock}); err != nil {
		return err
	}
	o.Space = space.New(space.Options{JournalBytes: o.Meta.JournalBytes, Clock: o.Node.Clock})
	return nil
}

func (r *rig) Close(ctx context.Context) error {
	r.Table.Guard.Close(ctx)
	return r.n.CloseLayers()
}

// show makes the calls of 'strake drive show'.
func (r *rig) show(ctx context.Context, name string) (api.Drive, error) {
	id := r.Table.ByName(name)
	r.Retry(ctx, id)
	return r.Table.Describe(ctx, id, redundancy.DriveUsage{}), ctx.Err()
}

// list makes the calls of 'strake drive list'.
func (r *rig) list(ctx context.Context) (l api.Drives, err error) {
	for _, e := range r.Table.List() {
		l.Drives = append(l.Drives, r.Table.Describe(ctx, e.ID, redundancy.DriveUsage{}))
	}
	return l, ctx.Err()
}

// set makes the calls of 'strake drive set'.
func (r *rig) set(ctx context.Context, req api.DriveSet) (api.Drive, error) {
	id, change := r.Table.ByName(req.Name), r.Change
	if g := r.Table.Guard; g.Hold() != nil {
		change = g.SetHeld
	}
	if err := change(ctx, id, req); err != nil {
		return api.Drive{}, err
	}
	return r.Table.Describe(ctx, id, redundancy.DriveUsage{}), nil
}

// metrics returns the samples in the text format of Prometheus.
func (r *rig) metrics(ctx context.Context) string {
	var b strings.Builder
	for _, s := range r.Table.Samples(ctx) {
		var labels []string
		for _, k := range slices.Sorted(maps.Keys(s.Labels)) {
			labels = append(labels, fmt.Sprintf("%s=%q", k, s.Labels[k]))
		}
		fmt.Fprintf(&b, "%s{%s} %s\n", s.Name, strings.Join(labels, ","), strconv.FormatFloat(s.Value, 'f', -1, 64))
	}
	return b.String()
}
