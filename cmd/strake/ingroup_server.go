//go:build (linux || darwin) && !clientonly

package main

import (
	"fmt"
	"os"

	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/core/config"
)

func groupConfig(cfg config.Config, number uint32) (config.Config, error) {
	return agent.OfflineConfig(cfg, number)
}

func groupPlace(where string, number uint32) (string, error) { return agent.GroupPlace(where, number) }

// otherGroups are the further groups in a data directory and in places, unless --group has selected one.
func (g *globals) otherGroups(cfg *config.Config, places ...string) ([]uint32, error) {
	if g.group != nil {
		return nil, nil
	}
	return agent.GroupsIn(cfg.Data.Dir, places)
}

// noteOtherGroups says which groups a command has left out that works on one store at a time.
func (g *globals) noteOtherGroups(cfg *config.Config, places ...string) {
	others, err := g.otherGroups(cfg, places...)
	if err != nil {
		fmt.Fprintln(os.Stderr, "strake:", err)
	}
	for _, number := range others {
		noteGroupLeftOut(number)
	}
}
