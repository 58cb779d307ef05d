package site

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/strakefs/strake/internal/cluster/replica"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/core/units"
)

// standbyTimeout is how long a remote replica may stay silent before status reports it: its snapshot holds space.
const standbyTimeout = 24 * time.Hour

// local returns the replicas of this group.
func (r *Replicas) local() (list []api.VolumeReplica) {
	for _, v := range r.o.Volumes.All() {
		if f := r.follower(v.ID); f != nil {
			list = append(list, r.show(v, f))
		}
	}
	return list
}

// localStandbys returns the replicas elsewhere of the volumes of this group.
func (r *Replicas) localStandbys(ctx context.Context) (all []api.Standby, err error) {
	for _, v := range r.o.Volumes.All() {
		if r.follower(v.ID) == nil && err == nil {
			var list []api.Standby
			list, err = r.standbys(ctx, v)
			all = append(all, list...)
		}
	}
	return all, err
}

// All returns the replicas of all groups.
func (r *Replicas) All(ctx context.Context) []api.VolumeReplica {
	return append(r.local(), r.o.Routes.Replicas(ctx).Replicas...)
}

// Problems reports local replicas that are out of space or too far behind, and remote ones that have stopped
// polling.
func (r *Replicas) Problems(ctx context.Context) (out []problem.Problem, err error) {
	for _, x := range r.local() {
		why := x.Error
		switch {
		case x.OutOfSpace:
			out = append(out, problem.New("replica_behind", problem.Warning, x.Volume, "replica %s has no room for what changed in %s", x.Volume, x.From).
				WithAdvice("Add a drive here, or delete files at the source and empty its trash. Strake goes on by itself then."))
		case x.LagSeconds == nil && why != "":
			out = append(out, problem.New("replica_behind", problem.Warning, x.Volume, "replica %s has nothing whole yet from %s: %s", x.Volume, x.From, why).
				WithAdvice("Strake tries again by itself. 'strake replica list' shows how far it is."))
		case x.LagSeconds != nil && *x.LagSeconds > x.MaxLagSeconds:
			why = cmp.Or(why, "much has changed, or the network is slow")
			behind := time.Duration(*x.LagSeconds) * time.Second
			out = append(out, problem.New("replica_behind", problem.Warning, x.Volume, "replica %s is %v behind %s: %s", x.Volume, behind, x.From, why).
				WithAdvice("Strake goes on by itself when it can. If the source is lost, %s makes this one the volume.",
					shell.Inline("strake replica promote %s", x.Volume)))
		}
	}
	list, err := r.localStandbys(ctx)
	for _, s := range list {
		if now := r.o.Clock.Now(); min(now.Sub(s.LastContact), now.Sub(r.o.Started)) < standbyTimeout {
			continue
		}
		what := fmt.Sprintf("replica %s of volume %s", s.ReplicaName, s.Volume)
		if s.ReplicaName == replica.FormerSource {
			what = "the former source of volume " + s.Volume
		}
		out = append(out, problem.New("standby_gone", problem.Warning, s.Volume+"/"+s.ReplicaName, "%s has not asked since %s, and %s are kept for it",
			what, s.LastContact.UTC().Format(time.RFC3339), units.FormatSize(s.PinnedBytes)).
			WithAdvice("See that it runs and reaches this server. If it is gone for good, %s releases the space.",
				shell.Inline("strake replica forget %s --volume %s", s.ReplicaName, s.Volume)))
	}
	return out, err
}

// Samples returns the metrics of the replicas of all groups.
func (r *Replicas) Samples(ctx context.Context) (list []telemetry.Sample) {
	for _, x := range r.All(ctx) {
		if x.LagSeconds != nil {
			list = append(list, telemetry.Gauge("replica_lag_seconds",
				"Seconds since a replica was last known to have all data of its source.", *x.LagSeconds, "volume", x.Volume))
		}
		working := 1
		if x.State == api.ReplicaWaiting {
			working = 0
		}
		list = append(list,
			telemetry.Gauge("replica_up", "1 while a replica receives the changes of its source, otherwise 0.", working, "volume", x.Volume),
			telemetry.Gauge("replica_coming_bytes", "Upper bound of the bytes that a replica still lacks of the snapshot being copied.",
				x.BytesTotal-x.BytesDone, "volume", x.Volume))
	}
	return list
}
