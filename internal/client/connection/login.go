package connection

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/client/launchd"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// loginName names the login item.
const loginName = "strake-connect"

// agentLabel is the launchd label of the login item.
const agentLabel = "io.github.strakefs.connect"

// The files of the login item, below the user's configuration directory.
const (
	unitFile      = "systemd/user/" + loginName + ".service"
	unitLink      = "systemd/user/default.target.wants/" + loginName + ".service"
	autostartFile = "autostart/" + loginName + ".desktop"
)

// The mount waits for its server itself, so the unit is simple and does not delay the login.
const unitText = `# Written by strake connect. strake disconnect removes it.
[Unit]
Description=Mount of the Strake server

[Service]
ExecStart=%s connect --foreground
Restart=on-failure
RestartSec=30
NotifyAccess=main
KillMode=mixed

[Install]
WantedBy=default.target
`

const autostartText = `# Written by strake connect. strake disconnect removes it.
[Desktop Entry]
Type=Application
Name=Strake
Comment=Mount of the Strake server
Exec=%s connect --foreground
Terminal=false
`

// InstallLogin arranges for "PROGRAM connect --foreground" to run at each login, and returns the file that it
// wrote: a launchd agent on macOS, a systemd user unit if systemd manages the session, and otherwise an XDG
// autostart entry. It starts nothing. launchd and systemd restart the command unless it exits with 0.
func InstallLogin(program string) (file string, err error) {
	if runtime.GOOS == "darwin" {
		return installAgent(program)
	}
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", fsapi.Wrap(fsapi.NotExist, err, "find your configuration directory")
	}
	if strings.ContainsAny(program, "\"'`$\\\n") { // units and desktop entries escape these differently
		return "", fsapi.Errorf(fsapi.Invalid, "the path %q cannot be started at login: move strake to one without quotes, $ and backslashes", program)
	}
	word := `"` + strings.ReplaceAll(program, "%", "%%") + `"`
	if hasUserManager() {
		file = filepath.Join(dir, unitFile)
		if err = replace(file, fmt.Appendf(nil, unitText, word)); err == nil {
			err = enable(file, filepath.Join(dir, unitLink))
		}
	} else {
		file = filepath.Join(dir, autostartFile)
		err = replace(file, fmt.Appendf(nil, autostartText, word))
	}
	return file, fsapi.Wrap(fsapi.IO, err, "set up the mount at login")
}

func installAgent(program string) (file string, err error) {
	home, err := os.UserHomeDir()
	if err == nil {
		job := launchd.Job{Label: agentLabel, Args: []string{program, "connect", "--foreground"}, Log: filepath.Join(home, "Library", "Logs", loginName+".log")}
		file = launchd.Login(os.Getuid(), home).Path(agentLabel)
		err = replace(file, []byte(job.Plist()))
	}
	return file, fsapi.Wrap(fsapi.IO, err, "set up the mount at login")
}

func removeAgent(ctx context.Context) error {
	home, err := os.UserHomeDir()
	if err == nil {
		err = launchd.Login(os.Getuid(), home).Remove(ctx, agentLabel)
	}
	if errors.Is(err, fsapi.NotExist) {
		return nil
	}
	return err
}

// hasUserManager reports whether systemd runs for this user.
func hasUserManager() bool {
	run := os.Getenv("XDG_RUNTIME_DIR")
	_, err := os.Stat(filepath.Join(run, "systemd"))
	return run != "" && err == nil
}

// enable does what systemctl --user enable does.
func enable(unit, link string) error {
	if err := os.MkdirAll(filepath.Dir(link), 0o700); err != nil {
		return err
	}
	if err := remove(link); err != nil {
		return err
	}
	return os.Symlink(unit, link)
}

// RemoveLogin undoes InstallLogin, which need not have been called.
func RemoveLogin(ctx context.Context) error {
	if runtime.GOOS == "darwin" {
		return removeAgent(ctx)
	}
	dir, err := os.UserConfigDir()
	if err != nil {
		return fsapi.Wrap(fsapi.NotExist, err, "find your configuration directory")
	}
	for _, name := range []string{unitLink, unitFile, autostartFile} {
		if e := remove(filepath.Join(dir, name)); !errors.Is(e, syscall.ENOTDIR) {
			err = errors.Join(err, e)
		}
	}
	return fsapi.Wrap(fsapi.IO, err, "remove the mount at login")
}
