package console

import (
	"archive/zip"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	cdpbrowser "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// filesPage works the Files page with real input events, and checks the results on the server.
type filesPage struct{ *rig }

// rest returns the body of the response to an administrator's request.
func (r filesPage) rest(method, path, body string) string {
	r.Helper()
	req, err := http.NewRequest(method, r.url+(&url.URL{Path: "/v1/" + path}).EscapedPath(), strings.NewReader(body))
	r.must(err)
	req.Header.Set("Authorization", "Bearer "+r.token)
	resp, err := http.DefaultClient.Do(req)
	r.must(err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		r.Fatalf("%s %s: %s, %v", method, path, text, err)
	}
	return string(text)
}

// create makes files that contain their own paths. Each is a day older than the one before.
func (r filesPage) create(dir string, names ...string) {
	r.Helper()
	var b api.Batch
	for i, name := range names {
		path := []byte(dir + "/" + name)
		b.Ops = append(b.Ops, api.BatchOp{Op: "put", RawPath: path, Data: path, Parents: true},
			api.BatchOp{Op: "setattr", RawPath: path, Mtime: new(time.Now().AddDate(0, 0, -i))})
	}
	body, err := json.Marshal(b)
	r.must(err)
	r.rest("POST", "batch", string(body))
}

func (r filesPage) sameNames(what string, got, want []string) {
	r.Helper()
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		r.Fatalf("%s has %q, want %q", what, got, want)
	}
}

// holds checks the names in a directory on the server.
func (r filesPage) holds(dir string, want ...string) {
	r.Helper()
	var l api.Listing
	r.must(json.Unmarshal([]byte(r.rest("GET", "ls/"+dir, "")), &l))
	var got []string
	for _, e := range l.Entries {
		if e.RawName != nil {
			e.Name = string(e.RawName)
		}
		got = append(got, e.Name)
	}
	r.sameNames(dir, got, want)
}

// cameFrom checks the content of a file on the server.
func (r filesPage) cameFrom(path, origin string) {
	r.Helper()
	if got := r.rest("GET", "files/"+path, ""); got != origin {
		r.Fatalf("%s came from %q, want %q", path, got, origin)
	}
}

// rows waits until the rows that match a selector have the names, which commas separate.
func (r filesPage) rows(selector, names string) {
	r.Helper()
	r.until(`[...document.querySelectorAll('.files[aria-busy=false] tr%s bdi')].map(e => e.textContent).join() === %q`, selector, names)
}

func (r filesPage) selected(names string) {
	r.Helper()
	r.rows("[aria-selected=true]", names)
}

// locate returns the centre of a part of a name's row.
func (r filesPage) locate(name, part string) (x, y float64) {
	r.Helper()
	el := fmt.Sprintf(`[...document.querySelectorAll('.files[aria-busy=false] bdi')].find(e => e.textContent === %q)?.closest('tr').querySelector(%q)`, name, part)
	r.until("%s", el)
	_, err := fmt.Sscan(r.value(`(e => { e.scrollIntoView({block: 'center'}); const b = e.getBoundingClientRect(); return (b.x + b.width / 2) + ' ' + (b.y + b.height / 2) })(`+el+`)`), &x, &y)
	r.must(err)
	return x, y
}

func (r filesPage) click(name, part string, modifiers chromedp.Modifier) {
	r.Helper()
	x, y := r.locate(name, part)
	r.do(chromedp.MouseClickXY(x, y, chromedp.ButtonModifiers(modifiers)))
}

func (r filesPage) tap(name, part string) {
	r.Helper()
	x, y := r.locate(name, part)
	for _, p := range []input.DispatchTouchEventParams{
		{Type: "touchStart", TouchPoints: []*input.TouchPoint{{X: x, Y: y}}}, {Type: "touchEnd", TouchPoints: []*input.TouchPoint{}},
	} {
		_, err := chromedp.Call(r.ctx, input.DispatchTouchEvent, p)
		r.must(err)
	}
}

func (r filesPage) keys(keys string, modifiers ...chromedp.Modifier) {
	r.Helper()
	r.do(chromedp.KeyEvent(keys, chromedp.KeyModifiers(modifiers...)))
}

// inDialog waits for a dialog, and presses buttons in it.
func (r filesPage) inDialog(buttons ...string) {
	r.Helper()
	r.until(`document.querySelector('dialog form')`)
	for _, b := range buttons {
		r.press(b)
	}
}

// send copies or moves the selection to the folder that some buttons of the picker lead to.
func (r filesPage) send(verb string, way ...string) {
	r.Helper()
	r.press(verb)
	r.inDialog(append(way, verb+" here")...)
}

func (r filesPage) resolve(name, choice string) {
	r.Helper()
	r.see(name + " already exists")
	r.pick(choice)
	r.press("Continue")
}

// outcome waits for the message of an action, and for the list after it.
func (r filesPage) outcome(text string) {
	r.Helper()
	r.until(`window.said.includes(%q) && !document.querySelector('dialog, [aria-busy=true]') && (window.said = [])`, text)
}

// downloads checks the names in the zip file of the selection.
func (r filesPage) downloads(want ...string) {
	r.Helper()
	dir := r.TempDir()
	_, err := chromedp.Call(r.ctx, cdpbrowser.SetDownloadBehavior, cdpbrowser.SetDownloadBehaviorParams{Behavior: "allow", DownloadPath: dir})
	r.must(err)
	r.press("Download")
	var z *zip.ReadCloser
	harness.Until(r, "the zip file is complete", func() bool {
		if files, _ := filepath.Glob(filepath.Join(dir, "*.zip")); len(files) == 1 {
			z, _ = zip.OpenReader(files[0])
		}
		return z != nil
	})
	defer z.Close()
	var got []string
	for _, f := range z.File {
		got = append(got, f.Name)
	}
	r.sameNames("the zip file", got, want)
}

func newFilesPage(t *testing.T) filesPage {
	r := filesPage{newRig(t)}
	r.do(chromedp.EmulateViewport(1280, 860), chromedp.Navigate(r.url+"/#files"), chromedp.WaitVisible("#token"), chromedp.SendKeys("#token", r.token+"\n"))
	r.see("Upload files")
	// Toasts vanish, so they are recorded.
	r.value(`window.said = [], new MutationObserver(l => said.push(...l.flatMap(m => [...m.addedNodes]).filter(n => n.matches?.('.toast')).map(n => n.firstChild.textContent))).observe(document.body, {childList: true, subtree: true}), ''`)
	return r
}

func TestFileActions(t *testing.T) {
	r := newFilesPage(t)
	r.run("policy", "set", "/", "trash=1d")
	r.sortAndSelect()
	r.renameAndDelete()
	r.slips()
	r.conflicts()
	r.oddNames()
	r.longList()
	r.memberOnPhone()
	r.quiet()
}

func (r filesPage) sortAndSelect() {
	r.create("docs", "b10.pdf", "Cello.mp3", "b2.txt", "accounts.xlsx", "taxes/form")
	r.open("#files/main/docs", "5 items")
	r.until(`[...document.querySelectorAll('.files .icon')].map(e => e.dataset.icon).join() === 'Folder,Spreadsheet,Text,PDF,Audio'`)
	for _, step := range [][2]string{
		{"Name", "Cello.mp3,b10.pdf,b2.txt,accounts.xlsx"}, {"Size", "accounts.xlsx,Cello.mp3,b10.pdf,b2.txt"},
		{"Size", "b2.txt,b10.pdf,Cello.mp3,accounts.xlsx"}, {"Changed", "b10.pdf,Cello.mp3,b2.txt,accounts.xlsx"},
		{"Type", "Cello.mp3,b10.pdf,accounts.xlsx,b2.txt"}, {"Name", "accounts.xlsx,b2.txt,b10.pdf,Cello.mp3"},
	} {
		r.press(step[0])
		r.rows("", "taxes,"+step[1])
	}
	r.until(`document.querySelector('td.size').textContent === '15 B'`)
	r.click("taxes", ".type", 0)
	r.click("b10.pdf", "input", kb.ModifierShift)
	r.click("b2.txt", "a", kb.ModifierCtrl)
	r.selected("taxes,accounts.xlsx,b10.pdf")
	r.shot("files-selection")
	r.downloads("taxes/", "taxes/form", "accounts.xlsx", "b10.pdf")

	r.keys(kb.Escape)
	r.selected("")
	r.keys(kb.End)
	r.keys(kb.ArrowUp+kb.ArrowUp+kb.ArrowDown, kb.ModifierShift)
	r.keys(kb.Home, kb.ModifierCtrl)
	r.keys(" ")
	r.selected("taxes,b10.pdf,Cello.mp3")
	r.keys(kb.Enter)
	r.rows("", "form")
	r.keys(kb.Backspace)
	r.rows(".cursor", "taxes")
	r.keys("?")
	r.see("Go to the parent folder")
	r.shot("files-keys")
	r.press("Close")
}

func (r filesPage) renameAndDelete() {
	r.create("docs", "taken.txt") // which the page does not know of
	r.keys("b" + kb.F2 + "never" + kb.Escape + kb.F2 + "taken" + kb.Enter)
	r.see("This name is already taken.")
	r.shot("files-rename")
	r.keys(kb.Home + "not " + kb.Enter)
	r.selected("not taken.txt")
	r.cameFrom("docs/not taken.txt", "docs/b2.txt")
	r.cameFrom("docs/taken.txt", "docs/taken.txt")

	r.run("retention", "set", "/docs/b10.pdf", "--mode", "governance", "--until", time.Now().AddDate(0, 0, 3).Format(time.DateOnly))
	r.keys("a", kb.ModifierCtrl)
	r.keys(kb.Delete)
	r.inDialog()
	r.keys(kb.Enter)
	r.see("1 item could not be deleted")
	r.see("5 items deleted.")
	r.shot("files-failure")
	r.press("Close")
	r.rows("", "b10.pdf")
	r.holds("docs", "b10.pdf")
}

// slips covers what a hasty person does: no action may hit other files, and no upload may end unnoticed.
func (r filesPage) slips() {
	r.create("haste", "day one", "day two", "junk", "huge/a", "small/a")
	// Counting the huge folder takes for ever, and uploads wait until they are released.
	r.value(`(real => { window.fetch = (u, o) => u.endsWith('%2Fhuge') ? new Promise((_, no) => { o.signal.onabort = no }) : real(u, o) })(fetch), ''`)
	r.value(`(real => { XMLHttpRequest.prototype.send = function (f) { window.release = () => real.call(this, f) } })(XMLHttpRequest.prototype.send), ''`)
	r.value(`HTMLInputElement.prototype.click = function () { delete HTMLInputElement.prototype.click; const d = new DataTransfer()
		d.items.add(new File(['sent'], 'late')); this.files = d.files; this.dispatchEvent(new Event('change')) }, ''`)
	r.open("#files/main/haste/small", "1 item")
	r.press("Upload files")
	r.open("#files/main/haste", "Show all folder sizes")
	r.see("Upload to /haste/small")

	r.keys("day t" + kb.F2 + "half")
	r.value(`release(), ''`)
	r.outcome("1 file uploaded.")
	r.cameFrom("haste/small/late", "sent")
	r.keys(" done")
	r.click("junk", ".type", 0)
	r.rows("", "huge,small,day one,half done,junk")
	r.selected("junk")
	r.until(`document.querySelector(".state button:not([hidden])")`) // the list has come to rest

	r.keys(kb.Delete)
	r.inDialog()
	r.until(`!document.activeElement.dispatchEvent(new KeyboardEvent('keydown', {key: 'Enter', repeat: true, bubbles: true, cancelable: true}))`)
	r.press("Cancel")
	r.value(`(b => { b.click(); b.click() })([...document.querySelectorAll('button')].find(b => b.textContent === 'New folder')), ''`)
	r.inDialog("Cancel")
	r.until(`!document.querySelector('dialog')`)
}

func (r filesPage) conflicts() {
	r.create("from", "a.txt", "b.txt", "c.txt", "free", "sub/new")
	r.create("to", "a.txt", "b.txt", "c.txt", "sub/old")
	r.run("snapshot", "create", "monday")
	r.open("#files/main/from", "5 items")
	r.keys("a", kb.ModifierCtrl)
	r.send("Move")
	r.see("That is the current folder.")
	r.until(`document.querySelector('.entries :disabled').textContent === 'sub'`)
	r.inDialog("main")
	r.shot("files-picker")
	r.inDialog("to", "Move here")
	r.resolve("sub", "Replace")
	r.resolve("a.txt", "Skip")
	r.shot("files-conflict")
	r.resolve("b.txt", "Keep both")
	r.resolve("c.txt", "Replace")
	r.outcome("4 items moved, 1 skipped.")
	r.holds("from", "a.txt")
	r.holds("to/sub", "new", "old")
	r.open("#files/main/to?trash", "1 entry")
	r.click("c.txt", "input", 0)
	r.press("Restore")
	r.outcome("/to/c (restored).txt is back.")
	for name, origin := range map[string]string{"a": "to/a", "b": "to/b", "b (2)": "from/b", "c": "from/c", "c (restored)": "to/c"} {
		r.cameFrom("to/"+name+".txt", origin+".txt")
	}

	r.open("#files/main/.strake/snapshots/monday/to", "4 items")
	r.keys("a", kb.ModifierCtrl)
	r.see("4 selected")
	r.lacks("Move", "Rename", "Delete")
	r.downloads("a.txt", "b.txt", "c.txt", "sub/", "sub/old")
	r.send("Copy")
	r.fill(map[string]string{"all": "yes"})
	r.resolve("sub", "Replace")
	r.outcome("4 items copied.")
	r.cameFrom("to/c.txt", "to/c.txt")

	r.open("#volumes", "monday") // the picker of a form's field
	r.until(`[...document.querySelectorAll('tr button')].some(b => /^restore/i.test(b.textContent) && b.closest('tr').innerText.includes('monday') && !b.click())`)
	r.inDialog("Browse", "from", "sub")
	r.until(`(l => l?.innerText.trim() === 'new' && !l.click())(document.querySelector('.entries label'))`)
	r.press("Choose")
	r.until(`document.querySelector('[name=path]').value === '/from/sub/new'`)
	r.press("Cancel")
}

func (r filesPage) oddNames() {
	names := []string{"#1?", "100%41", `"it's"`, "two\nlines", "caf\xe9", "日本語", "שלום.txt", " a+b ", evil}
	r.create("odd\xff", names...)
	r.open("#files/main/odd%FF", "9 items")
	r.click("two\nlines", ".type", 0)
	r.keys(kb.F2 + kb.Enter) // changes nothing
	r.keys("a", kb.ModifierCtrl)
	r.shot("files-odd")
	r.downloads(names...)
	r.press("Copy")
	r.inDialog("New folder")
	r.fill(map[string]string{"name": "ü #%?"})
	r.press("Make it")
	r.press("Copy here")
	r.outcome("9 items copied.")
	r.holds("odd\xff/ü #%?", names...)
	r.keys(kb.Home)
	r.send("Copy") // beside itself
	r.outcome("1 item copied.")
	r.holds("odd\xff/ü #%? (2)", names...)

	r.open("#files/main?find=caf", "3 matches")
	r.keys("a", kb.ModifierCtrl)
	r.press("Delete")
	r.inDialog("Delete")
	r.outcome("3 items deleted.")
	r.holds("odd\xff/ü #%?", slices.Delete(names, 4, 5)...)
}

// longList has more rows than the document holds, and more pages than one.
func (r filesPage) longList() {
	var names []string
	for i := range 250 {
		names = append(names, fmt.Sprint("f", i))
	}
	r.create("long", names...)
	r.value(`(real => { window.fetch = (u, o) => real(u.replace('limit=10000', 'limit=100'), o) })(fetch), ''`)
	r.open("#files/main/long", "250 items")
	r.keys(kb.End)
	r.selected("f249")
	r.until(`document.querySelectorAll('.files tr').length < 60`)
	r.do(chromedp.Click(".files th input"))
	r.click("f248", "input", 0)
	r.send("Move", "main", "from")
	r.outcome("249 items moved.")
	r.holds("long", "f248")
	r.click("f248", ".details", 0)
	r.press("Rename…")
	r.fill(map[string]string{"name": "last"})
	r.press("Rename")
	r.rows("", "last")
	r.holds("long", "last")

	// The second request hangs until the person stops it.
	r.value(`((real, n) => { window.fetch = (u, o) => u === '/v1/delete' && ++n === 2 ? new Promise((_, no) => { o.signal.onabort = no }) : real(u, o) })(fetch, 0), ''`)
	r.open("#files/main/from", "250 items")
	r.keys("a", kb.ModifierCtrl)
	r.keys(kb.Delete)
	r.inDialog("Delete")
	r.see("200 of 250 items")
	r.press("Stop")
	r.see("Deleting was interrupted")
	r.press("Close")
	r.holds("from", slices.Delete(names, 248, 249)[199:]...)
}

func (r filesPage) memberOnPhone() {
	password := filepath.Join(r.dir, "password")
	r.must(os.WriteFile(password, []byte("anna's password"), 0o600))
	r.run("user", "add", "anna", "--password-file", password)
	r.run("folder", "share", "/to", "anna")
	r.signInAs("anna", "anna's password")
	r.see("There is nothing here.")
	r.do(chromedp.EmulateViewport(390, 844, chromedp.EmulateTouch))
	r.open("#files/main/to", "a.txt")
	r.tap("sub", ".check")
	r.tap("a.txt", "a")
	r.selected("sub,a.txt")
	r.lacks("Move", "Rename", "Delete")
	r.downloads("a.txt", "sub/", "sub/new", "sub/old")
	r.send("Copy")
	r.see("You cannot add files to this folder.")
	r.inDialog("My folder", "Copy here")
	r.outcome("2 items copied.")

	r.press("Grid")
	r.open("#files/main/home/anna", "2 items")
	r.tap("a.txt", ".check")
	r.selected("a.txt")
	r.press("Rename")
	r.keys("mine" + kb.Enter)
	r.selected("mine.txt")
	r.send("Move", "sub")
	r.outcome("1 item moved.")
	r.tap("sub", "a")
	r.tap("old", ".check")
	r.selected("old")
	r.shot("files-grid-selection")
	r.press("Delete")
	r.inDialog("Delete")
	r.outcome("1 item deleted.")
	r.holds("home/anna/sub", "mine.txt", "new")
}
