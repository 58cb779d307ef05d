package console

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"
)

// A new drive gets a copy by one question. A change that drops it is confirmed first, and can be undone on the Safety page.
func TestLowering(t *testing.T) {
	r := newRig(t)
	otherDisk, err := os.MkdirTemp("/dev/shm", "strake")
	if err != nil {
		t.Skipf("there is no second file system: %v", err)
	}
	t.Cleanup(func() { os.RemoveAll(otherDisk) })
	file := filepath.Join(r.dir, "file")
	if err := os.WriteFile(file, make([]byte, 1<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	r.run("put", file, "/file")
	r.do(chromedp.Navigate(r.url+"/"), chromedp.WaitVisible("#token"), chromedp.SendKeys("#token", r.token+"\n"))
	r.see("Your data is complete.")

	r.open("#drives", "Add with all options…")
	r.press("Add with all options…")
	r.fill(map[string]string{"name": "cloud", "path": "file://" + filepath.Join(otherDisk, "cloud"), "tier": "cold"})
	r.press("Add it")
	r.see("and once in bucket cloud")
	r.shot("mirror")
	r.press("Keep another copy")
	r.see("copies the existing files")

	r.open("#volumes", "cold:1")
	r.press("Protection…")
	r.see("Advanced")
	r.pick("Advanced")
	r.fill(map[string]string{"policy": "copies=hot:1"})
	r.press("Set it")
	r.see("permanent copy in bucket cloud")
	r.shot("lowering")
	r.press("Cancel")
	r.see("Nothing was changed.")
	r.press("Set it")
	r.press("Do it anyway")
	r.see("The policy is in effect.")

	r.open("#safety", "Copies that will be removed")
	r.shot("surplus")
	r.press("Undo the change")
	r.until(`!document.body.innerText.includes("Copies that will be removed")`)
	r.open("#volumes", "cold:1")
}
