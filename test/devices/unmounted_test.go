package devices

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// account runs shell commands as one user of a machine, in a mount namespace in which that user may open /dev/fuse.
type account struct {
	*machine
	uid, home string
	holder    int // process that keeps the mount namespace
}

func newAccount(m *machine, uid int) *account {
	top, err := os.MkdirTemp("", "account") // others cannot enter the directories of the test
	must(m.T, err)
	m.Cleanup(func() { must(m.T, os.RemoveAll(top)) })
	holder := m.Command("unshare", "--mount", "sh", "-ec", `umount -a -l -t fuse.strake || true
		mount -t tmpfs -o mode=755 none "$0"; cd "$0"; cp "$1" strake
		mknod -m 666 fuse c 10 229; mount --bind fuse /dev/fuse
		mkdir home; chown $2:$2 home; echo ready; exec sleep 1h`, top, m.strake, strconv.Itoa(uid))
	p := harness.Start(m.T, holder)
	harness.Until(m.T, "the mount namespace", func() bool { return strings.Contains(p.Output(), "ready") })
	return &account{m, strconv.Itoa(uid), filepath.Join(top, "home"), holder.Process.Pid}
}

func (a *account) args(script string) []string {
	return []string{
		"--mount", "--target", strconv.Itoa(a.holder), "setpriv", "--reuid", a.uid, "--regid", a.uid, "--clear-groups",
		"env", "-u", "XDG_DATA_HOME", "HOME=" + a.home, "XDG_RUNTIME_DIR=" + a.home, "PATH=" + filepath.Dir(a.home) + ":" + os.Getenv("PATH"),
		"sh", "-ec", "cd; " + script,
	}
}

// sh runs a script, which must succeed and print a text.
func (a *account) sh(want, script string) {
	a.Helper()
	if out, err := a.Command("nsenter", a.args(script)...).CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
		a.Fatalf("%s: %v, want %q in:\n%s", script, err, want, out)
	}
}

func (a *account) eventually(script string) {
	a.Helper()
	harness.Eventually(a.T, script, func() error { return a.Command("nsenter", a.args(script)...).Run() })
}

func (m *machine) addPerson(name string) {
	m.Helper()
	must(m.T, os.WriteFile(m.Path("password"), []byte("a long enough password"), 0o600))
	m.run("added", "user", "add", name, "--password-file", m.Path("password"))
}

func TestUnmountedDirectory(t *testing.T) {
	harness.Slow(t)
	harness.Root(t)
	harness.FUSE(t)
	harness.Tool(t, "fusermount3")
	harness.Tool(t, "setfattr")
	t.Parallel()
	nas := newMachine(t, harness.Program(t))
	harness.Serve(t, nas.Command(nas.strake, "serve"))
	nas.addPerson("Anna")

	t.Run("an ordinary user is refused", func(t *testing.T) {
		u := newAccount(&machine{t, nas.Machine, nas.strake}, 65534)
		const save = "echo text >files/essay || echo refused"
		u.sh("", "mkdir -m 775 files; strake connect --no-login --dir files "+nas.code().Code+" 127.0.0.1; strake umount files")
		u.sh("refused", save)

		login := u.Command("nsenter", u.args("exec strake connect --foreground 9<files")...)
		p := harness.Start(t, login)
		u.eventually("test -d files/home/anna")
		harness.Until(t, "the mount is complete", func() bool {
			beneath, err := os.Stat("/proc/" + strconv.Itoa(login.Process.Pid) + "/fd/9")
			return err == nil && beneath.Mode().Perm() == 0o555
		})
		must(t, login.Process.Signal(syscall.SIGKILL))
		harness.Until(t, "the crash", p.Exited)
		u.sh("refused", save)
		u.sh("refused", "fusermount3 -u files; "+save)

		// An earlier release left the directory writable.
		u.sh("home/anna/old", `chmod u+w files; mkdir -p files/album/sealed; echo early >files/old; echo photo >files/album/sealed/photo
			setfattr -n user.xdg.tags -v holiday files/old; chmod a-w files/old files/album/sealed; strake connect`)
		u.sh("early\nphoto\n444\nholiday", `test ! -e 'files (saved while unmounted)'; cd files/home/anna
			cat old album/sealed/*; stat -c %a old; getfattr --only-values -n user.xdg.tags old`)
		u.sh("775", "strake disconnect; stat -c %a files")
	})

	t.Run("root's files are brought in", func(t *testing.T) {
		u := newAccount(&machine{t, nas.Machine, nas.strake}, 0)
		u.sh("", "strake connect --no-login "+nas.code().Code+" 127.0.0.1; echo first >Strake/home/anna/a.txt; strake umount Strake")
		u.sh("a program is using", `mkdir -p Strake/home/anna Strake/docs/empty; echo second >Strake/home/anna/a.txt
			head -c 20000000 /dev/zero >Strake/docs/large; ln -s large Strake/docs/link
			exec 3>Strake/open; cd Strake; (cd; strake connect 3>&-); echo late >&3; echo beneath >beneath`)
		u.eventually("test ! -e 'Strake (saved while unmounted)' -a -e Strake/home/anna/beneath")
		u.sh("first\nsecond\nlate\nbeneath\n20000000\n", "cd Strake/home/anna; cat a.txt 'a (saved while unmounted).txt' open beneath; wc -c <docs/link; ls docs/empty")
		u.sh("they stay in", "strake umount Strake; echo last >Strake/last; strake disconnect; test -s Strake/last")
	})
}
