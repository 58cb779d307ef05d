//go:build !(linux || darwin) || clientonly

package main

import (
	"context"
	"io"

	"github.com/strakefs/strake/internal/client/connection"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file stands in for the *_server.go files in builds without a server: on Windows, for example, and with the
// tag clientonly. The commands stay in the grammar, and fail with advice on where to run them.

// hasServer reports whether this build can run a server and serve mounts.
const hasServer = false

// needsServerBuild returns the error of a command that must open a data directory.
func needsServerBuild(command string) error {
	return fsapi.Errorf(fsapi.NotSupported, "a server and its data directory are on Linux and macOS only: run 'strake %s' there", command)
}

// needsServerFlag returns the error of a command that works in this build only with --server.
func needsServerFlag(command string) error {
	return fsapi.Errorf(fsapi.NotSupported,
		"no server was named: give --server URL, or set STRAKE_SERVER; only on Linux and macOS 'strake %s' works without one", command)
}

func (c *serveCmd) Run(*globals) error          { return needsServerBuild("serve") }
func (c *initCmd) Run(*globals) error           { return needsServerBuild("init") }
func (c *clusterJoinCmd) Run(*globals) error    { return needsServerBuild("cluster join") }
func (c *clusterRecoverCmd) Run(*globals) error { return needsServerBuild("cluster recover") }

func (c *clusterSalvageCmd) Run(*globals) error { return needsServerBuild("cluster salvage") }

func (c *recoverCmd) Run(*globals) error     { return needsServerBuild("recover") }
func (c *extractCmd) Run(*globals) error     { return needsServerBuild("extract") }
func (c *keyUnlockCmd) Run(*globals) error   { return needsServerBuild("key unlock") }
func (c *metaLoadCmd) Run(*globals) error    { return needsServerBuild("meta load") }
func (c *metaHistoryCmd) Run(*globals) error { return needsServerBuild("meta history") }
func (c *metaRestoreCmd) Run(*globals) error { return needsServerBuild("meta restore") }

func syncRemoteMounts(context.Context, *globals) error { return nil }

func readKit(string) ([]byte, error) { return nil, needsServerBuild("drill --kit") }

// debugCmd accepts any arguments, so that the user gets advice instead of a syntax error.
type debugCmd struct {
	Args []string `arg:"" optional:"" passthrough:"" help:"Works on Linux and macOS only."`
}

func (c *sambaEnableCmd) Run(*globals) error  { return needsServerBuild("samba enable") }
func (c *sambaDisableCmd) Run(*globals) error { return needsServerBuild("samba disable") }

func (c *debugCmd) Run(*globals) error { return needsServerBuild("debug") }

func (c *fsckCmd) runOffline(*globals, *checkPrinter) error {
	if c.Rebuild {
		return needsServerBuild("fsck --rebuild")
	}
	return needsServerFlag("fsck")
}

func metaBackupOffline(*globals, config.Config, api.MetaBackup, func(api.MetaBackupEvent) error) error {
	return needsServerFlag("meta backup")
}

func metaDumpOffline(context.Context, config.Config, api.MetaDump, io.Writer) error {
	return needsServerFlag("meta dump")
}

func (c *mountCmd) attach(*globals, string) error { return needsServerBuild("mount") }

func (g *globals) explainLocked(err error) error { return err }

func attached(string) bool { return false }

func removeParked(string) bool { return false }

func mountState(context.Context, *connection.Server) (saveState, api.OfflineStatus, error) {
	return notSaved, api.OfflineStatus{}, fsapi.NotExist
}

func forgetOffline(*connection.Server) {}

func (*offlineCmd) Run(*globals) error {
	return fsapi.Errorf(fsapi.NotSupported, "offline folders are part of a mount, and this build mounts nothing")
}

func (*spoolCmd) Run(*globals) error {
	return fsapi.Errorf(fsapi.NotSupported, "a spool is part of a mount, and this build mounts nothing")
}

const spoolName = "spool"

type mountReports []struct{}

func surveyMounts(*globals, bool) mountReports   { return nil }
func (mountReports) needAttention() bool         { return false }
func (mountReports) concernServer(*globals) bool { return false }
func (mountReports) print(io.Writer, bool)       {}

func uploadStraysNow(context.Context, *connection.Server) {}
func strayDir(*connection.Server) string                  { return "" }
func releaseMountPoint(*connection.Server)                {}

// detach finds nothing: this program mounts nothing itself.
func detach(_ *globals, dir string, _ bool) error {
	return fsapi.Errorf(fsapi.NotExist, "nothing is mounted at %s by this program", dir)
}

// serverUser returns root's uid, since this build has no local server.
func serverUser(*globals) int { return 0 }

func groupConfig(cfg config.Config, _ uint32) (config.Config, error) {
	return cfg, needsServerBuild("… --group")
}
func groupPlace(string, uint32) (string, error)              { return "", needsServerBuild("… --group") }
func (g *globals) noteOtherGroups(*config.Config, ...string) {}

func createForStoreOwner(string) {}
