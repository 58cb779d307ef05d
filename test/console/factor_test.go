package console

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/pquerna/otp/totp"
)

// A person sets up a second factor, signs in with a code, changes her password, and turns the factor off with a
// recovery code.
func TestSecondFactor(t *testing.T) {
	r := newRig(t)
	file := filepath.Join(t.TempDir(), "password")
	r.must(os.WriteFile(file, []byte("correct horse"), 0o600))
	r.run("user", "add", "anna", "--password-file", file)
	enter := func(password string) {
		r.do(chromedp.WaitVisible("#user"), chromedp.SendKeys("#user", "anna"), chromedp.SendKeys("#password", password+"\n"))
	}
	r.do(chromedp.Navigate(r.url + "/#account"))
	enter("correct horse")
	r.press("Set up a second factor…")
	r.until(`document.querySelector('.enrol img')?.naturalWidth > 0`)
	secret := strings.ReplaceAll(r.value(`document.querySelector('#factor-key').textContent`), " ", "")
	code := func(after time.Duration) string {
		code, err := totp.GenerateCode(secret, time.Now().Add(after))
		r.must(err)
		return code
	}
	r.fill(map[string]string{"code": "12345", "password": "correct horse"})
	r.press("Turn it on")
	r.wrong("code", "not the code")
	r.shot("factor-enrol")
	r.fill(map[string]string{"code": code(0)})
	r.press("Turn it on")
	r.until(`document.querySelectorAll('.recovery code').length === 10`)
	recovery := r.value(`document.querySelector('.recovery code').textContent`)
	r.shot("factor-recovery")
	r.press("I have saved them")

	enter("correct horse")
	r.do(chromedp.WaitVisible("#code"))
	r.shot("factor-sign-in")
	r.do(chromedp.SendKeys("#code", code(30*time.Second)+"\n"))
	r.see("10 recovery codes")
	r.fill(map[string]string{"old": "correct horse", "password": "battery staple", "again": "battery staple"})
	r.press("Change the password")

	enter("battery staple")
	r.do(chromedp.WaitVisible("#code"), chromedp.SendKeys("#code", recovery+"\n"))
	r.see("9 recovery codes")
	r.press("Turn it off…")
	r.fill(map[string]string{"password": "battery staple"})
	r.press("Turn it off")
	r.see("Set up a second factor…")
	r.quiet()
}
