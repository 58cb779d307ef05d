package main

import (
	"io"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

type groupCmd struct {
	Create groupCreateCmd `cmd:"" help:"Create a group."`
	List   groupListCmd   `cmd:"" help:"List groups with their members."`
	Set    groupSetCmd    `cmd:"" help:"Change a group's policies or gid."`
	Remove groupRemoveCmd `cmd:"" help:"Remove a group that has no members."`
}

type groupCreateCmd struct {
	Name   string   `arg:"" help:"Name: letters, digits and + = , . @ _ -."`
	GID    *uint32  `name:"gid" help:"Gid of the group (default: none; the group then only grants policies)." placeholder:"N"`
	Policy []string `help:"Access policy of all members; may be given several times." placeholder:"POLICY"`
}

func (c *groupCreateCmd) Run(g *globals) error {
	req := api.GroupCreate{Name: c.Name, GID: c.GID, Policies: c.Policy}
	return change(g, apiv1.CreateUserGroup, req, c.Name, "made group %s")
}

type groupListCmd struct{}

func (c *groupListCmd) Run(g *globals) error {
	return report(g, apiv1.ListUserGroups, api.Empty{}, func(w io.Writer, l api.Groups) {
		var t [][]any
		for _, one := range l.Groups {
			gid := any("-")
			if one.GID != nil {
				gid = *one.GID
			}
			t = append(t, []any{one.Name, gid, joined(one.Policies), joined(one.Members)})
		}
		rows(w, []any{"GROUP", "GID", "POLICIES", "MEMBERS"}, t)
	})
}

type groupSetCmd struct {
	Name     string   `arg:"" help:"Name of the group."`
	GID      *uint32  `name:"gid" help:"New gid." placeholder:"N" xor:"gid"`
	NoGID    bool     `name:"no-gid" help:"Remove the gid." xor:"gid"`
	Policy   []string `help:"Access policy to add; may be given several times." placeholder:"POLICY"`
	NoPolicy []string `help:"Access policy to remove; may be given several times." placeholder:"POLICY"`
}

func (c *groupSetCmd) Run(g *globals) error {
	if c.GID == nil && !c.NoGID && len(c.Policy)+len(c.NoPolicy) == 0 {
		return fsapi.Errorf(fsapi.Invalid, "nothing to change: see 'strake help group set'")
	}
	req := api.GroupSet{Name: c.Name, GID: c.GID, NoGID: c.NoGID, Policies: c.Policy, RemovePolicies: c.NoPolicy}
	return change(g, apiv1.SetUserGroup, req, c.Name, "changed group %s")
}

type groupRemoveCmd struct {
	Name string `arg:"" help:"Name of the group."`
}

func (c *groupRemoveCmd) Run(g *globals) error {
	return change(g, apiv1.DeleteUserGroup, api.Named{Name: c.Name}, c.Name, "deleted group %s")
}
