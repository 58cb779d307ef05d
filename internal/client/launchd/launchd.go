// Package launchd installs and removes jobs of launchd(8), the service manager of macOS.
//
// It owns: their property lists (launchd.plist(5)), the calls of launchctl(1), and the setting that gives jobs their
// disks before a login. It must not know what a job runs.
// It builds on every system, so that tests on Linux cover it.
package launchd

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	// exitTimeout is the time between SIGTERM and SIGKILL when launchd stops a job. launchd is reported to reduce
	// longer values to this one.
	exitTimeout = time.Minute
	// stopTimeout is how long Remove waits for a job to exit.
	stopTimeout = 5 * time.Minute
)

// Job is a program that starts with its domain, and again when it fails.
type Job struct {
	Label string   // unique in the domain, in reverse DNS form
	Args  []string // the first is the absolute path of the program
	Log   string   // file that its output is appended to; "": none
	User  string   // the account that runs a job of the System domain; "": root
}

// Plist returns the property list of the job.
func (j *Job) Plist() string {
	var b strings.Builder
	entry := func(key, value string) { fmt.Fprintf(&b, "\t<key>%s</key>\n\t%s\n", key, value) }
	b.WriteString(xml.Header + `<!DOCTYPE plist PUBLIC "-//Apple//DTD PLIST 1.0//EN" "http://www.apple.com/DTDs/PropertyList-1.0.dtd">` + "\n")
	b.WriteString("<plist version=\"1.0\">\n<dict>\n")
	entry("Label", plistString(j.Label))
	args := ""
	for _, a := range j.Args {
		args += "\t\t" + plistString(a) + "\n"
	}
	entry("ProgramArguments", "<array>\n"+args+"\t</array>")
	if j.User != "" {
		entry("UserName", plistString(j.User))
	}
	if j.Log != "" {
		entry("StandardOutPath", plistString(j.Log))
		entry("StandardErrorPath", plistString(j.Log))
	}
	entry("RunAtLoad", "<true/>")
	entry("KeepAlive", "<dict><key>SuccessfulExit</key><false/></dict>")
	entry("ExitTimeOut", fmt.Sprintf("<integer>%d</integer>", exitTimeout/time.Second))
	entry("ProcessType", plistString("Interactive")) // launchd throttles the processor and disk use of other types
	entry("Umask", fmt.Sprintf("<integer>%d</integer>", 0o077))
	b.WriteString("</dict>\n</plist>\n")
	return b.String()
}

func plistString(s string) string {
	var b strings.Builder
	_ = xml.EscapeText(&b, []byte(s)) // a Builder does not fail
	return "<string>" + b.String() + "</string>"
}

// Domain is a set of jobs that start together.
type Domain struct {
	Target    string // as launchctl names it
	Dir       string // of the property lists
	Launchctl string // path of the program
	Defaults  string // path of defaults(1); only System has it
}

const launchctl = "/bin/launchctl"

// System returns the domain that starts at boot. Only root may change it.
func System() Domain {
	return Domain{Target: "system", Dir: "/Library/LaunchDaemons", Launchctl: launchctl, Defaults: "/usr/bin/defaults"}
}

// Login returns the domain that starts when a user logs in at the screen.
func Login(uid int, home string) Domain {
	return Domain{Target: fmt.Sprint("gui/", uid), Dir: filepath.Join(home, "Library", "LaunchAgents"), Launchctl: launchctl}
}

// Path returns the file name of a job's property list.
func (d Domain) Path(label string) string { return filepath.Join(d.Dir, label+".plist") }

// Loaded reports whether launchd has a job, running or not.
func (d Domain) Loaded(ctx context.Context, label string) bool {
	return d.run(ctx, "print", d.Target+"/"+label) == nil
}

// Install starts a job, now and with the domain. It first stops and replaces one with the same label. After an error
// from launchd, the job is not installed.
func (d Domain) Install(ctx context.Context, j *Job) error {
	if err := d.Remove(ctx, j.Label); err != nil && !errors.Is(err, fsapi.NotExist) {
		return err
	}
	path := d.Path(j.Label)
	err := os.MkdirAll(d.Dir, 0o755)
	if err == nil {
		err = os.WriteFile(path, []byte(j.Plist()), 0o644)
	}
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "write the launchd job")
	}
	_ = d.run(ctx, "enable", d.Target+"/"+j.Label) // it may have been disabled; bootstrap reports what matters
	if err := d.run(ctx, "bootstrap", d.Target, path); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}

// MountDisksAtBoot makes macOS mount external disks at boot and keep them after a logout. By default they are mounted
// only while a user is logged in at the screen. The setting is for the whole machine, and Remove leaves it. If an
// administrator has turned it off, it stays off, with fsapi.Precondition. d must be the System domain.
func (d Domain) MountDisksAtBoot(ctx context.Context) error {
	const file, key = "/Library/Preferences/SystemConfiguration/autodiskmount", "AutomountDisksWithoutUserLogin"
	write := []string{"write", file, key, "-bool", "true"}
	advice := "To turn it on, run: sudo defaults " + strings.Join(write, " ")
	value, _ := exec.CommandContext(ctx, d.Defaults, "read", file, key).Output() // fails if it is not set
	if strings.TrimSpace(string(value)) == "0" {
		return fsapi.Errorf(fsapi.Precondition, "%s is turned off. %s", key, advice)
	}
	if err := run(ctx, d.Defaults, write...); err != nil {
		return fmt.Errorf("%w. %s", err, advice)
	}
	return nil
}

// Remove stops a job, waits until it has ended, and deletes it: fsapi.NotExist if there is none.
func (d Domain) Remove(ctx context.Context, label string) error {
	loaded := d.Loaded(ctx, label)
	if loaded {
		if err := d.stop(ctx, label); err != nil {
			return err
		}
	}
	err := os.Remove(d.Path(label))
	switch {
	case !errors.Is(err, fs.ErrNotExist):
		return fsapi.Wrap(fsapi.IO, err, "remove the launchd job")
	case !loaded:
		return fsapi.Errorf(fsapi.NotExist, "there is no launchd job %s", d.Path(label))
	}
	return nil
}

// stop ends a job and unloads it. bootout alone would kill a job that is still saving data after exitTimeout, so stop
// first sends SIGTERM itself. launchd does not restart a job that exits with status 0.
func (d Domain) stop(ctx context.Context, label string) error {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	service := d.Target + "/" + label
	if pid := d.pid(ctx, service); pid != "" && d.run(ctx, "kill", "SIGTERM", service) == nil {
		if err := waitWhile(ctx, func() bool { return d.pid(ctx, service) == pid }); err != nil {
			return fsapi.Errorf(fsapi.Busy, "%s (process %s) is still stopping, and may be saving data: "+
				"see its log, and repeat this command when it has exited", label, pid)
		}
	}
	// bootout may return, with or without an error, while the job is still being unloaded.
	refusal := d.run(ctx, "bootout", service)
	if err := waitWhile(ctx, func() bool { return d.Loaded(ctx, label) }); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), errors.Join(err, refusal), "wait for the end of "+label)
	}
	return nil
}

// waitWhile polls busy until it returns false. It fails if ctx has ended, because launchctl could not run then.
func waitWhile(ctx context.Context, busy func() bool) error {
	for busy() {
		if err := clock.Sleep(ctx, clock.Real, 200*time.Millisecond); err != nil {
			return err
		}
	}
	return ctx.Err()
}

var pidLine = regexp.MustCompile(`(?m)^\s*pid = (\d+)$`)

// pid returns the process ID of a job. It returns "" if the job is not running, or if Apple has changed the output of
// 'launchctl print', whose format is not guaranteed.
func (d Domain) pid(ctx context.Context, service string) string {
	out, _ := exec.CommandContext(ctx, d.Launchctl, "print", service).Output() // fails if there is no such job
	if m := pidLine.FindSubmatch(out); m != nil {
		return string(m[1])
	}
	return ""
}

func (d Domain) run(ctx context.Context, args ...string) error {
	return run(ctx, d.Launchctl, args...)
}

func run(ctx context.Context, program string, args ...string) error {
	out, err := exec.CommandContext(ctx, program, args...).CombinedOutput()
	if err != nil {
		line := strings.Join(strings.Fields(string(out)), " ")
		return fsapi.Errorf(fsapi.Other, "%s %s: %s (%w)", filepath.Base(program), strings.Join(args, " "), line, err)
	}
	return nil
}
