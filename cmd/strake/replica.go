package main

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/textfile"
)

type replicaCmd struct {
	Create  replicaCreateCmd  `cmd:"" help:"Create a site replica: a volume that follows one on another server and can take over from it."`
	Follow  replicaFollowCmd  `cmd:"" help:"Make a local volume follow the one that took over from it, or change the address or token of a replica's source."`
	List    replicaListCmd    `cmd:"" help:"List replicas with their lag, and the followers of this server's volumes."`
	Promote replicaPromoteCmd `cmd:"" help:"Promote a replica to a writable volume."`
	Forget  replicaForgetCmd  `cmd:"" help:"Release the data kept here for a replica that no longer exists."`
}

// sourceFlags say which volume to follow.
type sourceFlags struct {
	From      string   `help:"Server that has the source, or the nodes of its cluster, separated by commas." placeholder:"URL" required:""`
	Source    string   `help:"What the volume is called there (default: as here)." placeholder:"VOLUME"`
	FromToken string   `help:"File that holds a token of the source with the role admin. One for that volume alone is enough." placeholder:"FILE" required:"" type:"path"`
	FromCA    string   `name:"from-ca" help:"PEM certificates to trust besides the system's, for a source with https://." placeholder:"FILE" type:"path"`
	As        string   `help:"What the source calls this replica (default: the name of the server's machine)." placeholder:"NAME"`
	MaxLag    spanFlag `help:"Lag above which a problem is reported (default: 15m)." placeholder:"TIME"`
}

func (f *sourceFlags) request(volume string) (api.ReplicaCreate, error) {
	req := api.ReplicaCreate{Volume: volume, Server: f.From, Source: f.Source, ReplicaName: f.As, MaxLagSeconds: int64(time.Duration(f.MaxLag) / time.Second)}
	b, err := textfile.Read(f.FromToken)
	if err != nil {
		return req, fsapi.Wrap(fsapi.Invalid, err, "read the token")
	}
	req.Token = textfile.Value(b)
	if f.FromCA != "" {
		if b, err = textfile.Read(f.FromCA); err != nil {
			return req, fsapi.Wrap(fsapi.Invalid, err, "read the certificates to trust")
		}
		req.CA = string(textfile.Decode(b))
	}
	return req, nil
}

type replicaCreateCmd struct {
	Volume string `arg:"" help:"Name of the new volume."`
	sourceFlags
}

func (c *replicaCreateCmd) Run(g *globals) error {
	req, err := c.request(c.Volume)
	if err != nil {
		return err
	}
	r, err := client.Invoke(g.ctx, g.client(), apiv1.CreateReplica, req)
	if err != nil {
		return err
	}
	printWarning(r.Warning)
	return g.out.done(r, "%s follows %s; 'strake replica list' shows its progress", r.Volume, r.From)
}

type replicaFollowCmd struct {
	Volume string `arg:"" help:"Volume that is to follow. Changes that the source does not have are kept in a snapshot."`
	sourceFlags
	MoveRetained bool `help:"Follow even if files under retention then stay only in that snapshot."`
}

func (c *replicaFollowCmd) Run(g *globals) error {
	req, err := c.request(c.Volume)
	if err != nil {
		return err
	}
	req.DemoteExisting, req.MoveRetained = true, c.MoveRetained
	r, err := client.Invoke(g.ctx, g.client(), apiv1.CreateReplica, req)
	if err != nil {
		return err
	}
	printWarning(r.Warning)
	if r.DivergedSnapshot != "" {
		return g.out.done(r, "%s follows %s. Changes that never reached the source are in its snapshot %s", r.Volume, r.From, r.DivergedSnapshot)
	}
	return g.out.done(r, "%s follows %s, which has all of its changes", r.Volume, r.From)
}

type replicaListCmd struct{}

func (c *replicaListCmd) Run(g *globals) error {
	return report(g, apiv1.ListReplicas, api.Empty{}, func(w io.Writer, l api.VolumeReplicas) {
		if len(l.Replicas) > 0 || len(l.Standbys) == 0 {
			var t [][]any
			for i := range l.Replicas {
				r := &l.Replicas[i]
				t = append(t, []any{r.Volume, r.From, r.State, lagText(r), comingText(r)})
			}
			rows(w, []any{"REPLICA", "FOLLOWS", "STATE", "LAG", "COMING"}, t)
		}
		for i := range l.Replicas {
			if r := &l.Replicas[i]; r.Error != "" {
				inert.Fprintf(w, "%s: %s\n", r.Volume, r.Error)
			}
		}
		if len(l.Standbys) > 0 {
			var t [][]any
			for _, s := range l.Standbys {
				note := ""
				if s.Frozen {
					note = "takes over: the volume is read-only"
				}
				t = append(t, []any{s.Volume, s.ReplicaName, when(s.LastContact), size(s.PinnedBytes), note})
			}
			rows(w, []any{"VOLUME", "FOLLOWED BY", "SEEN", "HOLDS", ""}, t)
		}
	})
}

func lagText(r *api.VolumeReplica) string {
	if r.LagSeconds == nil {
		return "nothing whole yet"
	}
	return (time.Duration(*r.LagSeconds) * time.Second).String()
}

func comingText(r *api.VolumeReplica) string {
	if r.BytesTotal == 0 {
		return ""
	}
	more := ""
	if r.TotalIsPartial {
		more = " or more"
	}
	return fmt.Sprintf("%s of %s%s", size(r.BytesDone), size(r.BytesTotal), more)
}

type replicaPromoteCmd struct {
	Volume string `arg:"" help:"Volume. A source that was made read-only for a switch can be made writable again, too."`
	Switch bool   `help:"First make the source read-only and copy its last changes, so that nothing is lost." xor:"how"`
	Anyway bool   `help:"Promote although the source is reachable, and leave the source as it is: both are then writable." xor:"how"`
}

func (c *replicaPromoteCmd) Run(g *globals) error {
	p, err := client.Invoke(g.ctx, g.client(), apiv1.PromoteReplica, api.ReplicaPromote{Volume: c.Volume, Switchover: c.Switch, Force: c.Anyway})
	if err != nil {
		return err
	}
	return g.out.done(p, "%s is writable now, with the state of its source at %s", p.Volume, when(p.SyncPoint))
}

type replicaForgetCmd struct {
	As     string `arg:"" help:"What 'strake replica list' shows as FOLLOWED BY."`
	Volume string `help:"Volume." short:"V"`
	yesFlag
}

func (c *replicaForgetCmd) Run(g *globals) error {
	e, err := postConfirmed(g, c.yesFlag, apiv1.ForgetReplica, api.ReplicaForget{Volume: c.Volume, ReplicaName: c.As})
	if err != nil {
		return err
	}
	return g.out.done(e, "released the data of %s that was kept for %s", cmp.Or(c.Volume, "the default volume"), c.As)
}
