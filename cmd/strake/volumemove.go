package main

import (
	"fmt"
	"io"
	"os"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
)

type volumeMoveCmd struct {
	Name           string  `arg:"" help:"Name of the volume."`
	Group          *uint32 `help:"Metadata group to move it to: 'strake cluster group list' shows them." placeholder:"N"`
	WithoutHistory bool    `help:"Discard the volume's snapshots and trash, instead of moving them too."`
	Wait           bool    `help:"Return when the volume has moved."`
	Cancel         bool    `help:"Cancel the move."`
}

// movePoll is the polling interval of --wait.
const movePoll = 300 * time.Millisecond

func (c *volumeMoveCmd) Run(g *globals) error {
	if c.Cancel {
		return change(g, apiv1.CancelVolumeMove, api.Named{Name: c.Name}, c.Name, "volume %s stays where it is")
	}
	if c.Group == nil {
		return fsapi.Errorf(fsapi.Invalid, "give the destination of volume %s with --group N: 'strake cluster group list' shows the groups", c.Name)
	}
	m, err := client.Invoke(g.ctx, g.client(), apiv1.MoveVolume, api.VolumeMove{Name: c.Name, Group: *c.Group, WithoutHistory: c.WithoutHistory})
	if err != nil {
		return err
	}
	if !c.Wait {
		return g.out.done(m, "volume %s is moving to group %d; 'strake volume list' shows its progress", c.Name, *c.Group)
	}
	for waits := ""; ; {
		v, err := client.Invoke(g.ctx, g.client(), apiv1.ShowVolume, api.Named{Name: c.Name})
		switch {
		case err != nil:
			return err
		case v.Moving == nil && v.Group == *c.Group:
			return g.out.done(v, "volume %s is in group %d", c.Name, *c.Group)
		case v.Moving == nil:
			return fsapi.Errorf(fsapi.Interrupted, "the move of volume %s was cancelled: it is in group %d", c.Name, v.Group)
		case v.Moving.BlockedBy != waits && v.Moving.BlockedBy != "":
			waits = v.Moving.BlockedBy
			fmt.Fprintln(os.Stderr, moveLine(v.Moving))
		}
		if clock.Sleep(g.ctx, clock.Real, movePoll) != nil {
			return fsapi.Errorf(fsapi.Interrupted, "volume %s is still moving: %s cancels the move",
				c.Name, shell.Inline("strake volume move %s --cancel", c.Name))
		}
	}
}

// printMoves prints a line for each volume that is being moved.
func printMoves(w io.Writer, vs []api.Volume) {
	for _, v := range vs {
		if m := v.Moving; m != nil {
			fmt.Fprintln(w, moveLine(m))
		}
	}
}

func moveLine(m *api.Moving) string {
	line := fmt.Sprintf("%s moves from group %d to group %d: %s", m.Volume, m.From, m.To, m.State)
	if m.BytesTotal > 0 && m.State == api.MoveCopying {
		line += fmt.Sprintf(", %s of %s", size(m.BytesDone), size(m.BytesTotal))
	}
	if m.BlockedBy != "" {
		line += ". It waits: " + m.BlockedBy
	}
	return line
}
