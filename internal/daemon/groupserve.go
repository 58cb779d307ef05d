package daemon

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/store"
)

// orphanGrace is how long the server of a group may take to store what was written when the server that started it
// was killed.
const orphanGrace = 10 * time.Second

// ServeGroup serves this node's part in a further group of its cluster, for the node's own server. in has the
// configuration, as a line of JSON, and then the number of the node's further groups, again after each change.
// An empty line asks for the end, and in ends when that server does: so does this one then.
// Signals do not end it: service managers send them to all processes, and the other may still need this one.
func ServeGroup(ctx context.Context, again <-chan struct{}, in io.Reader, out io.Writer) error {
	var cfg config.Config
	orders := bufio.NewReader(in)
	given, err := orders.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(given, &cfg)
	}
	if err != nil || cfg.Group == 0 {
		return fsapi.Errorf(fsapi.Invalid, "only the server of a node starts this, for a group that 'strake cluster group create' made")
	}
	log, err := telemetry.NewLogger(os.Stderr, cfg.Log.Level, cfg.Log.Format)
	if err != nil {
		return err
	}
	store.ShareMemory(&cfg)
	resize := func() bool {
		line, err := orders.ReadString('\n')
		groups, perr := strconv.Atoi(strings.TrimSpace(line))
		if err != nil || perr != nil {
			return false
		}
		cfg.Share.SetGroups(groups)
		return true
	}
	resize() // before any cache is made
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	orphaned := make(chan struct{})
	go func() { // until the process ends: nothing else can end the read
		for resize() {
		}
		stop()
		_, _ = io.Copy(io.Discard, orders)
		close(orphaned)
	}()
	ended := make(chan error, 1)
	go func() { ended <- serveOn(ctx, again, cfg, log.With("group", cfg.Group), out) }()
	select {
	case err = <-ended:
	case <-orphaned:
		select {
		case err = <-ended:
		case <-time.After(orphanGrace):
			err = fsapi.Errorf(fsapi.IO, "the server of this node was killed, and group %d could not store everything within %v", cfg.Group, orphanGrace)
		}
	}
	if err != nil {
		_, _ = fmt.Fprintln(out, agent.GroupFailed+problem.OneLine(err)) // nobody may be there to read it
	}
	return err
}
