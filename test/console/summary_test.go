package console

import (
	"os"
	"testing"

	"github.com/chromedp/chromedp"
)

// Safety begins with the first line of status, and gives its advice for an absent drive.
func TestSafetyBeginsAsStatusDoes(t *testing.T) {
	r := newRig(t)
	if err := os.Rename(r.drive(3), r.drive(3)+".away"); err != nil {
		t.Fatal(err)
	}
	r.do(chromedp.Navigate(r.url+"/#safety"), chromedp.WaitVisible("#token"), chromedp.SendKeys("#token", r.token+"\n"))
	r.see("Check its power and cables, and that it is mounted.")
	if got := r.value(`document.querySelector('main h1').textContent`); got != "Something needs attention." {
		t.Errorf("Safety begins with %q", got)
	}
	r.until(`document.querySelector('.needs').innerText.match(/disk3 is unreachable/g).length === 1`)
	r.lacks("What one failure would lose", "copies=")
	r.shot("safety-absent")
}
