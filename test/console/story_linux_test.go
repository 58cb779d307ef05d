package console

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// terminal is one on a machine, and remembers what its user has typed.
type terminal struct {
	*testing.T
	home    string
	command func(args ...string) *exec.Cmd
	typed   []string
}

func (m *terminal) data() string { return filepath.Join(m.home, "data", "strake") }

// look runs a command that only reads, and that the story does not need: it is the test that wants to know.
func (m *terminal) look(args ...string) string {
	m.Helper()
	out, err := m.command(args...).CombinedOutput()
	if err != nil {
		m.Fatalf("strake %v: %v\n%s", args, err, out)
	}
	return string(out)
}

// enter runs a command of the user.
func (m *terminal) enter(args ...string) string {
	m.Helper()
	m.typed = append(m.typed, args[0])
	out := m.look(args...)
	m.Logf("$ strake %s\n%s", strings.Join(args, " "), out)
	return out
}

func (m *terminal) serve() *harness.Process {
	m.Helper()
	m.typed = append(m.typed, "serve")
	p := harness.Serve(m, m.command("serve"))
	m.Logf("$ strake serve\n%s", p.Output())
	return p
}

// atMost fails if more commands were typed.
func (m *terminal) atMost(n int) {
	m.Helper()
	if len(m.typed) > n {
		m.Errorf("it took the commands %v, want %d at most", m.typed, n)
	}
}

// home is a family's server and laptop, and a browser.
type home struct {
	*rig
	server, laptop *terminal
	authority      *x509.CertPool    // of the first server
	files          map[string][]byte // what the laptop must see, by path
}

func newHome(t *testing.T) *home {
	harness.Slow(t)
	harness.FUSE(t)
	if !isolated() {
		harness.Missing(t, "network and mount namespaces")
	}
	// The cable is plugged in before the browser starts, which drops its requests when the network changes.
	m := harness.NewMachine(t)
	ip := func(args ...string) {
		if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
			t.Fatalf("ip %v: %v: %s", args, err, out)
		}
	}
	ip("link", "set", "lan1", "netns", m.Name)
	t.Cleanup(func() {
		m.IP(fmt.Sprint("link set lan1 netns ", os.Getpid()))
		ip("link", "set", "lan1", "up")
	})
	m.IP("addr add 192.168.77.2/24 dev lan1", "link set lan1 up")

	r := &home{rig: newBrowser(t), files: map[string][]byte{}}
	r.laptop = &terminal{T: t, home: m.Home, command: func(args ...string) *exec.Cmd { return m.Command(r.strake, args...) }}
	r.newServer()
	return r
}

// newServer is a machine with nothing but the program: no file, and no keys in its environment.
func (r *home) newServer() {
	dir := r.TempDir()
	r.server = &terminal{T: r.T, home: dir, command: func(args ...string) *exec.Cmd {
		c := exec.Command(r.strake, args...)
		c.Dir, c.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "XDG_DATA_HOME=" + filepath.Join(dir, "data")}
		return c
	}}
}

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) read(file string) []byte {
	r.Helper()
	content, err := os.ReadFile(file)
	r.must(err)
	return content
}

// The first quarter of an hour, and the worst day: from a fresh install to two disks, a bucket, two people and a
// laptop; then the server is gone with its disks, and the kit brings everything back.
func TestStory(t *testing.T) {
	r := newHome(t)
	disks, bucket := []string{r.disk("disk1"), r.disk("disk2")}, r.provider()
	server := r.server.serve()
	link := signInLink.FindString(r.server.enter("console")) // the server's output is a log here, and has none
	r.url = server.URL("console")
	r.listen()
	kit := r.walkGuide(link, disks, bucket)
	r.addPeople()
	r.shareHoliday()
	r.connectLaptop()
	r.write("home/ben/note.txt", 12)
	r.write("family/list.txt", 12)
	r.write("home/ben/films/boat.bin", 6<<20+1)
	r.checkLaptop()

	r.server.atMost(3)
	r.laptop.atMost(1)
	if server.Exited() || strings.Count(server.Output(), "\nready") != 1 {
		t.Errorf("the server was restarted:\n%s", server.Output())
	}
	r.checkNoConfiguration()

	r.awaitBucket()
	r.askSafety()
	r.drillWithKit(kit)
	r.do(chromedp.Navigate("about:blank"))
	server.Kill()
	for _, dir := range disks {
		r.must(unix.Unmount(dir, 0))
		r.must(os.Remove(dir))
	}
	r.must(os.RemoveAll(r.server.home))

	r.newServer()
	r.server.enter("recover", kit, "--yes") // there is no terminal to ask on
	r.server.serve()
	r.server.atMost(2)
	r.checkAuthority()
	harness.Eventually(t, "the mount works again", func() error { _, err := os.ReadDir(r.mounted("home/ben/films")); return err })
	r.checkLaptop()
	r.write("home/ben/films/after.bin", 2<<20)
	r.checkLaptop()
	r.laptop.atMost(1)
	r.checkPeople()

	r.changeSettings()
	r.signInByLink(link)
	r.quiet()
}

func password(name string) string { return "the password of " + name }

// addPeople adds Ben, and a folder for everybody. The owner, Anna, goes on under her own name.
func (r *home) addPeople() {
	r.press("Add a person")
	r.fill(map[string]string{"name": "Ben", "password": password("Ben"), "again": password("Ben")})
	r.press("Add")
	r.see("/home/ben")
	r.open("#sharing", "Shared folders")
	r.press("Share a folder…")
	r.see("They may") // the page has a field for a path, too
	r.fill(map[string]string{"path": "/photos", "user": "everybody"})
	r.press("Share it")
	r.see("/photos is shared with everybody")
	r.shot("people")
	r.open("#devices", "No device has access yet.")
	r.press("Connect a computer…")
	r.until(`document.querySelector('#ask-user')?.value === 'anna'`)
	r.press("Cancel")
	r.signInAs("Anna", password("Anna"))
}

// shareHoliday lets Ben read a folder of Anna's, to which she uploads a file.
func (r *home) shareHoliday() {
	r.open("#files/main/home/anna", "New folder")
	for _, name := range []string{"diary", "holiday"} {
		r.press("New folder")
		r.do(chromedp.SendKeys("#ask-name", name+"\n"))
		r.see(name + "\nFolder")
	}
	r.open("#files/main/home/anna/holiday", "Upload files")
	plan, file := []byte("We sail at dawn.\n"), filepath.Join(r.dir, "plan.txt")
	r.must(os.WriteFile(file, plan, 0o600))
	r.files["home/anna/holiday/plan.txt"] = plan
	r.value(`HTMLInputElement.prototype.click = function () { this.hidden = true; document.body.append(this) }, ''`) // in place of the system's dialog
	r.press("Upload files")
	r.do(chromedp.SetUploadFiles("input[type=file]", []string{file}))
	r.until(`document.querySelector('.files tbody')?.innerText.includes('plan.txt')`)
	r.shot("files")
	r.press("This folder…")
	r.press("Share with people…")
	r.fill(map[string]string{"user": "user:ben", "access": "read"})
	r.shot("share")
	r.press("Share it")
	r.see("is shared with ben")
}

// connectLaptop types the command that the console shows on Ben's laptop.
func (r *home) connectLaptop() {
	r.open("#devices", "No device has access yet.")
	r.press("Connect a computer…")
	r.fill(map[string]string{"user": "ben"})
	r.press("Show the code")
	r.see("Waiting for the computer")
	r.shot("code")
	words := strings.Fields(r.value(`document.querySelector('.pairing code').textContent`))
	if len(words) != 3 {
		r.Fatalf("the console shows %q, want strake connect CODE", words)
	}
	r.Cleanup(func() { _ = r.laptop.command("umount", "--force", r.mounted("")).Run() }) // it may not be mounted
	if out := r.laptop.enter(words[1:]...); !strings.Contains(out, r.mounted("home/ben")) {
		r.Errorf("connect does not say where Ben may write:\n%s", out)
	}
	r.see("mounted now")
	r.until(`(rows => rows.length === 1 && /Computer of ben.*Volume main/s.test(rows[0].innerText))([...document.querySelectorAll('ul.devices li')].filter(li => !li.innerText.includes('The server itself')))`)
	r.shot("devices")
}

func (r *home) mounted(path string) string { return filepath.Join(r.laptop.home, "Strake", path) }

// write makes a file of random bytes through the laptop's mount.
func (r *home) write(path string, size int) {
	r.Helper()
	content := make([]byte, size)
	_, _ = rand.Read(content) // it never fails
	r.must(os.MkdirAll(filepath.Dir(r.mounted(path)), 0o755))
	f, err := os.Create(r.mounted(path))
	r.must(err)
	_, err = f.Write(content)
	r.must(errors.Join(err, f.Sync(), f.Close()))
	r.files[path] = content
}

// checkLaptop reads every byte through the mount and, past its caches, by a command without flags. Ben has his own
// folder, may only read the shared one, and gets nothing else of Anna's.
func (r *home) checkLaptop() {
	r.Helper()
	for path, want := range r.files {
		if !bytes.Equal(r.read(r.mounted(path)), want) {
			r.Errorf("the mount has other bytes in %s", path)
		}
		if r.laptop.look("cat", "/"+path) != string(want) {
			r.Errorf("the server has other bytes in %s", path)
		}
	}
	if out := r.laptop.look("ls"); !strings.Contains(out, "home") {
		r.Errorf("strake ls says:\n%s", out)
	}
	if out := r.laptop.look("ls", "/home/anna"); !strings.Contains(out, "holiday") || strings.Contains(out, "diary") {
		r.Errorf("of Anna's folder, Ben sees:\n%s", out)
	}
	for _, path := range []string{"home/anna/holiday/plan.txt", "home/anna/holiday/new.txt"} {
		if err := os.WriteFile(r.mounted(path), []byte("We stay."), 0o644); !errors.Is(err, fs.ErrPermission) {
			r.Errorf("Ben writes %s: %v", path, err)
		}
	}
}

// checkNoConfiguration fails if a configuration file has come to be.
func (r *home) checkNoConfiguration() {
	r.must(filepath.WalkDir(r.server.home, func(name string, _ fs.DirEntry, _ error) error {
		if strings.HasSuffix(name, ".toml") {
			r.Errorf("the server has %s", name)
		}
		return nil // files come and go
	}))
}

// awaitBucket waits until Safety says that the machine may be lost, and the bucket has the last moments, too.
func (r *home) awaitBucket() {
	r.open("#safety", "If this machine is lost")
	var seq uint64 // of the metadata when the bucket had all content
	harness.Eventually(r, "the bucket has everything", func() error {
		var s api.Status
		out, _ := r.server.command("status", "--json").Output() // its exit code is the health
		r.must(json.Unmarshal(out, &s))
		if seq == 0 && s.Write.DirtyBytes+s.Redundancy.Writing.Bytes+s.Redundancy.LocalOnly.Bytes == 0 {
			seq = s.Metadata.LastSeq
		}
		if seq == 0 || s.Metadata.BackupSeq < seq {
			return fmt.Errorf("not yet: %+v %+v %+v", s.Write, s.Redundancy, s.Metadata)
		}
		return nil
	})
	r.see("the recovery kit brings the files back")
	harness.Eventually(r, "the console says what status does", func() error {
		cards := r.value(`[...document.querySelectorAll('.verdict')].map(c => 'if ' + c.querySelector('h2').textContent.slice(3) + ': ' + c.querySelector('strong').textContent).join('\n')`)
		lines, status := strings.Split(cards, "\n"), r.server.look("status")
		if len(lines) != 3 || !strings.HasSuffix(lines[0], "nothing is lost") || !strings.Contains(status, "any one drive may fail") || !strings.Contains(status, lines[1]) || !strings.Contains(status, lines[2]) {
			return fmt.Errorf("the console says\n%s\nand status\n%s", cards, status)
		}
		return nil
	})
}

// checkAuthority fails unless a device that trusts the first server trusts this one.
func (r *home) checkAuthority() {
	for _, port := range []string{"7420", "7422"} {
		c, err := tls.Dial("tcp", lanAddress+":"+port, &tls.Config{RootCAs: r.authority, MinVersion: tls.VersionTLS12})
		r.must(err)
		_ = c.Close()
	}
}

// checkPeople signs both in on the recovered server, and leaves Anna signed in.
func (r *home) checkPeople() {
	r.do(chromedp.Navigate(strings.Replace(r.url, "http:", "https:", 1) + "/"))
	r.do(chromedp.WaitVisible("#user"))
	r.shot("sign-in")
	r.do(chromedp.SendKeys("#user", "Ben"), chromedp.SendKeys("#password", password("Ben")+"\n"))
	r.see("Shared with me")
	r.see("note.txt")
	r.shot("member")
	r.press("holiday")
	r.see("plan.txt")
	r.lacks("Upload files", "New folder")
	r.signInAs("Anna", password("Anna"))
	r.open("#files/main/home/anna", "diary\nFolder")
	r.open("#safety", "Recovery kit")
	r.shot("safety-recovered")
}
