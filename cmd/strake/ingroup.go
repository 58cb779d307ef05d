package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// groupNumber is the number of a metadata group: a set of volumes in a cluster with its own metadata and leader.
// Group 0 uses the node's data directory, and group N its subdirectory groups/N.
type groupNumber uint32

// inGroup adds the flag --group, which restricts a command and its subcommands to one metadata group.
type inGroup struct {
	OnlyGroup *groupNumber `name:"group" group:"In a cluster:" help:"Act on this metadata group alone. Run it on a voter." placeholder:"N"`
}

// selectedGroup returns the value of inGroup's flag, or nil if it was not given.
func selectedGroup(k *kong.Context) *groupNumber {
	for _, f := range k.Flags() {
		if n, ok := f.Target.Interface().(*groupNumber); ok {
			return n
		}
	}
	return nil
}

// groupData returns the data directory whose socket serves the group that --group selects.
func (g *globals) groupData() (string, error) {
	switch {
	case g.group == nil:
		return g.Data, nil
	case g.Server != "":
		return "", fsapi.Errorf(fsapi.Invalid, "--group does not work with --server: run the command on a voter, or leave out --group")
	case *g.group == 0:
		return "", fsapi.Errorf(fsapi.Invalid, "a running server answers for group 0 and the others together: leave out --group 0")
	}
	dir := filepath.Join(g.Data, "groups", fmt.Sprint(*g.group))
	if _, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) {
		return "", fsapi.Errorf(fsapi.NotExist,
			"this node has no part in group %d: run the command on a voter. 'strake cluster group list' shows the groups", *g.group)
	}
	return dir, nil
}

// inFurtherGroup reports whether the command goes to a further group, by --group or by that group's data directory.
func (g *globals) inFurtherGroup() bool {
	return g.Server == "" && (g.group != nil || filepath.Base(filepath.Dir(filepath.Clean(g.Data))) == "groups")
}

// leaveGroup sends the further requests of a command to group 0, which answers for all groups. A further group passes
// changes of nodes and drives on, so a command must wait for all groups before it says that a disk may go. It reports
// whether the command was in a further group.
func (g *globals) leaveGroup() bool {
	if !g.inFurtherGroup() {
		return false
	}
	if g.group == nil {
		g.Data = filepath.Dir(filepath.Dir(filepath.Clean(g.Data)))
	}
	g.group, g.cachedClient = nil, nil
	return true
}

// noteShared tells a user who has named a further group that the change of what reached the others too.
func (g *globals) noteShared(what string) {
	if g.inFurtherGroup() {
		printWarning("All metadata groups share " + what + ", so this applies to all of them.")
	}
}

// loadGroup loads the configuration of the group that --group selects, by default group 0.
func (f configFlags) loadGroup(g *globals) (config.Config, error) {
	cfg, err := f.load(g)
	if err != nil || g.group == nil || *g.group == 0 {
		return cfg, err
	}
	if g.Server != "" {
		_, err = g.groupData()
		return cfg, err
	}
	return groupConfig(cfg, uint32(*g.group))
}

func noteGroupLeftOut(number uint32) {
	fmt.Fprintf(os.Stderr, "strake: metadata group %d is not included: if it needs this too, repeat the command with --group %[1]d\n", number)
}

// noteGroupsOf warns about omitted groups like noteOtherGroups, but asks a running server, whose data directory
// may be on another machine.
func (g *globals) noteGroupsOf(server *client.Client) {
	if g.group != nil {
		return
	}
	list, err := client.Invoke(g.ctx, server, apiv1.ListVolumes, api.VolumesReq{Brief: true})
	if err != nil {
		fmt.Fprintf(os.Stderr, "strake: further metadata groups are not included, and the server does not say whether it has any: %v\n", err)
	}
	noted := map[uint32]bool{0: true}
	for i := range list.Volumes {
		if number := list.Volumes[i].Group; !noted[number] {
			noted[number] = true
			noteGroupLeftOut(number)
		}
	}
}

// locations makes the paths of drives and backups absolute. With --group it returns that group's subdirectory of each.
func (g *globals) locations(list []string) (_ []string, err error) {
	list = absolute(list)
	for i := 0; i < len(list) && err == nil && g.group != nil && *g.group != 0; i++ {
		list[i], err = groupPlace(list[i], uint32(*g.group))
	}
	return list, err
}
