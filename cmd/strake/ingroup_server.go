//go:build (linux || darwin) && !clientonly

package main

import (
	"cmp"
	"errors"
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

// noteGroup heads the output about a further group.
func noteGroup(number uint32) { fmt.Fprintf(os.Stderr, "strake: metadata group %d:\n", number) }

// eachOtherGroup calls fn for otherGroups, and goes on after a failure. It skips a group that is neither in places nor
// has metadata in the data directory.
func (g *globals) eachOtherGroup(node *config.Config, places []string, fn func(config.Config) error) error {
	others, failed := g.otherGroups(node, places...)
	var problems error
	for _, number := range others {
		if at, _ := agent.GroupPlaces(places, number); len(at) == 0 && (len(places) > 0 || !agent.HasGroup(node.Data.Dir, number)) {
			fmt.Fprintf(os.Stderr, "strake: metadata group %d is left out: its metadata is not here\n", number)
			continue
		}
		cfg, err := groupConfig(*node, number)
		if err == nil {
			err = fn(cfg)
		}
		if errors.Is(err, errProblems) {
			problems = err
		} else if err != nil {
			failed = errors.Join(failed, fmt.Errorf("group %d: %w", number, err))
		}
	}
	return cmp.Or(failed, problems)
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
