package console

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"github.com/strakefs/strake/test/harness"
)

// evil is a name that would run, were it taken for markup.
const evil = `<img src=x onerror=alert(1)>`

// rig is a server with ten drives and a browser that looks at it.
type rig struct {
	*testing.T
	dir, strake, url, token string
	ctx                     context.Context

	mu      sync.Mutex
	strange []string // what the browser said or asked that it must not; guarded by mu
}

func browser(t *testing.T) string {
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	harness.Missing(t, "chromium")
	return ""
}

func newRig(t *testing.T) *rig {
	r := newBrowser(t)
	r.serve()
	r.listen()
	return r
}

// newBrowser is a rig without a server. Call listen once url is set. The browser goes on at warnings of
// certificates, as its user would.
func newBrowser(t *testing.T) *rig {
	harness.Slow(t)
	chrome := browser(t)
	r := &rig{T: t, dir: t.TempDir(), strake: harness.Program(t)}
	options := append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(chrome), chromedp.NoSandbox, chromedp.DisableGPU, chromedp.UserDataDir(t.TempDir()),
		chromedp.Flag("ignore-certificate-errors", true), chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true))
	alloc, end := chromedp.NewExecAllocator(t.Context(), options...)
	t.Cleanup(end)
	ctx, end := chromedp.NewContext(alloc)
	t.Cleanup(end)
	r.ctx, end = context.WithTimeout(ctx, 5*time.Minute)
	t.Cleanup(end)
	return r
}

// serve starts the server and waits until it is ready.
func (r *rig) serve() {
	r.Helper()
	var config strings.Builder
	fmt.Fprintf(&config, "[data]\ndir = %q\n[volume]\npolicy = \"copies=hot:2\"\n[rest]\nlisten = \"127.0.0.1:0\"\n[s3]\nlisten = \"off\"\n[webdav]\nlisten = \"127.0.0.1:0\"\n[nfs]\nlisten = \"off\"\n[cluster]\nname = \"nas1\"\nlisten = \"127.0.0.1:0\"\n", filepath.Join(r.dir, "data"))
	for i := range 10 {
		fmt.Fprintf(&config, "[[drive]]\nname = \"disk%d\"\npath = %q\nreserve = \"1MiB\"\n", i, r.drive(i))
	}
	r.serveWith(config.String())
}

// serveWith is serve with another configuration.
func (r *rig) serveWith(config string) {
	r.Helper()
	file := filepath.Join(r.dir, "strake.toml")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		r.Fatal(err)
	}
	server := harness.ServeUntilEnd(r, exec.Command(r.strake, "serve", "--config", file))
	token, err := os.ReadFile(filepath.Join(server.Field("data"), "token"))
	r.must(err)
	r.url, r.token = strings.TrimSuffix(server.Field("console"), "/"), strings.TrimSpace(string(token))
}

func (r *rig) drive(i int) string { return filepath.Join(r.dir, fmt.Sprintf("disk%d", i)) }

func (r *rig) run(args ...string) string {
	r.Helper()
	c := exec.Command(r.strake, append([]string{"--data", filepath.Join(r.dir, "data")}, args...)...)
	out, err := c.CombinedOutput()
	if err != nil {
		r.Fatalf("strake %v: %v\n%s", args, err, out)
	}
	return string(out)
}

// listen notes requests that leave the machine, and errors of scripts.
func (r *rig) listen() {
	note := func(format string, args ...any) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.strange = append(r.strange, fmt.Sprintf(format, args...))
	}
	own := strings.Replace(r.url, "https://", "http://", 1)
	requests, messages, dialogs := chromedp.Events(r.ctx, network.RequestWillBeSent), chromedp.Console(r.ctx), chromedp.Events(r.ctx, page.JavascriptDialogOpening)
	if _, err := chromedp.Call(r.ctx, network.Enable, network.EnableParams{}); err != nil {
		r.Fatal(err)
	}
	go func() {
		for e, err := range requests {
			if err != nil {
				return
			}
			if u := strings.Replace(e.Request.URL, "https://", "http://", 1); !strings.HasPrefix(u, own) && !strings.HasPrefix(u, "data:") && !strings.HasPrefix(u, "blob:") {
				note("a request went to %s", u)
			}
		}
	}()
	go func() {
		for m, err := range messages {
			if err != nil {
				return
			}
			if text := fmt.Sprint(m); strings.HasPrefix(text, "error") && !strings.Contains(text, "401") { // which says that one has to sign in
				note("the browser says %s", text)
			}
		}
	}()
	go func() {
		for d, err := range dialogs {
			if err != nil {
				return
			}
			note("a script of a user ran: %s", d.Message)
		}
	}()
}

func (r *rig) do(steps ...chromedp.Action[chromedp.Void]) {
	r.Helper()
	if err := chromedp.Do(r.ctx, steps...); err != nil {
		text, _ := chromedp.Run(r.ctx, chromedp.Evaluate[string]("document.body?.innerText ?? ''"))
		r.mu.Lock()
		defer r.mu.Unlock()
		r.Fatalf("%v\nThe page says:\n%s\nThe browser has reported: %q", err, text, r.strange)
	}
}

// see waits until a page has a text.
func (r *rig) see(text string) {
	r.Helper()
	r.until("document.body.innerText.includes(%q)", text)
}

func (r *rig) open(hash, text string) {
	r.Helper()
	js := fmt.Sprintf(`new Promise(shown => { addEventListener("hashchange", () => shown(true), {once: true}); location.hash = %q })`, hash)
	if _, err := chromedp.Run(r.ctx, chromedp.Evaluate[bool](js, chromedp.EvalAwaitPromise)); err != nil {
		r.Fatal(err)
	}
	r.until(`document.querySelector("main").ariaBusy === "false"`)
	r.see(text)
}

// press clicks the button that has a text, in the dialog if there is one, as soon as it is there.
func (r *rig) press(text string) {
	r.Helper()
	r.until(`(b => (b?.click(), b))([...%s.querySelectorAll('button,a')].find(b => b.textContent === %q))`, inFront, text)
}

// collect presses every button of the page that opens a form, and answers the commands which the
// forms show. Those of a file are in its own window, which closes when a form opens.
const collect = `(async () => {
	const values = {
		name: 'new one', path: '/mnt/new disk', domain: 'shelf', quota: '5 GB', quota_bytes: '5 GB', reserve: '1GB', rate: '10MB/s', args: 'deep disk3', to: '/x y', policy: 'copies=hot:2 trash=3d',
		until: '2027-03-01', days: '3', hourly: '24', daily: '7', confirm: 'main', note: 'old laptop', bytes: '5GB', inodes: '1000', cipher: 'none',
	}
	const seen = [], pause = () => new Promise(r => setTimeout(r, 20))
	const until = async what => { for (let i = 0; i < 250; i++) { const v = what(); if (v) return v; await pause() } throw new Error('it never came') }
	const forms = where => [...where.querySelectorAll('button')].filter(b => b.textContent.endsWith('…'))
	const read = async () => {
		seen.push((await until(() => document.querySelector('dialog .same code'))).textContent)
		for (const f of document.querySelectorAll('dialog form [name]')) {
			if (f.type === 'checkbox') f.checked = !f.checked
			else if (f.type === 'radio') continue
			else if (f.matches('select')) f.selectedIndex = f.options.length - 1
			else if (f.name in values) f.value = values[f.name]
		}
		document.querySelector('dialog form').dispatchEvent(new Event('input'))
		seen.push(document.querySelector('dialog .same code').textContent)
		;[...document.querySelectorAll('dialog .same ~ .row button')].find(b => b.textContent === 'Cancel').click()
		await until(() => !document.querySelector('dialog .same'))
	}
	for (let i = 0; i < forms(document.querySelector('main')).length; i++) {
		const button = forms(document.querySelector('main'))[i]
		if (button.textContent !== 'This folder…') { button.click(); await read() }
	}
	const file = () => [...document.querySelectorAll('.files tbody a')].find(a => a.textContent === 'large.bin')
	for (let i = 0; file(); i++) {
		file().click()
		const window = await until(() => document.querySelector('dialog.wide[open]'))
		const button = forms(window)[i]
		if (!button) { window.remove(); break }
		button.click()
		await read()
	}
	return seen
})()`

func (r *rig) commands() []string {
	r.Helper()
	seen, err := chromedp.Run(r.ctx, chromedp.Evaluate[[]string](collect, chromedp.EvalAwaitPromise))
	if err != nil {
		r.Fatalf("look through the forms: %v", err)
	}
	return seen
}

// changing is what differs from run to run.
var changing = regexp.MustCompile(`\b(SK[A-Z0-9]{18}|\d{4}-\d\d-\d\d_\d\d-\d\d)\b`)

// compare holds the commands against those on record, which TestConsole in cmd/strake reads as
// the program does. UPDATE=1 puts others on record.
func compare(t *testing.T, typed []string) {
	t.Helper()
	for i := range typed {
		typed[i] = changing.ReplaceAllString(typed[i], "NAME")
	}
	slices.Sort(typed)
	now := strings.Join(slices.Compact(typed), "\n") + "\n"
	const record = "testdata/commands.txt"
	if os.Getenv("UPDATE") != "" {
		if err := os.WriteFile(record, []byte(now), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(record)
	if err != nil {
		t.Fatal(err)
	}
	if now != string(want) {
		t.Errorf("the forms show other commands than are on record (UPDATE=1 changes that):\n%s", now)
	}
}

// The console in a browser: every page, names that are markup, a form with mistakes, an upload,
// a link, and a drive that is lost and comes back while somebody watches.
func TestConsole(t *testing.T) {
	r := newRig(t)
	source := filepath.Join(r.dir, "source")
	if err := os.MkdirAll(filepath.Join(source, "odd"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, size := range map[string]int{evil: 5, "large.bin": 3 << 20, "not-utf8-\xff": 1} {
		if err := os.WriteFile(filepath.Join(source, "odd", name), bytes.Repeat([]byte("data."), size/5+1), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	r.run("put", filepath.Join(source, "odd"), "/")
	r.run("flush")

	r.do(chromedp.Navigate(r.url+"/"), chromedp.WaitVisible("#token"), chromedp.SendKeys("#token", "wrong\n"))
	r.see("no such token")
	r.do(chromedp.SendKeys("#token", strings.Repeat("\b", 5)+r.token+"\n"))
	r.see("Your data is complete.")

	r.run("snapshot", "create", "first")
	r.run("group", "create", "family")
	r.open("#storage/nodes", "This store is on one machine.")
	typed := r.commands()
	r.run("cluster", "init")
	for _, p := range []struct{ hash, text string }{
		{"#storage/drives/disk3", "Reserve"}, {"#storage/nodes", "Add a machine"}, {"#activity", "Start a job"}, {"#storage/volumes", "aes-256-gcm"}, {"#sharing", "Nothing is shared"}, {"#people", "made at the first start"}, {"#people/groups", "family"},
		{"#activity/log", "sign in"}, {"#settings", "volume.policy"},
		{"#files/main/odd", "3 items"},
	} {
		r.open(p.hash, p.text)
		typed = append(typed, r.commands()...)
		r.shot(strings.ReplaceAll(p.hash[1:], "/", "-"))
	}
	compare(t, typed)
	r.see(evil)
	r.press("large.bin")
	r.see("Where it is stored")
	r.press("Link…")
	r.press("Make a link")
	r.see("/share/")
	r.press("Done")

	r.press("New folder")
	r.do(chromedp.SendKeys("#ask-name", "a/b\n"))
	r.see("A name cannot contain a slash.")
	r.do(chromedp.SendKeys("#ask-name", strings.Repeat("\b", 3)+"new one\n"))
	r.see("new one\nFolder")
	r.see("4 items")

	r.open("#people", "made at the first start")
	r.press("delete")
	r.press("Delete")
	r.until(`document.querySelector('main table') && !document.body.innerText.includes('made at the first start')`)

	r.open("#safety", "Your data is complete.")
	r.see("No recovery has been tried yet.")
	r.run("drill", "--without", "disk3", "--alone")
	r.see("Nothing would be lost.")
	away := r.drive(3) + ".away"
	if err := os.Rename(r.drive(3), away); err != nil {
		t.Fatal(err)
	}
	r.see("disk3 is unreachable.")
	r.see("Replace disk3…")
	if err := os.Rename(away, r.drive(3)); err != nil {
		t.Fatal(err)
	}
	r.until(`!document.body.innerText.includes("disk3 is unreachable.")`)

	r.press("Sign out")
	r.do(chromedp.WaitVisible("#user"), chromedp.SendKeys("#user", "anna"))
	r.value(`import(new URL('api.js', document.querySelector('script[type=module]').src)).then(api => api.get('status')).catch(() => {}), ''`)
	r.see("You are no longer signed in.")
	if got := r.value(`document.querySelector('#user').value`); got != "anna" {
		t.Errorf("a request that failed after the sign-out changed the typed name to %q", got)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.strange) > 0 {
		t.Errorf("%s", strings.Join(r.strange, "\n"))
	}
}
