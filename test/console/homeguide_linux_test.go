package console

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

const (
	consoleAddress = "https://" + lanAddress + ":7420"
	// providerAddress is reserved for documentation. It is not private, so a bucket there counts as outside the house.
	providerAddress = "203.0.113.10"
)

// family is what the pages of the home guide leave to the later ones.
type family struct {
	bucket  map[string]string
	webhook string
	kit     string // the file
	process *harness.Process
}

// TestHomeGuide does in the browser what the pages of docs/start say, and takes their pictures. test/guides runs their
// commands.
func TestHomeGuide(t *testing.T) {
	if !*screenshot {
		harness.NightlyOnly(t)
	}
	r := newHome(t)
	// A local route makes the address this machine's, and keeps it out of those that the server announces.
	if out, err := exec.Command("ip", "route", "replace", "local", providerAddress, "dev", "lo").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	hook := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(hook.Close)
	f := &family{bucket: r.providerAt(providerAddress), webhook: hook.URL}

	r.dir = "/mnt" // of this mount namespace; the pictures show the paths
	r.must(unix.Mount("mnt", r.dir, "tmpfs", 0, ""))
	t.Cleanup(func() { _ = unix.Unmount("/mnt", unix.MNT_DETACH) })
	f.process = r.server.serve()
	r.do(chromedp.EmulateViewport(1100, 900))

	r.follow("setup.md", f.setUp)
	r.follow("people.md", addAndShare)
	r.follow("laptop.md", pairLaptop)
	r.follow("windows-mac.md", showSamba)
	r.follow("phone.md", connectPhone)
	r.follow("files.md", workWithFiles)
	r.follow("get-a-file-back.md", getFilesBack)
	r.follow("safety.md", f.checkSafety)
	r.follow("replace-a-disk.md", replaceDisk)
	r.follow("dead-machine.md", f.recoverMachine)
}

// largeDisk is disk with a size that suits a picture.
func (r *home) largeDisk(name string) string {
	dir := r.disk(name)
	r.must(unix.Mount("", dir, "", unix.MS_REMOUNT, "size=2T"))
	return dir
}

// administer opens the link of strake console.
func (r *home) administer() {
	r.do(chromedp.Navigate("about:blank"), chromedp.Navigate(signInLink.FindString(r.server.enter("console"))))
	r.see("local administrator")
}

// save stores a file of random bytes, as another device would.
func (r *home) save(path string, size int) {
	content, file := make([]byte, size), filepath.Join(r.TempDir(), "file")
	_, _ = rand.Read(content) // it never fails
	r.must(os.WriteFile(file, content, 0o600))
	r.server.look("put", file, path)
	r.files[strings.TrimPrefix(path, "/")] = content
}

// checkFile fails unless the server has the content that was last saved under a name.
func (r *home) checkFile(path string) {
	r.Helper()
	if r.server.look("cat", "/"+path) != string(r.files[path]) {
		r.Errorf("the server has other bytes in %s", path)
	}
}

func (f *family) setUp(p *reader) {
	disks := []string{p.largeDisk("disk1"), p.largeDisk("disk2")}
	p.administer()
	p.finds("Disks", "Use this disk")
	p.addDisks(disks...)
	p.choose("Next")
	p.finds("NAS", "Use this folder") // test/guides has a NAS
	p.choose("Skip")
	p.finds("Bucket", "Provider", "Test and add it")
	p.addBucket(f.bucket)
	p.choose("Next")
	p.finds("Copies", "Keep my files this way")
	p.picture("img/setup.png", ".steps, .guide h1, .choices label:nth-child(-n+2)")
	p.choose("Keep my files this way")
	p.finds("Network")
	p.choose("Open to the network…", "Open it")
	p.until(`location.protocol === 'https:' && document.body.innerText.includes(%q)`, consoleAddress)
	p.choose("Next")
	p.finds("People")
	p.enter("Name", "Anna")
	p.enter("Password", password("Anna"))
	p.fill(map[string]string{"again": password("Anna")})
	p.choose("Add")
	p.see("Who signs in")
	p.choose("Next")
	p.finds("Alerts")
	p.enter("URL of the webhook", f.webhook)
	p.choose("Send a test message")
	p.see("Alerts go to")
	p.choose("Next")
	p.finds("Recovery kit")
	p.choose("Make the kit")
	p.finds("Download")
	f.kit = p.download("Download")
	p.choose("I have saved it")
	p.step("done")
	p.choose("Settings", "Set-up guide")
	p.step("done")
}

func addAndShare(p *reader) {
	p.administer()
	p.choose("People", "Add a person…")
	p.enter("Name", "Ben")
	p.enter("Password", password("Ben"))
	p.fill(map[string]string{"again": password("Ben")})
	p.enter("Their folder holds at most", "200GB")
	p.finds("Administrator")
	p.choose("Add")
	p.see("/home/ben")
	p.finds("Password…")
	p.picture("img/people.png", "main section:has(ul.people) > :first-child, ul.people li:nth-child(-n+2)")

	p.server.look("mkdir", "/home/anna/Holiday")
	p.signInAs("Anna", password("Anna"))
	p.choose("Files")
	p.press("Holiday")
	p.see("There is nothing here.")
	p.choose("This folder…", "Share with people…")
	p.enter("With", "user:ben")
	p.enter("They may", "write")
	p.choose("Share it")
	p.see("/home/anna/Holiday is shared with ben")
	p.signInAs("Ben", password("Ben"))
	p.finds("Shared with me")
	p.see("Holiday")
	p.signInAs("Anna", password("Anna"))
	p.choose("Sharing", "Take back…")
	p.press("Take it back")
	p.see("No folder is shared.")
}

func pairLaptop(p *reader) {
	p.choose("Devices", "Connect a computer…")
	p.see("Waiting for the computer")
	p.picture("img/laptop.png", "dialog")
	words := strings.Fields(p.value(`document.querySelector('.pairing code').textContent`))
	p.Cleanup(func() { _ = p.laptop.command("umount", "--force", p.mounted("")).Run() }) // it may not be mounted
	p.laptop.enter(append(words[1:], "--name", "laptop")...)
	p.see("laptop is connected.")
	p.write("family/Shopping list.txt", 200)
	p.finds("Revoke…")
}

func showSamba(p *reader) {
	p.choose("Devices", "Show the steps…")
	p.see(`\\` + lanAddress + `\strake`)
	p.picture("img/windows-mac.png", "dialog")
	p.press("Done")
}

func connectPhone(p *reader) {
	p.choose("Devices", "Make an app password…")
	p.enter("Name of the device", "Anna's phone")
	p.choose("Make it")
	p.finds("Address", "User", "Password", "Download the certificate")
	p.enter("Steps for", "1")
	p.see("CA certificate")
	p.picture("img/phone.png", "dialog")
	p.press("Done")
	p.finds("Revoke…")
	p.do(chromedp.Click(`[aria-label="Revoke Anna's phone"]`))
	p.press("Revoke")
	p.lacks("Anna's phone")
}

const annasLetter = "home/anna/Letter to school.docx"

func workWithFiles(p *reader) {
	list := filesPage{rig: p.rig}
	p.save("/"+annasLetter, 18_000)
	p.save("/home/anna/Tax return.pdf", 840_000)
	p.save("/home/anna/Tickets.pdf", 120_000)
	for i := range 12 {
		p.save(fmt.Sprintf("/home/anna/Holiday/IMG_%d.dng", 4100+i), 4<<20)
	}
	p.choose("Files", "New folder")
	p.do(chromedp.SendKeys("#ask-name", "Recipes\n"))
	p.see("Recipes\nFolder")
	p.finds("Upload files", "Upload a folder", "Shortcuts")
	list.upload("Notes.txt")
	list.locate("Notes.txt", ".name")

	p.do(chromedp.Reload())
	list.click("Tickets.pdf", ".check input", 0)
	p.do(chromedp.EmulateViewport(1100, 660))
	p.picture("img/files.png", "#app")
	p.do(chromedp.EmulateViewport(1100, 900))
	p.choose("Move")
	list.inDialog("Holiday")
	p.choose("Move here")
	p.lacks("Tickets.pdf\n")
	p.choose("Undo")
	list.locate("Tickets.pdf", ".name")
	list.click("Notes.txt", ".check input", 0)
	p.choose("Delete")
	list.inDialog("Delete")
	p.lacks("Notes.txt\n")

	list.rightClick("Tickets.pdf")
	p.choose("Details")
	p.finds("Link…")
	p.press("Close")
	p.press("Holiday")
	p.see("IMG_4100.dng")
	p.choose("This folder…", "Link…")
	p.enter("The link works for", "30")
	p.enter("Visitors may", "upload")
	p.choose("Make a link")
	p.see(consoleAddress + "/share/")
	p.press("Done")
	p.choose("Sharing", "End it…")
	p.press("End the link")
	p.see("You have made no link")
}

func getFilesBack(p *reader) {
	list := filesPage{rig: p.rig}
	p.server.look("snapshot", "create", "hourly") // in place of the schedule
	p.laptop.look("rm", "/home/anna/Tax return.pdf")
	p.choose("Files", "Trash")
	list.click("Tax return.pdf", ".check input", 0)
	p.do(chromedp.EmulateViewport(1100, 490))
	p.picture("img/trash.png", "main > *")
	p.do(chromedp.EmulateViewport(1100, 900))
	p.choose("Restore")
	p.see("is back.")
	p.checkFile("home/anna/Tax return.pdf")

	earlier := p.files[annasLetter]
	p.save("/"+annasLetter, 9_000)
	p.choose("Files")
	list.rightClick(filepath.Base(annasLetter))
	p.choose("Details")
	p.finds("Earlier versions")
	p.picture("img/versions.png", "dialog")
	p.choose("restore", "Restore it")
	p.see("It is back as")

	p.server.look("rm", "/home/anna/Tickets.pdf")
	p.choose("This folder…", "Restore this folder…")
	p.enter("As it was", "snapshot/hourly")
	p.choose("Restore the folder")
	p.see("before a restore")
	p.choose("Keep it")
	p.files[annasLetter] = earlier
	p.checkFile(annasLetter)
	p.checkFile("home/anna/Tickets.pdf")
}

func (f *family) checkSafety(p *reader) {
	p.server.look("flush", "--copies")
	p.server.look("config", "unset", "notify.webhook")
	p.administer()
	p.choose("Storage")
	p.finds("Choose the copies…")
	p.choose("Settings", "Set-up guide", "Alerts")
	p.enter("By", "webhook")
	p.enter("URL of the webhook", f.webhook)
	p.choose("Send a test message")
	p.see("Alerts go to")
	p.enter("Heartbeat URL", f.webhook)
	p.choose("Use this URL")
	p.see("The server requests its heartbeat URL")

	p.awaitBucket()
	p.choose("Safety", "Try a recovery…")
	p.enter("Your recovery kit", string(p.read(f.kit)))
	p.choose("Try it")
	p.finds("Last drill", "Show the kits")
	p.see("Nothing would be lost.")
	p.see("All is well")
	p.do(chromedp.Reload())
	p.picture("img/safety.png", "main h1, main .verdict")
}

// replaceWith chooses a drive and replaces it with a new disk. The server lists only block devices, which the test
// cannot attach, so the list is made up.
func (p *reader) replaceWith(drive, disk string, beforeConfirming func()) {
	dir := p.largeDisk(disk)
	p.until(`(real => window.fetch = (url, options) => url.includes('setup/disks') ?
		Response.json({disks: [{mount: %q, path: %q, source: '/dev/sdd1', kind: 'local', avail: 2 ** 41, total: 2 ** 41}]}) : real(url, options))(fetch)`, dir, dir+"/strake")
	p.choose("Storage")
	p.until(`(b => (b?.click(), b))([...document.querySelectorAll('button.plank')].find(b => b.firstChild.textContent === %q))`, drive)
	p.until(`[...document.querySelectorAll('main h2')].some(h => h.textContent === %q)`, drive)
	p.choose("Replace…")
	p.see(dir)
	p.pick(dir)
	beforeConfirming()
	p.choose("Replace it")
	p.until(`!document.querySelector('dialog')`)
}

func replaceDisk(p *reader) {
	p.must(os.RemoveAll("/mnt/disk2/strake"))
	p.administer()
	p.do(chromedp.EmulateViewport(1280, 605))
	p.choose("Safety")
	for _, text := range []string{"Your data is complete", "strake drive replace", "fewer copies", "nothing is lost"} {
		p.see(text)
	}
	p.picture("../console.png", "#app")
	p.do(chromedp.EmulateViewport(1100, 900))
	p.replaceWith("disk2", "disk3", func() { p.picture("img/replace.png", "dialog") })
	p.choose("Safety")
	p.see("All is well")
	p.until(`![...document.querySelectorAll('.plank')].some(d => d.textContent.startsWith('disk2-old'))`)
	p.see("A recovery kit is saved, and it is up to date.")
}

// recoverMachine loses the server with both disks, so that only the bucket is left.
func (f *family) recoverMachine(p *reader) {
	p.choose("Storage") // awaitBucket opens Safety
	p.awaitBucket()
	p.do(chromedp.Navigate("about:blank"))
	f.process.Kill()
	for _, dir := range []string{"/mnt/disk1", "/mnt/disk3"} {
		p.must(unix.Unmount(dir, 0))
	}
	p.must(os.RemoveAll(p.server.home))
	p.newServer()
	p.server.enter("recover", f.kit, "--yes") // there is no terminal to ask on
	p.server.serve()

	p.administer()
	p.choose("Storage")
	p.see("unreachable")
	p.replaceWith("disk1", "new1", func() {})
	p.replaceWith("disk2", "new2", func() {})
	p.choose("Safety")
	p.see("All is well")
	p.see("A recovery kit is saved, and it is up to date.")
	for path := range p.files {
		p.checkFile(path)
	}
	harness.Eventually(p, "the laptop has reconnected", func() error {
		return os.WriteFile(p.mounted("family/back.txt"), []byte("back"), 0o644)
	})
}
