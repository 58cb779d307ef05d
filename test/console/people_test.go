package console

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"
)

func (r *rig) signInAs(name, password string) {
	r.Helper()
	r.press("Sign out")
	r.do(chromedp.WaitVisible("#user"), chromedp.SendKeys("#user", name), chromedp.SendKeys("#password", password+"\n"))
	r.see("Sign out")
}

// lacks fails if the page has one of the texts.
func (r *rig) lacks(texts ...string) {
	r.Helper()
	for _, text := range texts {
		r.until("!document.body.innerText.includes(%q)", text)
	}
}

// The owner adds two people. One shares a folder, gets a file and a version back and changes her password; the other
// finds the folder, and is offered nothing that he may not do.
func TestPeople(t *testing.T) {
	r := newRig(t)
	r.do(chromedp.Navigate(r.url+"/#people"), chromedp.WaitVisible("#token"), chromedp.SendKeys("#token", r.token+"\n"))
	r.see("Nobody was added yet.")
	for _, name := range []string{"Anna", "Jürgen"} {
		r.press("Add a person…")
		r.fill(map[string]string{"name": "a/b", "password": "correct horse", "again": "correct hose", "quota_bytes": "5GB"})
		r.press("Add")
		r.wrong("again", "differ")
		r.fill(map[string]string{"again": "correct horse"})
		r.press("Add")
		r.wrong("name", "letters and digits")
		r.shot("people-add")
		r.fill(map[string]string{"name": name})
		r.press("Add")
		r.until("!document.querySelector('dialog')")
		r.see("/home/anna")
	}
	r.see("/home/juergen")
	put := func(path, text string) {
		file := filepath.Join(r.dir, "file")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		r.run("put", file, path)
	}
	r.run("policy", "set", "/home", "trash=1d")
	r.run("mkdir", "/home/anna/holiday")
	put("/home/anna/holiday/plan.bin", "first")
	put("/home/anna/diary.bin", "dear diary")
	r.run("snapshot", "create", "first")
	put("/home/anna/holiday/plan.bin", "second")
	r.run("rm", "/home/anna/diary.bin")

	r.signInAs("Anna", "correct horse")
	r.see("holiday\nFolder")
	r.lacks("Storage", "Settings", "People")
	r.see("6 B of 5.0 GiB used")
	r.do(chromedp.Navigate(r.url + "/console/files/home/anna/holiday/")) // released addresses
	r.see("plan.bin")
	r.until("(fetch('/console/files/home/anna/holiday/plan.bin').then(r => r.text()).then(t => { window.got = t }), window.got === 'second')")
	r.open("mine/home/anna", "holiday\nFolder")
	r.press("Trash")
	r.press("diary.bin")
	r.see("Kept until")
	r.press("Restore")
	r.see("is back.")
	put("/home/anna/draft.bin", "draft")
	r.run("rm", "/home/anna/draft.bin")
	r.open("#files/main/home/anna/holiday", "plan.bin")
	r.see("16 B of 5.0 GiB used")
	r.shot("people-quota")
	r.open("#files/main/home/anna?trash", "draft.bin")
	r.press("Empty this list…")
	r.see("It cannot be undone")
	r.press("Delete permanently")
	r.see("Nothing is in the trash here.")
	r.open("#files/main/home/anna/holiday", "plan.bin")
	r.press("plan.bin")
	r.see("Earlier versions")
	r.shot("people-versions")
	r.press("restore")
	r.press("Restore it")
	r.see("2 items")
	r.press("This folder…")
	r.press("Restore this folder…")
	r.see("Today, ")
	r.shot("people-restore-folder")
	r.press("Restore the folder")
	r.see("1 item restored, 1 removed")
	r.see("1 item")
	r.shot("people-restored-folder")
	r.press("Undo")
	r.see("The restore is undone.")
	r.see("2 items")
	r.press("This folder…")
	r.press("Share with people…")
	r.fill(map[string]string{"user": "user:juergen"})
	r.shot("people-share")
	r.press("Share it")
	r.see("is shared with juergen")
	r.open("#sharing", "Take back…")
	r.open("#account", "Present password")
	r.fill(map[string]string{"old": "not this one", "password": "a new password", "again": "a new password"})
	r.press("Change the password")
	r.wrong("old", "not the present password")
	r.shot("people-account")
	r.fill(map[string]string{"old": "correct horse"})
	r.press("Change the password")
	r.see("The password is changed.")
	r.open("#files", "diary.bin")

	r.signInAs("Jürgen", "correct horse")
	r.see("Shared with me")
	r.press("holiday")
	r.see("plan.bin")
	r.lacks("Upload files", "New folder", "GiB used")
	r.shot("people-shared")
	r.press("plan.bin")
	r.until(`document.querySelector("dialog.wide dl dt")`)
	r.lacks("Delete…", "Move…", "Rename…", "Earlier versions", "Restore this folder…")
	r.open("#files/main/home/anna", "holiday\nFolder")
	r.lacks("diary.bin")

	r.press("Sign out")
	r.do(chromedp.WaitVisible("#token"), chromedp.SendKeys("#token", r.token+"\n"))
	r.see("Sign out")
	r.open("#sharing", "Take back…")
	r.shot("people")
	r.quiet()
}
