package console

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// misfits is a function that lists what does not fit the screen: boxes that scroll sideways, and words that are
// broken over two lines. Keys and addresses, which may be longer than a line, do not count as words.
const misfits = `(() => {
	const found = [], range = new Range(), texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT)
	for (const box of document.querySelectorAll('html, dialog, section, .scroll'))
		if (box.scrollWidth > box.clientWidth + 1) found.push('too wide: ' + box.innerText.slice(0, 40))
	for (let text; text = texts.nextNode();)
		for (const word of text.data.replace(/\S{20,}/g, long => ' '.repeat(long.length)).matchAll(/[\p{sc=Latin}\d]{2,}/gu)) {
			range.setStart(text, word.index)
			range.setEnd(text, word.index + word[0].length)
			if (new Set([...range.getClientRects()].map(r => r.top)).size > 1) found.push('broken: ' + word[0] + ' in ' + text.data)
		}
	return found
})`

// misfitsOfDialogs looks at the page, and at the dialog behind each kind of its buttons.
const misfitsOfDialogs = `(async misfits => {
	const found = misfits(), name = b => b.closest('section')?.querySelector('h2')?.textContent + ': ' + (b.ariaLabel ?? b.textContent)
	const buttons = () => [...document.querySelectorAll('main button')].filter(b => b.offsetParent && !b.disabled && b.textContent.endsWith('…'))
	for (const each of new Set(buttons().map(name))) {
		const button = buttons().find(b => name(b) === each)
		if (!button) continue
		button.click()
		while (!document.querySelector('dialog[open], .toast.bad')) await new Promise(r => setTimeout(r, 10))
		found.push(...misfits().map(m => each + ' ' + m))
		const shown = document.querySelector('dialog[open], .toast.bad')
		if (!shown.open) found.push(each + ' ' + shown.textContent)
		shown.remove()
	}
	return found
})(` + misfits + `)`

// TestPages goes through the console on a phone, as an administrator, as a member and with a token that only reads.
func TestPages(t *testing.T) {
	r := newRig(t)
	password := filepath.Join(r.dir, "password")
	r.must(os.WriteFile(password, []byte("anna's secret"), 0o600))
	r.run("user", "create", "--person", "anna", "--quota", "5GB", "--password-file", password)
	r.run("group", "create", "grandparents", "--policy", "readonly")
	r.run("put", password, "/home/anna/letter.txt")
	r.run("link", "create", "/home/anna/letter.txt", "--for", "7d")
	r.run("folder", "share", "/home/anna", "--group", "grandparents")
	r.run("app-password", "Telephone", "--user", "anna")
	r.run("snapshot", "create", "yesterday")
	r.do(chromedp.EmulateViewport(390, 844), chromedp.Navigate(r.url+"/"), chromedp.WaitVisible("#token"), chromedp.SendKeys("#token", r.token+"\n"))
	r.see("Your data is complete.")

	r.visit("Safety,Files,People,Devices,Storage,Activity,Settings", []address{
		{"#users", "#people", "made at the first start"},
		{"#users/policies", "#people/groups", "readwrite"},
		{"#users/tokens", "#people", "New token…"},
		{"#users/groups", "#people/groups", "grandparents"},
		{"#users/links", "#sharing", "letter.txt"},
		{"#users/log?text=sign", "#activity/log?text=sign", "sign in"},
		{"#access?volume=main&path=%2Fhome%2Fanna", "#sharing?volume=main&path=%2Fhome%2Fanna", "Who can reach /home/anna"},
		{"#machines", "#devices", "Telephone"},
		{"#drives/disk3", "#storage/drives/disk3", "Reserve"},
		{"#volumes", "#storage/volumes", "yesterday"},
		{"#storage/nodes", "#storage/nodes", "on one machine"},
		{"#activity", "#activity", "Jobs"},
		{"#settings", "#settings", "Set-up guide"},
		{"#nowhere/at/all", "#safety", "Where it is stored"},
	})
	r.until(`getComputedStyle(document.querySelector('.plank .bar i')).backgroundColor === getComputedStyle(document.querySelector('nav [aria-current]')).color`) // and not that of trouble
	r.checkRefusals()
	r.checkProgram()
	r.checkDiskPicker()

	r.open("#files/main", "\nhome\n")
	r.press("This folder…")
	r.press("Link…")
	r.press("Make a link")
	r.wrong("whole", "Confirm")
	r.fill(map[string]string{"whole": "yes"})
	r.press("Make a link")
	r.see("/share/")
	r.press("Done")

	secret, err := chromedp.Run(r.ctx, chromedp.Evaluate[string](
		`import('/console/api.js').then(api => api.post('admin/tokens', {name: 'reader', role: 'read'})).then(t => t.secret)`, chromedp.EvalAwaitPromise))
	r.must(err)
	r.press("Sign out")
	r.do(chromedp.WaitVisible("#token"), chromedp.SendKeys("#token", secret+"\n"))
	r.visit("Safety,Files,Devices,Storage,Activity", []address{
		{"#machines", "#devices", "No device is connected."},
		{"#storage", "#storage/drives", "disk9"},
	})

	r.press("Sign out")
	r.do(chromedp.WaitVisible("#user"), chromedp.SendKeys("#user", "anna"), chromedp.SendKeys("#password", "anna's secret\n"))
	r.see("letter.txt")
	r.visit("Files,Sharing,Devices", []address{
		{"#link", "#sharing", "grandparents"},
		{"#machines", "#devices", "Telephone"},
		{"#access", "#sharing", "Who has access"},
		{"#account", "#account", "Second factor"},
		{"#drives/disk3", "#files", "letter.txt"},
	})
	r.open("#sharing", "Shared folders")
	r.press("Share a folder…")
	r.see("They may")
	r.press("Browse")
	r.press("Choose")
	r.see("strake folder share /home/anna ")
	r.quiet()
}

// address is one that is opened, the start of the one to which it leads, and a text of that page.
type address struct{ from, to, text string }

// visit checks the entries of the navigation, and that each page fits the screen with its dialogs.
func (r *rig) visit(entries string, addresses []address) {
	r.Helper()
	r.until(`[...document.querySelectorAll('nav > a')].map(a => a.textContent).join() === %q`, entries)
	seen := map[string]bool{}
	for _, a := range addresses {
		r.open(a.from, a.text)
		if got := r.value("location.hash"); !strings.HasPrefix(got, a.to) {
			r.Errorf("%s leads to %s, want %s", a.from, got, a.to)
		}
		if seen[a.to] {
			continue
		}
		seen[a.to] = true
		found, err := chromedp.Run(r.ctx, chromedp.Evaluate[[]string](misfitsOfDialogs, chromedp.EvalAwaitPromise))
		if err != nil || len(found) > 0 {
			r.Errorf("%s: %q, %v", a.to, found, err)
		}
	}
}

// jargon is what a person at a form cannot use.
var jargon = regexp.MustCompile(`--[a-z]|/v1/|json:|Go (value|struct)|\b[a-z]+_[a-z]+\b|\bstat |^\w+: `)

// checkRefusals gives forms bad input. Each error must stand at the field that is at fault.
func (r *rig) checkRefusals() {
	type values = map[string]string
	r.run("mkdir", "/home/ben")
	r.run("mkdir", "/home/ben/left")
	page := ""
	for _, c := range []struct {
		page, button string
		values       values
		field, text  string
	}{
		{"#people", "Quota…", values{"bytes": "lots"}, "bytes", `^"lots" is not a size`},
		{"#people", "Add a person…", values{"name": "anna", "kind": "program"}, "name", `^There is a user named anna already\.$`},
		{"#people", "Add a person…", values{"name": "ben", "password": "12345678", "again": "12345678"}, "keep_folder", "has files"},
		{"#people", "Quota…", values{"bytes": "50"}, "bytes", "50 bytes"},
		{"#people", "New token…", values{"name": "first"}, "name", "already"},
		{"#people/groups", "New group…", values{"name": "a/b"}, "name", "letters"},
		{"#people/groups", "New policy…", values{"name": "a/b"}, "name", "letters"},
		{"#people/groups", "New policy…", values{"name": "mine", "text": `{"Statement":3}`}, "text", "line 1"},
		{"#sharing", "Share a folder…", values{"path": "/gone", "create": "no", "user": "everybody"}, "path", "no folder /gone"},
		{"#storage/drives/disk3", "Change…", values{"rate": "fast"}, "rate", `"fast"`},
		{"#storage/drives/disk3", "Add with all options…", values{"name": "new", "path": filepath.Join(r.dir, "password", "x")}, "path", "not a directory"},
		{"#storage/drives/disk3", "Replace…", values{"path": r.drive(10)}, "path", "tick “It is on the same disk”"},
		{"#storage/volumes", "New volume…", values{"name": "a/b"}, "name", "slash"},
		{"#storage/volumes", "Schedule…", values{"daily": "5000"}, "daily", "1000"},
		{"#storage/volumes", "Restore…", values{"path": "/gone/letter.txt"}, "path", "There is no"},
		{"#activity", "Start a job…", values{"args": "wide"}, "args", "shallow or deep"},
		{"#settings", "Change the password…", values{"old": "guess", "new": "a new password", "again": "a new password"}, "old", "^Wrong password"},
	} {
		if page != c.page {
			page = c.page
			r.open(page, c.button)
		}
		r.press(c.button)
		r.until(`document.querySelector('dialog form')`)
		r.pick("Another folder")
		r.fill(c.values)
		r.value(`document.querySelector('dialog form').requestSubmit(), ''`)
		r.wrong(c.field, c.text)
		if text := r.value(`document.querySelector('dialog .error:not(:empty)').textContent`); jargon.MatchString(strings.ReplaceAll(text, r.dir, "")) {
			r.Errorf("%s says: %s", c.button, text)
		}
		r.press("Cancel")
	}
}

// checkProgram adds a user for a program with the form for people, and changes its rights.
func (r *rig) checkProgram() {
	r.open("#people", "anna")
	r.press("Add a person…")
	r.fill(map[string]string{"name": "backup", "kind": "program", "groups": "yes"})
	r.press("Add")
	r.see("The secret is not shown again.")
	r.press("Done")
	r.see("Access policies: readwrite\nGroups: grandparents")
	r.value(`[...document.querySelectorAll('ul.people button')].findLast(b => b.textContent === 'Rights…').click(), ''`)
	r.fill(map[string]string{"groups": "no"})
	r.see("strake user set backup --no-group grandparents")
	r.press("Change them")
	r.until(`(text => text.includes('Access policies: readwrite') && !text.includes('grandparents'))(document.body.innerText)`)
}

// checkDiskPicker replaces a drive with a disk from the list. The test cannot attach one, so it makes the list up.
func (r *rig) checkDiskPicker() {
	r.open("#storage/drives/disk3", "Reserve")
	r.until(`(real => window.fetch = (url, options) => url.includes('setup/disks') ?
		Response.json({disks: [{mount: '/mnt/spare', path: %q, source: '/dev/sdz', kind: 'local', avail: 1e12, total: 1e12}]}) : real(url, options))(fetch)`, r.drive(10))
	r.press("Replace…")
	r.see("931 GiB free")
	r.pick("/mnt/spare")
	r.fill(map[string]string{"same_disk": "yes"})
	r.press("Replace it")
	r.see("The replacement has begun.")
	r.see(r.drive(10))
}
