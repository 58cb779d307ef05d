package console

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

func (r filesPage) rightClick(name string) {
	r.Helper()
	x, y := r.locate(name, ".name")
	r.do(chromedp.MouseClickXY(x, y, chromedp.ButtonRight))
}

// menu waits for the context menu with the entries, which commas separate.
func (r filesPage) menu(entries string) {
	r.Helper()
	r.until(`[...document.querySelectorAll('[role=menuitem]')].map(e => e.textContent).join() === %q`, entries)
}

// drag takes a name's row to the element of an expression with the mouse. accepted says whether it can be dropped there.
func (r filesPage) drag(name, onto string, accepted bool) {
	r.Helper()
	mouse := func(event input.DispatchMouseEventType, x, y float64) {
		_, err := chromedp.Call(r.ctx, input.DispatchMouseEvent, input.DispatchMouseEventParams{Type: event, X: x, Y: y, Button: "left", ClickCount: 1})
		r.must(err)
	}
	x, y := r.locate(name, ".label")
	var toX, toY float64
	_, err := fmt.Sscan(r.value(`(b => (b.x + b.width / 2) + ' ' + (b.y + b.height / 2))(`+onto+`.getBoundingClientRect())`), &toX, &toY)
	r.must(err)
	r.value(`window.over = null, addEventListener('dragover', e => { over = e.target }), ''`)
	mouse("mousePressed", x, y)
	mouse("mouseMoved", x+10, y)
	mouse("mouseMoved", toX, toY)
	mouse("mouseMoved", toX+1, toY)
	r.until(`%s.contains(over) && !!document.querySelector('.target') === %t`, onto, accepted)
	mouse("mouseReleased", toX, toY)
}

func row(name string) string {
	return fmt.Sprintf(`[...document.querySelectorAll('.files bdi')].find(e => e.textContent === %q).closest('tr')`, name)
}

// becomeMember adds Anna, and signs her in.
func (r filesPage) becomeMember() {
	r.Helper()
	password := filepath.Join(r.dir, "password")
	r.must(os.WriteFile(password, []byte("anna's password"), 0o600))
	r.run("user", "add", "anna", "--password-file", password)
	r.signInAs("anna", "anna's password")
	r.see("There is nothing here.")
}

// upload chooses files, whose contents are their names, in place of the system's dialog.
func (r filesPage) upload(names ...string) {
	r.Helper()
	r.value(fmt.Sprintf(`HTMLInputElement.prototype.click = function () { delete HTMLInputElement.prototype.click; const d = new DataTransfer()
		for (const n of %q.split(',')) d.items.add(new File([n], n))
		this.files = d.files; this.dispatchEvent(new Event('change')) }, ''`, strings.Join(names, ",")))
	r.press("Upload files")
}

func TestGesturesAndTrash(t *testing.T) {
	r := newFilesPage(t)
	r.run("policy", "set", "/", "trash=1d")
	r.contextMenu()
	r.dragAndDrop()
	r.trashList()
	r.undoIsForTheLastAction()
	r.restoreLastOfADeletion()
	r.becomeMember()
	r.do(chromedp.EmulateViewport(390, 844, chromedp.EmulateTouch))
	r.failedUploads()
	r.longPressAndUndo()
	r.uploadOutlivesSession()
	r.quiet()
}

func (r filesPage) contextMenu() {
	r.create("desk", "a.txt", "b.txt", "c.txt", "box/old")
	r.open("#files/main/desk", "4 items")
	r.rightClick("a.txt")
	r.menu("Open,Download,Copy,Move,Rename,Details,Delete")
	r.selected("a.txt")
	r.shot("files-menu")
	r.rightClick("box") // another row, while the menu is open
	r.selected("box")
	r.keys(kb.Escape)
	r.menu("")
	r.selected("box")

	r.click("c.txt", "input", 0)
	r.rightClick("c.txt")
	r.menu("Download,Copy,Move,Delete")
	r.keys(kb.Escape)
	r.menu("")
	r.keys("b.")
	r.keys(kb.F10, kb.ModifierShift)
	r.keys(kb.ArrowUp + kb.ArrowUp + kb.ArrowUp + kb.Enter + "d" + kb.Enter) // Rename
	r.selected("d.txt")
	r.cameFrom("desk/d.txt", "desk/b.txt")
}

func (r filesPage) dragAndDrop() {
	r.click("a.txt", "input", 0)
	r.drag("a.txt", row("c.txt"), false)
	r.drag("a.txt", row("box"), true)
	r.outcome("2 items moved to /desk/box.")
	r.holds("desk/box", "a.txt", "d.txt", "old")
	r.keys("z", kb.ModifierCtrl)
	r.outcome("2 items moved back.")
	r.rows("", "box,a.txt,c.txt,d.txt")
	r.holds("desk/box", "old")
	r.drag("box", row("box"), false)

	r.open("#files/main/desk/box", "1 item")
	r.drag("old", `document.querySelector('.crumbs a:last-child')`, false)
	r.drag("old", `document.querySelector('.crumbs a:nth-child(2)')`, true)
	r.outcome("1 item moved to /desk.")
	r.holds("desk", "a.txt", "box", "c.txt", "d.txt", "old")
}

// deleteRows deletes some rows as one selection.
func (r filesPage) deleteRows(names ...string) {
	r.Helper()
	for _, name := range names {
		r.click(name, "input", 0)
	}
	r.press("Delete")
	r.inDialog("Delete")
	r.until(`said.some(s => s.endsWith(' deleted.')) && !document.querySelector('dialog, [aria-busy=true]') && (window.said = [])`)
}

func (r filesPage) trashList() {
	r.create("attic", "keep")
	r.run("rm", "/attic/keep")
	var many []string
	for i := range 201 { // more than one request takes
		many = append(many, fmt.Sprint("p", i))
	}
	r.create("desk/box", many...)
	r.open("#files/main/desk", "5 items")
	r.deleteRows("old")
	r.deleteRows("a.txt", "c.txt", "d.txt")
	r.open("#files/main/desk/box", "201 items")
	r.keys("a", kb.ModifierCtrl)
	r.deleteRows()

	r.value(`(real => { window.fetch = (u, o) => real(u.replace('limit=1000&', 'limit=2&'), o) })(fetch), ''`)
	r.open("#files/main/desk?trash", "3 entries")
	r.until(`/^201 items: .*,3 items: a.txt, c.txt, d.txt,old$/.test([...document.querySelectorAll('.files bdi')].map(e => e.textContent).join())`)
	r.shot("trash")
	r.click("3 items: a.txt, c.txt, d.txt", "a", 0)
	r.rows(":has([data-icon=Text])", "a.txt,c.txt,d.txt")
	r.rightClick("c.txt")
	r.menu("Restore,Details,Delete permanently")
	r.press("Delete permanently")
	r.inDialog("Delete permanently")
	r.outcome("1 entry deleted permanently.")

	r.press("Back to the trash")
	r.see("3 entries")
	// The server reports only what has left the trash unasked, so its answer is amended as if space had run short.
	r.value(`(real => { window.fetch = async (u, o) => u.endsWith('/restore')
		? (window.fetch = real, Response.json({...await (await real(u, o)).json(), missing: 1, missing_paths: ['/desk/c.txt'], missing_reason: 'space'}))
		: real(u, o) })(fetch), ''`)
	r.keys(kb.Home + kb.ArrowDown)
	r.press("Restore")
	r.see("1 item had already left the trash, because space ran short")
	r.see("/desk/c.txt")
	r.shot("trash-missing")
	r.press("Close")
	r.see("2 entries")
	r.holds("desk", "a.txt", "box", "d.txt")

	r.run("rm", "/desk/a.txt") // which the list does not show
	r.press("Empty this list…")
	r.inDialog("Delete permanently")
	r.outcome("2 entries deleted permanently.")
	r.open("#files/main?trash", "2 entries")
	r.rows("", "a.txt,keep")
}

// After a move that replaces, the Undo of the move before it would take away the wrong file.
func (r filesPage) undoIsForTheLastAction() {
	r.create("hall", "x", "box/old", "side/x")
	r.open("#files/main/hall", "3 items")
	r.drag("x", row("box"), true)
	r.outcome("1 item moved to /hall/box.")
	r.open("#files/main/hall/side", "1 item")
	r.keys("a", kb.ModifierCtrl)
	r.send("Move")
	r.inDialog("hall", "box", "Move here")
	r.resolve("x", "Replace")
	r.outcome("1 item moved.")
	r.offersNoUndo()
	r.cameFrom("hall/box/x", "hall/side/x")
}

func (r filesPage) offersNoUndo() {
	r.Helper()
	if left := r.value(`document.querySelector('.toast:has(.undo)')?.innerText ?? ''`); left != "" {
		r.Errorf("the page still offers %q", left)
	}
}

// The server no longer knows a deletion whose items have all come back.
func (r filesPage) restoreLastOfADeletion() {
	r.create("shed", "rake", "spade")
	r.open("#files/main/shed", "2 items")
	r.deleteRows("rake", "spade")
	r.open("#files/main/shed?trash", "1 entry")
	r.click("2 items: rake, spade", "a", 0)
	r.rows("", "rake,spade")
	r.keys("a", kb.ModifierCtrl)
	r.press("Restore")
	r.outcome("2 items restored.")
	r.see("Nothing is in the trash here.")
}

// uploadOutlivesSession: what could not be uploaded because the session had ended waits for that person, and for nobody else.
func (r filesPage) uploadOutlivesSession() {
	r.open("#files/main/home/anna", "4 items")
	expire := func(name string) {
		r.value(`import(new URL('api.js', document.querySelector('script[type=module]').src))
			.then(api => api.request('DELETE', '/console/session')).then(() => { window.ended = true }), window.ended = false, ''`)
		r.until(`window.ended`)
		r.upload(name)
		r.see("You are no longer signed in.")
	}
	expire("five")
	r.do(chromedp.SendKeys("#user", "anna"), chromedp.SendKeys("#password", "anna's password\n"))
	r.see("1 item could not be uploaded")
	r.press("Retry")
	r.rows("", "five,four,one,three,two")

	expire("six")
	r.do(chromedp.SendKeys("#token", r.token+"\n"))
	r.rows("", "five,four,one,three,two")
	r.lacks("could not be uploaded")
}

func (r filesPage) failedUploads() {
	// While the line is down, only one name gets through.
	r.value(`window.down = true, (real => { XMLHttpRequest.prototype.send = function (f) { down && f.name !== 'one' ? this.onerror() : real.call(this, f) } })(XMLHttpRequest.prototype.send), ''`)
	r.upload("one", "two", "three", "four")
	r.see("3 items could not be uploaded to /home/anna")
	r.until(`[...document.querySelectorAll('.uploads li b')].map(e => e.textContent).join() === 'four,three,two'`)
	r.rows("", "one")
	r.shot("upload-failures")
	r.do(chromedp.EmulateViewport(390, 844, chromedp.EmulateTouch))
	r.value(`down = false, document.querySelector('[aria-label="Retry two"]').click(), ''`)
	r.rows("", "one,two")
	r.see("2 items could not be uploaded")
	r.press("Retry all")
	r.rows("", "four,one,three,two")
	r.lacks("could not be uploaded")
	r.cameFrom("home/anna/three", "three")
}

func (r filesPage) longPressAndUndo() {
	r.tap("one", ".check")
	r.tap("two", ".check")
	r.selected("one,two")
	x, y := r.locate("two", "a")
	_, err := chromedp.Call(r.ctx, input.DispatchTouchEvent, input.DispatchTouchEventParams{Type: "touchStart", TouchPoints: []*input.TouchPoint{{X: x, Y: y}}})
	r.must(err)
	r.menu("Download,Copy,Move,Delete")
	_, err = chromedp.Call(r.ctx, input.DispatchTouchEvent, input.DispatchTouchEventParams{Type: "touchEnd", TouchPoints: []*input.TouchPoint{}})
	r.must(err)
	r.shot("files-long-press")
	r.menu("Download,Copy,Move,Delete") // lifting the finger has chosen nothing
	r.value(`document.querySelector('.context [name=remove]').dispatchEvent(new Event('click')), said = [], ''`)
	r.inDialog("Delete")
	r.outcome("2 items deleted.")
	r.shot("files-undo")
	r.press("Undo")
	r.rows("", "four,one,three,two")

	r.deleteRows("four")
	r.open("#files/main?trash", "1 entry") // and nothing of the administrator's
	r.click("four", "a", 0)
	r.see("Kept until")
	r.shot("trash-member")
	r.inDialog("Restore")
	r.outcome("/home/anna/four is back.")
	r.offersNoUndo()
	r.see("Nothing is in the trash here.")
}
