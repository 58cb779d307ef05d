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

// servesHere says whether this program can be a server.
const servesHere = false

// onLinux is what a command says that opens a data directory.
func onLinux(command string) error {
	return fsapi.Errorf(fsapi.NotSupported, "a server and its data directory are on Linux and macOS only: run 'strake %s' there", command)
}

// orServer is what a command says that could ask a server instead.
func orServer(command string) error {
	return fsapi.Errorf(fsapi.NotSupported, "no server was named: give --server URL, or set STRAKE_SERVER; only on Linux and macOS 'strake %s' works without one", command)
}

func (c *serveCmd) Run(*globals) error          { return onLinux("serve") }
func (c *initCmd) Run(*globals) error           { return onLinux("init") }
func (c *clusterJoinCmd) Run(*globals) error    { return onLinux("cluster join") }
func (c *clusterRecoverCmd) Run(*globals) error { return onLinux("cluster recover") }

func (c *recoverCmd) Run(*globals) error     { return onLinux("recover") }
func (c *extractCmd) Run(*globals) error     { return onLinux("extract") }
func (c *keyUnlockCmd) Run(*globals) error   { return onLinux("key unlock") }
func (c *metaLoadCmd) Run(*globals) error    { return onLinux("meta load") }
func (c *metaHistoryCmd) Run(*globals) error { return onLinux("meta history") }
func (c *metaRestoreCmd) Run(*globals) error { return onLinux("meta restore") }

func readKit(string) ([]byte, error) { return nil, onLinux("drill --kit") }

// debugCmd takes what the one on Linux does, to say where that is.
type debugCmd struct {
	Args []string `arg:"" optional:"" passthrough:"" help:"Works on Linux and macOS only."`
}

func (c *sambaEnableCmd) Run(*globals) error  { return onLinux("samba enable") }
func (c *sambaDisableCmd) Run(*globals) error { return onLinux("samba disable") }

func (c *debugCmd) Run(*globals) error { return onLinux("debug") }

func (c *fsckCmd) here(*globals, *verdict) error {
	if c.Rebuild {
		return onLinux("fsck --rebuild")
	}
	return orServer("fsck")
}

func metaBackupHere(*globals, config.Config, api.MetaBackup, func(api.MetaBackupEvent) error) error {
	return orServer("meta backup")
}

func metaDumpHere(context.Context, config.Config, api.MetaDump, io.Writer) error {
	return orServer("meta dump")
}

func (c *mountCmd) attach(*globals, string) error { return onLinux("mount") }

func (g *globals) orLocked(err error) error { return err }

func attached(string) bool { return false }

func mountState(context.Context, *connection.Server) (saveState, api.OfflineStatus, error) {
	return notSaved, api.OfflineStatus{}, fsapi.NotExist
}

func forgetOffline(*connection.Server) {}

func (*offlineCmd) Run(*globals) error {
	return fsapi.Errorf(fsapi.NotSupported, "offline folders are part of a mount, and this build mounts nothing")
}

func bringIn(context.Context, *connection.Server) {}
func strayDir(*connection.Server) string          { return "" }
func giveDirBack(*connection.Server)              {}

// detach finds nothing: this program mounts nothing itself.
func detach(_ *globals, dir string, _ bool) error {
	return fsapi.Errorf(fsapi.NotExist, "nothing is mounted at %s by this program", dir)
}

// serverUser is root: no server of this machine has another user.
func serverUser(*globals) int { return 0 }

func groupConfig(cfg config.Config, _ uint32) (config.Config, error) {
	return cfg, onLinux("… --group")
}
func groupPlace(string, uint32) (string, error)              { return "", onLinux("… --group") }
func (g *globals) noteOtherGroups(*config.Config, ...string) {}
