package launchd

import (
	"encoding/xml"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestPlist(t *testing.T) {
	j := Job{Label: "x.y", Args: []string{"/usr/local/bin/strake", "serve", "--mount", "/Users/ä/A & <B>"}, Log: "/log", User: "ann"}
	var list struct {
		Keys    []string `xml:"dict>key"`
		Strings []string `xml:"dict>string"`
		Numbers []int    `xml:"dict>integer"`
		Args    []string `xml:"dict>array>string"`
	}
	if err := xml.Unmarshal([]byte(j.Plist()), &list); err != nil {
		t.Fatal(err)
	}
	const keys = "Label ProgramArguments UserName StandardOutPath StandardErrorPath RunAtLoad KeepAlive ExitTimeOut ProcessType Umask"
	if strings.Join(list.Keys, " ") != keys || !slices.Equal(list.Args, j.Args) || !slices.Equal(list.Numbers, []int{60, 63}) ||
		!slices.Equal(list.Strings, []string{"x.y", "ann", "/log", "/log", "Interactive"}) {
		t.Errorf("%+v from\n%s", list, j.Plist())
	}
}

// fakeLaunchctl keeps one job. As launchd may, it answers bootout before the job has ended, and refuses a second bootstrap.
const fakeLaunchctl = `#!/bin/sh
cd "$(dirname "$0")"
case $1 in
kill) touch saving ;;
print)
	[ ! -e running ] || printf '\tpid = 42\n'
	[ ! -e saving ] || rm saving running
	if [ -e ending ]; then rm ending loaded; else [ -e loaded ]; fi ;;
bootout) [ ! -e running ] || touch killed; touch ending; exit 36 ;;
bootstrap) if [ -e loaded ] || grep -q refused "$3"; then echo "Bootstrap failed: 5"; exit 5; fi; cp "$3" loaded; touch running ;;
esac
`

func TestInstallAndRemove(t *testing.T) {
	home, ctx := t.TempDir(), t.Context()
	d := Login(501, home)
	d.Launchctl = filepath.Join(home, "launchctl")
	if err := os.WriteFile(d.Launchctl, []byte(fakeLaunchctl), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, program := range []string{"/first", "/second"} {
		if err := d.Install(ctx, &Job{Label: "x", Args: []string{program}}); err != nil {
			t.Fatal(err)
		}
		if b, _ := os.ReadFile(filepath.Join(home, "loaded")); !strings.Contains(string(b), program) {
			t.Errorf("launchd does not run %s: %s", program, b)
		}
	}
	if err := d.Remove(ctx, "x"); err != nil || d.Loaded(ctx, "x") {
		t.Errorf("remove: %v", err)
	}
	if _, err := os.Stat(filepath.Join(home, "killed")); err == nil {
		t.Error("a running job was booted out, which kills it after a minute")
	}
	if err := d.Install(ctx, &Job{Label: "x", Args: []string{"/refused"}}); err == nil || !strings.Contains(err.Error(), "Bootstrap failed") {
		t.Errorf("a refused job: %v", err)
	}
	if err := d.Remove(ctx, "x"); !errors.Is(err, fsapi.NotExist) {
		t.Errorf("something was left: %v", err)
	}
}

func TestMountDisksAtBoot(t *testing.T) {
	const write = "write /Library/Preferences/SystemConfiguration/autodiskmount AutomountDisksWithoutUserLogin -bool true"
	for name, c := range map[string]struct {
		onRead, onWrite string
		turnedOn        bool
	}{
		"not set":    {"exit 1", ":", true},
		"turned off": {"echo 0", ":", false},
		"refused":    {"exit 1", "exit 1", false},
	} {
		d := Domain{Defaults: filepath.Join(t.TempDir(), "defaults")}
		script := "#!/bin/sh\nif [ $1 = read ]; then " + c.onRead + "; else " + c.onWrite + `; printf %s "$*" >"$0.args"; fi`
		if err := os.WriteFile(d.Defaults, []byte(script), 0o700); err != nil {
			t.Fatal(err)
		}
		err := d.MountDisksAtBoot(t.Context())
		args, _ := os.ReadFile(d.Defaults + ".args")
		if (string(args) == write) != c.turnedOn || (err == nil) != c.turnedOn || err != nil && !strings.HasSuffix(err.Error(), write) {
			t.Errorf("%s: ran %q: %v", name, args, err)
		}
	}
}
