package console

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/strakefs/strake/internal/auth/oidc/oidctest"
)

// A member makes a link with a password, a visitor sends a file through it, and a guest signs in at a provider.
func TestLinksAndProvider(t *testing.T) {
	r := newRig(t)
	password := filepath.Join(r.dir, "password")
	if err := os.WriteFile(password, []byte("anna's secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	r.run("user", "add", "anna", "--password-file", password)
	r.run("mkdir", "/home/anna/inbox")
	r.do(chromedp.Navigate(r.url))
	r.until(`document.querySelector('#user')`)
	r.until(`(user.value = 'anna', password.value = "anna's secret", document.querySelector('form').requestSubmit(), true)`)
	r.until(`document.querySelector('[data-page=sharing]')`)
	r.open("#files/main/home/anna/inbox", "inbox")
	r.press("This folder…")
	r.press("Link…")
	r.fill(map[string]string{"upload": "upload", "password": "abc", "max_files": "2"})
	r.press("Make a link")
	r.wrong("password", "4 to 256")
	r.shot("link-dialog")
	r.fill(map[string]string{"password": "sesame"})
	r.press("Make a link")
	r.see("/share/")
	link := r.value(`document.querySelector('dialog .secret code').textContent`)

	r.do(chromedp.Navigate(link))
	enter := func(text string) {
		r.until(`(password.value = %q, document.querySelector('form').requestSubmit(), true)`, text)
	}
	enter("guess")
	r.until(`document.body.innerText.includes('password is wrong')`)
	r.shot("link-password")
	enter("sesame")
	r.until(`document.querySelector('#choose') && typeof send === 'function'`)
	r.until(`(files => (document.dispatchEvent(new DragEvent('drop', {dataTransfer: files})), true))(
		['Urlaub #1 ä.txt', 'Urlaub #1 ä.txt', 'third'].reduce((all, name) => (all.items.add(new File(['sent'], name)), all), new DataTransfer()))`)
	r.see("as Urlaub #1 ä (2).txt")
	r.see("third: This link accepts no more files")
	r.shot("link-upload")
	r.run("stat", "/home/anna/inbox/Urlaub #1 ä.txt")

	r.do(chromedp.Navigate(r.url + "/#link"))
	r.until(`document.body.innerText.includes('Received 2 of 2 files')`)
	r.shot("link-list")
	r.press("End it…")
	r.press("End the link")
	r.see("You have made no link")

	issuer := oidctest.Start(t)
	r.run("config", "set", "oidc.issuer="+issuer.URL, "oidc.client_id="+oidctest.ClientID, "oidc.client_secret=hidden")
	r.press("Sign out")
	r.quiet()
	signIn := func(claims oidctest.Claims) {
		issuer.Register(oidctest.Client{Redirect: r.url + "/console/oidc/callback", Secret: "hidden", Claims: claims})
		r.press("Sign in with 127.0.0.1")
		r.until(`(a => (a?.click(), a))(document.querySelector('#allow'))`)
	}
	signIn(nil)
	r.until(`document.body.innerText.includes('ann has no access policy') && document.querySelector('#provider')`)
	r.shot("oidc-sign-in")
	signIn(oidctest.Claims{"policy": "admin"})
	r.until(`document.querySelector('[data-page=settings]')`)
	if at := r.value("location.href"); strings.Contains(at, "code") {
		t.Errorf("the address has the code: %s", at)
	}
	r.open("#settings", r.url+"/console/oidc/callback")
	r.shot("oidc-settings")
}
