//go:build (linux || darwin) && !clientonly

package main

import (
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/recovery"
)

// Opening a store in a bucket for writing fences the server that has it, which loses its unsynced writes.

// confirmTakeover warns before a server takes a store from one that may still run, and asks on a terminal.
func confirmTakeover(g *globals, cfg config.Config) error {
	return askTakeover(g, recovery.FindRival(g.ctx, cfg, false))
}

// refuseTakeover is confirmTakeover for a tool, which is refused if that server is seen to run. advice says what to do then.
func refuseTakeover(g *globals, cfg config.Config, advice string) error {
	rival := recovery.FindRival(g.ctx, cfg, true)
	if rival != nil && rival.Runs {
		return fsapi.Errorf(fsapi.Busy, "the server on %s still runs, and would lose the store to this command: %s. Nothing was changed", rival.Host, advice)
	}
	return askTakeover(g, rival)
}

func askTakeover(g *globals, rival *recovery.Rival) error {
	if rival == nil {
		return nil
	}
	state := "has not stopped cleanly, and may still run"
	if rival.Runs {
		state = "still runs"
	}
	printWarning(fmt.Sprintf("The server on %s %s. Once the store is taken over, that server cannot write, and its unsynced changes are missing here.",
		rival.Host, state))
	if interactive(g) && !askYesNo(g, "Take the store over?") {
		return errors.New("nothing was changed")
	}
	return nil
}
