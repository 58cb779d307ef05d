package console

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	cdpbrowser "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

var signInLink = regexp.MustCompile(`https?://\S+/#signin=\S+`)

// disk mounts an empty file system, which counts as a disk of its own.
func (r *rig) disk(name string) string {
	r.Helper()
	dir := filepath.Join(r.dir, name)
	if err := os.Mkdir(dir, 0o755); err != nil {
		r.Fatal(err)
	}
	if err := unix.Mount(name, dir, "tmpfs", 0, "size=8G"); err != nil {
		r.Fatal(err)
	}
	r.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) }) // the test may have taken it away
	return dir
}

// provider starts another server as the provider of a bucket, and returns the values for the guide's form. On
// loopback, the bucket would count as lost with this machine.
func (r *rig) provider() map[string]string {
	r.Helper()
	return r.providerAt(lanAddress)
}

// providerAt is provider at another address of this machine.
func (r *rig) providerAt(address string) map[string]string {
	r.Helper()
	data, file := filepath.Join(r.dir, "provider"), filepath.Join(r.dir, "provider.toml")
	if err := os.WriteFile(file, []byte("[rest]\nlisten = \"off\"\n[s3]\nlisten = \""+address+":0\"\n"), 0o600); err != nil {
		r.Fatal(err)
	}
	server := harness.Serve(r, exec.Command(r.strake, "serve", "--data", data, "--config", file))
	if out, err := exec.Command(r.strake, "--data", data, "mkdir", "/family").CombinedOutput(); err != nil {
		r.Fatalf("%v: %s", err, out)
	}
	key := regexp.MustCompile(`key_id = (\S+)\s+\w+ = (\S+)`).FindStringSubmatch(string(r.read(filepath.Join(data, "credentials"))))
	return map[string]string{"provider": "s3", "endpoint": server.URL("s3"), "bucket": "family", "access_key": key[1], "secret_key": key[2]}
}

// step waits until the guide shows a step.
func (r *rig) step(name string) {
	r.Helper()
	r.until(`location.hash === '#setup/%s' && document.querySelector('.guide') && document.querySelector('main').ariaBusy === 'false' && (%[1]q === 'done' || document.querySelector('.steps [aria-current]').hash === location.hash)`, name)
}

// addFolder types a folder into the form for a disk or NAS.
func (r *rig) addFolder(path, button string) {
	r.Helper()
	r.pick("Another folder")
	r.fill(map[string]string{"path": path})
	r.press(button)
}

// addDisks does the step of the disks.
func (r *rig) addDisks(dirs ...string) {
	r.Helper()
	for _, dir := range dirs {
		r.step("disks")
		r.addFolder(dir, "Use this disk")
		r.until(`[...document.querySelectorAll('ul.plain code')].some(c => c.textContent.startsWith(%q))`, dir)
	}
}

// addBucket does the step of the bucket.
func (r *rig) addBucket(values map[string]string) {
	r.Helper()
	r.step("bucket")
	r.fill(values)
	r.press("Test and add it")
	r.until(`document.querySelector('ul.plain')?.innerText.includes(%q)`, values["bucket"])
}

// addAlerts does the step of the alerts, with a mistake first.
func (r *rig) addAlerts() {
	r.Helper()
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.URL.Path != "/topic" {
			http.NotFound(w, req)
		}
	}))
	r.Cleanup(hook.Close)
	r.step("alerts")
	r.fill(map[string]string{"url": hook.URL + "/typo"})
	r.press("Send a test message")
	r.wrong("url", "404")
	r.shot("alerts")
	r.fill(map[string]string{"url": hook.URL + "/topic"})
	r.press("Send a test message")
	r.until(`document.querySelector('ul.plain')?.innerText.includes('127.0.0.1')`)
	r.fill(map[string]string{"heartbeat": "hc-ping"})
	r.press("Use this URL")
	r.wrong("heartbeat", "https://")
	r.fill(map[string]string{"heartbeat": hook.URL + "/topic"})
	r.press("Use this URL")
	r.see("The server requests its heartbeat URL")
}

// openNetwork does the step of the network, and returns the fingerprint that was announced for the certificate.
func (r *rig) openNetwork() string {
	r.Helper()
	r.step("network")
	r.press("Open to the network…")
	r.see("your browser will warn you once")
	fingerprint := r.value(`document.querySelector('dialog .print code').textContent`)
	r.shot("network-warning")
	r.press("Open it")
	r.until(`location.protocol === 'https:' && document.body.innerText.includes('Open to your network')`)
	r.step("network")
	return fingerprint
}

// walkGuide goes through the guide from a sign-in link to its end, with mistakes, a reload and the move
// to HTTPS. It returns the file of the recovery kit.
func (r *home) walkGuide(link string, disks []string, bucket map[string]string) (kit string) {
	r.do(chromedp.Navigate(link))
	r.step("disks") // so the secret has left the address
	r.shot("disks-fresh")
	r.addFolder("/no/such/folder", "Use this disk")
	r.wrong("path", "/no/such")
	r.addDisks(disks...)
	r.see("The room is less than the free space, because Strake leaves a reserve")
	r.shot("disks")
	r.press("Next")
	r.step("nas")
	r.addFolder(r.TempDir(), "Use this folder")
	r.wrong("path", ".")
	r.shot("nas")
	r.press("Skip")
	r.step("bucket")
	r.do(chromedp.Navigate(r.url + "/"))
	r.step("bucket")
	r.fill(bucket)
	r.fill(map[string]string{"secret_key": "mistyped"})
	r.press("Test and add it")
	r.wrong("secret_key", ".")
	r.shot("bucket")
	r.addBucket(bucket)
	r.press("Next")
	r.step("copies")
	r.until(`document.querySelector('.choices .warn') && ![...document.querySelectorAll('.choices .good')].some(e => e.textContent.includes('not survive'))`)
	r.shot("copies")
	const layouts = `[...document.querySelectorAll('.choices label')].filter(l => l.offsetParent).length`
	r.until(layouts + " === 3")
	r.until(`(b => (b?.click(), b))([...document.querySelectorAll('.choices > button')].find(b => b.offsetParent))`)
	r.until(layouts + " > 3")
	r.press("Keep my files this way")

	r.checkOpen(r.openNetwork())
	r.shot("network")
	r.do(chromedp.Navigate(r.url + "/#setup/network")) // a bookmark from before
	r.until(`location.protocol === 'https:'`)
	r.step("network")
	r.press("Next")
	r.step("people")
	r.fill(map[string]string{"name": "Anna", "password": password("Anna"), "again": password("Anna"), "admin": "yes"})
	r.press("Add")
	r.until(`document.querySelector('ul.plain')?.innerText.includes('anna')`)
	r.shot("guide-people")
	r.press("Next")
	r.addAlerts()
	r.press("Next")
	r.step("kit")
	r.shot("kit-before")
	r.press("Make the kit")
	r.see("It is shown only now.")
	r.shot("kit")
	kit = r.download("Download")
	r.press("I have saved it")
	r.step("done")
	r.see("A laptop of anna")
	r.lacks("Do not remind me")
	r.shot("done")
	return kit
}

// download presses a button, and returns the file that the browser saves.
func (r *rig) download(button string) string {
	r.Helper()
	dir := r.TempDir()
	to := cdpbrowser.SetDownloadBehaviorParams{Behavior: cdpbrowser.SetDownloadBehaviorBehaviorAllow, DownloadPath: dir}
	if _, err := chromedp.Call(r.ctx, cdpbrowser.SetDownloadBehavior, to); err != nil {
		r.Fatal(err)
	}
	r.press(button)
	var files []string
	harness.Until(r, "the download is complete", func() bool {
		files, _ = filepath.Glob(filepath.Join(dir, "*.txt")) // until then it has another ending
		return len(files) == 1
	})
	return files[0]
}

// askSafety reads the Safety page, and tries a recovery there.
func (r *home) askSafety() {
	r.see("no size limit")
	r.see("The largest risk is")
	r.see("Buckets this month")
	r.see("Scheduled scrubs may download 50")
	r.press("Try a recovery…")
	r.fill(map[string]string{"without": "cloud"})
	r.press("Try it")
	r.see("Nothing would be lost.")
	r.shot("safety")
}

// drillWithKit tries the loss of the machine with what the guide has left its owner: the kit, and no password.
func (r *home) drillWithKit(file string) {
	kit, err := os.ReadFile(file)
	r.must(err)
	r.press("Try a recovery…")
	r.press("Try it")
	r.see("enter your recovery kit")
	r.fill(map[string]string{"kit": regexp.MustCompile(`02: .*`).ReplaceAllString(string(kit), "")})
	r.press("Try it")
	r.see("the recovery kit is not complete")
	r.shot("drill-kit")
	r.fill(map[string]string{"kit": string(kit)})
	r.press("Try it")
	r.until(`!document.querySelector('dialog') && /Without machine, at [^.]*\. Nothing would be lost/.test(document.body.innerText)`)
}

// signInByLink tries a used link again, and then a new one.
func (r *home) signInByLink(link string) {
	r.press("Sign out")
	r.do(chromedp.WaitVisible("#token"), chromedp.Navigate(strings.Replace(link, "http:", "https:", 1)))
	r.see("this link was used already")
	again := signInLink.FindString(r.server.enter("console"))
	r.value(fmt.Sprintf("location.hash = %q", again[strings.Index(again, "#"):]))
	r.until(`document.title === 'Safety · Strake' && !location.hash`)
}

// checkOpen checks that the doors with passwords are on the network with a certificate, and that others are not.
func (r *home) checkOpen(fingerprint string) {
	r.Helper()
	r.authority = x509.NewCertPool()
	r.authority.AppendCertsFromPEM(r.read(filepath.Join(r.server.data(), "tls", "ca.pem")))
	for _, port := range []string{"7420", "7421", "7422"} {
		c, err := tls.Dial("tcp", lanAddress+":"+port, &tls.Config{RootCAs: r.authority, MinVersion: tls.VersionTLS12})
		if err != nil {
			r.Fatal(err)
		}
		if got := fmt.Sprintf("%X", sha256.Sum256(c.ConnectionState().PeerCertificates[0].Raw)); got != strings.ReplaceAll(fingerprint, ":", "") {
			r.Errorf("port %s has the certificate %s, and the guide announced %s", port, got, fingerprint)
		}
		_ = c.Close()
	}
	if c, err := net.Dial("tcp", lanAddress+":2049"); err == nil {
		_ = c.Close()
		r.Error("NFS is open to the network")
	}
	r.see("https://" + lanAddress + ":7420/")
	err := harness.Poll(harness.Timeout, func() error {
		if out := r.laptop.look("discover", "--wait", "500ms"); !regexp.MustCompile(`https://\S+:7420`).MatchString(out) {
			return fmt.Errorf("the server is not announced: %s", out)
		}
		return nil
	})
	if err != nil {
		r.Error(err)
	}
}

// changeSettings changes and resets a setting, and tries to lock the browser out.
func (r *home) changeSettings() {
	r.Helper()
	topic := func(table, button string) {
		r.Helper()
		r.until(`(b => (b?.click(), b))([...document.querySelectorAll('[data-table=%s] button')].find(b => b.textContent === %q))`, table, button)
		r.until(`document.querySelector('dialog form')`)
	}
	r.open("#settings", "https://"+lanAddress+":7422/")
	topic("console", "Change…")
	r.fill(map[string]string{"console.idle": "soon"})
	r.press("Save")
	r.wrong("console.idle", "soon")
	r.fill(map[string]string{"console.idle": "2h", "console.enabled": "false"})
	r.press("Save")
	r.wrong("console.enabled", "lock you out")
	r.shot("settings-form")
	r.fill(map[string]string{"console.enabled": "true"})
	r.press("Save")
	r.see("console.idle = 2h")
	r.shot("settings")
	topic("console", "Reset…")
	r.press("Reset")
	r.until(`document.querySelector('[data-table=console]')?.innerText.includes('defaults')`)
	topic("tls", "Change…")
	r.fill(map[string]string{"tls.mode": "off", "sure": "yes"})
	r.press("Save")
	r.wrong("tls.mode", "without HTTPS")
	r.press("Cancel")
	r.press("Close to the network…")
	r.press("Close it")
	r.see("Open to the network…")
	topic("tls", "Reset…")
	r.fill(map[string]string{"sure": "yes"})
	r.press("Reset")
	r.until(`location.protocol === 'http:' && location.hash === '#settings' && document.body.innerText.includes('Open to the network…')`)
	r.openAgain()
}

// openAgain opens the server by command, which the browser follows when it reloads.
func (r *home) openAgain() {
	r.Helper()
	if out := r.server.enter("network", "open"); !strings.Contains(out, "https://"+lanAddress+":7420/") {
		r.Errorf("strake network open says:\n%s", out)
	}
	r.do(chromedp.Reload())
	r.until(`location.protocol === 'https:' && document.body.innerText.includes('Open to your network')`)
}
