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

// otherGroups returns the groups other than 0 that exist in the data directory or in the given drives and backups.
// It returns none if --group has selected a group.
func (g *globals) otherGroups(cfg *config.Config, locations ...string) ([]uint32, error) {
	if g.group != nil {
		return nil, nil
	}
	return agent.GroupsIn(cfg.Data.Dir, locations)
}

// noteGroup prints the heading for the output about an additional group.
func noteGroup(number uint32) { fmt.Fprintf(os.Stderr, "strake: metadata group %d:\n", number) }

// eachOtherGroup calls fn with the configuration of each of otherGroups, and continues after a failure. It skips a
// group that has no metadata in the given locations or, if there are none, in the data directory.
func (g *globals) eachOtherGroup(node *config.Config, locations []string, fn func(config.Config) error) error {
	others, failed := g.otherGroups(node, locations...)
	var problems error
	for _, number := range others {
		if at, _ := agent.GroupPlaces(locations, number); len(at) == 0 && (len(locations) > 0 || !agent.HasGroup(node.Data.Dir, number)) {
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

// noteOtherGroups warns about the groups that were omitted by a command that handles one group at a time.
func (g *globals) noteOtherGroups(cfg *config.Config, locations ...string) {
	others, err := g.otherGroups(cfg, locations...)
	if err != nil {
		fmt.Fprintln(os.Stderr, "strake:", err)
	}
	for _, number := range others {
		noteGroupLeftOut(number)
	}
}
