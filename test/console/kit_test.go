package console

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"
)

// The Safety page reminds of the recovery kit, and hands out one that opens the store.
func TestKit(t *testing.T) {
	r := newRig(t)
	r.do(chromedp.Navigate(r.url+"/#safety"), chromedp.WaitVisible("#token"), chromedp.SendKeys("#token", r.token+"\n"))
	r.see("No recovery kit is saved.")
	r.shot("kit-reminder")
	r.press("Get the kit")
	r.see("nothing comes back")
	r.press("Make the kit")
	r.see("STRAKE RECOVERY KIT")
	r.shot("kit")
	const download = `new Promise(got => {
		const make = URL.createObjectURL
		URL.createObjectURL = blob => { got(blob.text()); return make(blob) }
		HTMLAnchorElement.prototype.click = () => {}
		;[...document.querySelectorAll('dialog button')].find(b => b.textContent === 'Download').click()
	})`
	text, err := chromedp.Run(r.ctx, chromedp.Evaluate[string](download, chromedp.EvalAwaitPromise))
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(r.dir, "kit.txt")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	r.run("recover", file, "--dry-run")
	r.press("I have saved it")
	r.see("A recovery kit is saved")
	r.press("Show the kits")
	r.see("Revoke…")
	r.shot("kit-list")
	r.quiet()
}
