//go:build (linux || darwin) && !clientonly

package main

import (
	"cmp"
	"os"
	"slices"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/shell"
)

// The configuration file and data directory of the packaged systemd service.
const (
	packagedConfig = "/etc/strake/strake.toml"
	packagedData   = "/var/lib/strake"
)

// startCommand returns the command that starts a server on the data directory that this command has prepared.
func (f configFlags) startCommand(cfg *config.Config) string {
	return cmp.Or(f.serviceCommand(cfg), f.serveCommand(cfg))
}

// serveCommand returns a 'strake serve' command with these flags.
func (f configFlags) serveCommand(cfg *config.Config) string {
	command := "strake serve"
	if cfg.Data.Dir == packagedData {
		command = sudoPrefix() + command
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

// serviceCommand returns the command that starts the packaged service. It returns "" if the service is not
// installed, uses another data directory, or would lack one of these flags.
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
	return sudoPrefix() + "systemctl enable --now strake"
}

// sudoPrefix returns "sudo " if this command runs under sudo, for suggested commands that need the same rights.
func sudoPrefix() string {
	if os.Getenv("SUDO_USER") != "" {
		return "sudo "
	}
	return ""
}
