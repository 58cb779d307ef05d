package console

import (
	"bytes"
	"crypto/rand"
	"os"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"
)

// A folder shows its size and savings, and gets its protection by name. A member sees the size of their own.
func TestFolder(t *testing.T) {
	r := newRig(t)
	put := func(path string, content []byte) {
		file := filepath.Join(r.dir, "file")
		r.must(os.WriteFile(file, content, 0o600))
		r.run("put", file, path)
	}
	photo := make([]byte, 1<<20)
	rand.Read(photo)
	for _, path := range []string{"/photos/a", "/photos/old/a", "/photos/deleted", "/elsewhere"} {
		put(path, photo)
	}
	put("/photos/text", bytes.Repeat([]byte("text"), 4<<10))
	r.run("snapshot", "create", "monday")
	r.run("rm", "/photos/deleted")
	r.run("drive", "add", "cloud", "file://"+filepath.Join(r.dir, "cloud"), "--tier", "cold")
	r.run("policy", "set", "/photos", "trash=3d")
	r.do(chromedp.Navigate(r.url+"/"), chromedp.WaitVisible("#token"), chromedp.SendKeys("#token", r.token+"\n"))
	// All drives, and the bucket, are on one disk.
	r.until(`/Chance of loss within a year\s+1 in 63\s+The largest risk/i.test(document.body.innerText)`)
	r.shot("chance")

	r.open("#files/main/photos", "text")
	r.press("This folder…")
	r.see("2.0 MiB in 3 files and 1 folder")
	r.until(`/One copy takes 1.0 MiB. Deduplication saves 1.0 MiB \(49\s%%\). Compression saves 1[56]\S* KiB/.test(document.body.innerText)`)
	r.shot("folder")
	r.press("Protection…")
	r.see("Takes 1.0 MiB on disk and 1.0 MiB in the bucket.")
	r.until(`document.querySelector('dialog :checked').value === 'inherit'`)
	r.shot("protection")
	r.do(chromedp.Click(`dialog [value="hot:1,cold:1"]`))
	r.press("Set it")
	r.until(`!document.querySelector('dialog')`)
	r.press("This folder…")
	r.do(chromedp.Click("dialog summary"))
	r.see("its own: copies=hot:1,cold:1 trash=3d")
	r.press("Protection…")
	r.until(`document.querySelector('dialog :checked')?.value === 'hot:1,cold:1'`)
	r.pick("Same as the parent folder")
	r.press("Set it")
	r.see("permanent copy in bucket cloud")
	r.press("Do it anyway")
	r.until(`!document.querySelector('dialog')`)
	r.press("This folder…")
	r.do(chromedp.Click("dialog summary"))
	r.see("its own: trash=3d")
	r.press("Protection…")
	r.do(chromedp.Click(`dialog [value=keys]`))
	r.see("strake policy set /photos trash=3d")
	r.press("Cancel")
	r.press("This folder…")
	r.press("Quota…")
	r.see("It has no quota now.")
	r.press("Cancel")

	r.open("#volumes", "3.0 MiB in 4 files and 2 folders")
	r.see("Deduplication saves 2.0 MiB")
	r.shot("volume-savings")
	r.press("New volume…")
	r.until(`document.querySelector('dialog :checked')?.value === 'hot:2'`) // as the default volume
	r.fill(map[string]string{"name": "second"})
	r.do(chromedp.Click(`dialog [value="hot:1,cold:1"]`))
	r.press("Make it")
	r.until(`document.querySelector('main').textContent.includes('copies=hot:1,cold:1')`)
	r.see("One copy on a disk and a copy in the bucket")

	r.open("#people", "Add a person…")
	r.press("Add a person…")
	r.fill(map[string]string{"name": "anna", "password": "correct horse", "again": "correct horse"})
	r.press("Add")
	r.until(`!document.querySelector('dialog')`)
	put("/home/anna/hers", photo)
	r.run("app-password", "Phone", "--user", "anna")
	r.open("#devices", "Phone")
	r.press("Disable")
	r.see("Phone disabled")
	r.signInAs("anna", "correct horse")
	r.see("hers")
	r.press("This folder…")
	r.see("1.0 MiB in 1 file")
	r.quiet()
}
