package console

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// The page Devices: a computer joins with the command that it shows, and a phone gets a password and loses it.
func TestDevices(t *testing.T) {
	r := newRig(t)
	r.do(chromedp.Navigate(r.url+"/"), chromedp.WaitVisible("#token"), chromedp.SendKeys("#token", r.token+"\n"), chromedp.WaitVisible("nav"))
	r.open("#devices/add", "No device has access yet.")
	r.press("Show the code")
	r.see("Waiting for the computer")
	r.shot("devices-code")
	shown, err := chromedp.Run(r.ctx, chromedp.Evaluate[string](`document.querySelector(".pairing code").textContent`))
	if err != nil {
		t.Fatal(err)
	}
	connect := exec.Command(r.strake, append(strings.Fields(shown)[1:], "--no-mount", "--name", evil)...)
	connect.Env = []string{"HOME=" + t.TempDir(), "XDG_DATA_HOME=" + filepath.Join(r.dir, "none")}
	if out, err := connect.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", shown, err, out)
	}
	r.see(evil + " is connected.")

	r.press("Show the steps…")
	r.see("sudo strake samba enable")
	r.see(`\\SERVER-ADDRESS\strake`) // not 127.0.0.1, which is where this browser has the server
	r.shot("devices-samba")
	r.press("Done")

	r.press("Make an app password…")
	r.press("Make it")
	r.see("This field is required.")
	r.do(chromedp.SendKeys("#ask-name", "Phone\n"), chromedp.WaitVisible("svg.qr"))
	r.see("The password is not shown again.")
	r.shot("devices-password")
	r.press("Done")
	r.do(chromedp.WaitVisible(`[aria-label="Revoke Phone"]`))
	r.shot("devices-list")
	r.do(chromedp.Click(`[aria-label="Revoke Phone"]`))
	r.see("strake client remove SK")
	r.press("Revoke")
	r.until(`document.querySelectorAll("ul.devices li").length === 1`)
	r.quiet()
}
