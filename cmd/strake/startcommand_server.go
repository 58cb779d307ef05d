//go:build (linux || darwin) && !clientonly

package main

import (
	"cmp"
	"os"
	"slices"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/shell"
)

// Where the service of the packages has its configuration and its store.
const (
	packagedConfig = "/etc/strake/strake.toml"
	packagedData   = "/var/lib/strake"
)

// startCommand is what starts the server on a data directory that a command with these flags has prepared.
func (f configFlags) startCommand(cfg *config.Config) string {
	return cmp.Or(f.serviceCommand(cfg), f.serveCommand(cfg))
}

// serveCommand is 'strake serve' with these flags.
func (f configFlags) serveCommand(cfg *config.Config) string {
	command := "strake serve"
	if cfg.Data.Dir == packagedData {
		command = sudoAgain() + command
	}
	if cfg.Data.Dir != defaultData() {
		command += " --data " + shell.Quote(cfg.Data.Dir)
	}
	for _, flag := range [][2]string{{"config", f.Config}, {"password-file", f.PasswordFile}, {"bucket", f.Bucket}, {"tikv", f.TiKV}} {
		if flag[1] != "" {
			command += " --" + flag[0] + " " + shell.Quote(flag[1])
		}
	}
	if f.Lease {
		command += " --single-writer-lease"
	}
	return command
}

// serviceCommand starts the packaged service. It is "" if that is not installed, has another data directory, or would
// lack one of these flags.
func (f configFlags) serviceCommand(cfg *config.Config) string {
	installed := slices.ContainsFunc([]string{"/usr/lib", "/lib", "/etc"}, func(dir string) bool {
		_, err := os.Stat(dir + "/systemd/system/strake.service")
		return err == nil
	})
	if !installed || f != (configFlags{}) && f != (configFlags{Config: packagedConfig}) {
		return ""
	}
	packaged, err := config.Load(packagedConfig, func(string) string { return "" }) // the service does not get this environment
	if err != nil || cmp.Or(packaged.Data.Dir, packagedData) != cfg.Data.Dir {
		return ""
	}
	return sudoAgain() + "systemctl enable --now strake"
}

// sudoAgain begins a command that needs the rights which this one has.
func sudoAgain() string {
	if os.Getenv("SUDO_USER") != "" {
		return "sudo "
	}
	return ""
}
