package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
)

type clusterGroupCmd struct {
	Create clusterGroupCreateCmd `cmd:"" help:"Create another metadata group. All nodes join it."`
	List   clusterGroupListCmd   `cmd:"" help:"List the additional metadata groups and their state."`
	Remove clusterGroupRemoveCmd `cmd:"" help:"Remove a metadata group that has no volumes."`
}

type clusterGroupCreateCmd struct{}

func (c *clusterGroupCreateCmd) Run(g *globals) error {
	if err := chooseNewBuckets(g); err != nil {
		return err
	}
	v, err := client.Invoke(g.ctx, g.client(), apiv1.AddMetadataGroup, api.Empty{})
	if err != nil {
		return err
	}
	return g.out.done(v, "group %d is being created. 'strake cluster group list' shows when it is ready for volumes", v.GroupID)
}

// chooseNewBuckets says what a further group does to new S3 buckets, unless the administrator has chosen already. On a
// terminal it offers to keep them in the default volume.
func chooseNewBuckets(g *globals) error {
	const key = "s3.new_buckets"
	l, err := client.Invoke(g.ctx, g.client(), apiv1.ShowConfig, api.Empty{})
	if err != nil || !slices.ContainsFunc(l.Settings, func(s api.Setting) bool { return s.Key == key && s.IsDefault }) {
		return err
	}
	printWarning("with several groups, each new S3 bucket is a volume of its own, so mounts, backups and site replicas of the " +
		"default volume lack it. 'strake config set " + key + "=directories' keeps new buckets in the default volume")
	if interactive(g) && askYesNo(g, "Keep them in the default volume?") {
		_, err = client.Invoke(g.ctx, g.client(), apiv1.SetConfig, api.SettingsChange{Set: config.Shared{key: "directories"}})
	}
	return err
}

type clusterGroupListCmd struct{}

func (c *clusterGroupListCmd) Run(g *globals) error {
	return report(g, apiv1.ListMetadataGroups, api.Empty{}, func(w io.Writer, v api.ClusterGroups) {
		var t [][]any
		for _, r := range v.Groups {
			t = append(t, []any{r.GroupID, r.State, r.Leader, r.Volumes, r.DataDir, r.Load.CallsPerSecond, strings.Join(r.Voters, ",")})
		}
		rows(w, []any{"GROUP", "STATE", "LEADER", "VOLUMES", "DATA", "CALLS/S", "VOTERS"}, t)
		for _, r := range v.Groups {
			if r.Note != "" {
				fmt.Fprintf(w, "group %d: %s\n", r.GroupID, r.Note)
			}
		}
	})
}

type clusterGroupRemoveCmd struct {
	Number uint32 `arg:"" help:"Number of the group."`
}

func (c *clusterGroupRemoveCmd) Run(g *globals) error {
	v, err := client.Invoke(g.ctx, g.client(), apiv1.RemoveMetadataGroup, api.ClusterGroupRemove{GroupID: c.Number})
	if err != nil {
		return err
	}
	return g.out.done(v, "group %d is being removed from all nodes", c.Number)
}
