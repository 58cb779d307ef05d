package samba

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/osfs"
)

// Service is the systemd unit that runs Follow.
const Service = "strake-samba.service"

const unitPath = "/etc/systemd/system/" + Service

// unitText avoids all settings that create a mount namespace, because smbd must see the mounts.
const unitText = `# Written by 'strake samba enable'. 'strake samba disable' removes it.
[Unit]
Description=Strake's users and files for Samba
After=strake.service time-sync.target
StartLimitIntervalSec=0

[Service]
Type=notify
ExecStart=%s
Restart=always
RestartSec=5s
KillMode=mixed
TimeoutStopSec=5min

[Install]
WantedBy=multi-user.target
`

// HasSystemd reports whether systemd runs this machine (sd_booted(3)).
func HasSystemd() bool {
	_, err := os.Stat("/run/systemd/system")
	return err == nil
}

// StartService has systemd run a command as Service, now and at every boot.
func StartService(ctx context.Context, command []string) error {
	words, literal := make([]string, len(command)), strings.NewReplacer("%", "%%", "$", "$$")
	for i, word := range command {
		words[i] = literal.Replace(strconv.Quote(word))
	}
	if err := osfs.ReplaceFile(osfs.OS{}, unitPath, fmt.Appendf(nil, unitText, strings.Join(words, " ")), 0o644); err != nil {
		return err
	}
	for _, args := range [][]string{{"daemon-reload"}, {"enable", Service}, {"restart", Service}} {
		if _, err := run(ctx, "systemctl", args...); err != nil {
			return err
		}
	}
	return nil
}

// RemoveService undoes StartService, if that was done.
func RemoveService(ctx context.Context) error {
	if _, err := os.Stat(unitPath); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if _, err := run(ctx, "systemctl", "disable", "--now", Service); err != nil {
		return err
	}
	if err := os.Remove(unitPath); err != nil {
		return err
	}
	_, err := run(ctx, "systemctl", "daemon-reload")
	return err
}
