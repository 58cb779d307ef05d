package console

import (
	"bytes"
	"errors"
	"fmt"
	"image"
	"image/color"
	"image/jpeg"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// photo is a JPEG with a disc in a colour. grain makes it large.
func photo(w, h, hue, grain int) []byte {
	m := image.NewRGBA(image.Rect(0, 0, w, h))
	for y := range h {
		for x := range w {
			c := color.RGBA{uint8(40 + 150*x/w + rand.IntN(grain)), uint8(hue * 37), uint8(190 - 150*y/h + rand.IntN(grain)), 255}
			if (x-w/2)*(x-w/2)+(y-h/2)*(y-h/2) < h*h/12 {
				c.R, c.G = c.G, c.R
			}
			m.SetRGBA(x, y, c)
		}
	}
	var b bytes.Buffer
	_ = jpeg.Encode(&b, m, &jpeg.Options{Quality: 95})
	return b.Bytes()
}

func (r *rig) swipeLeft() {
	r.Helper()
	for _, p := range []input.DispatchTouchEventParams{
		{Type: "touchStart", TouchPoints: []*input.TouchPoint{{X: 700, Y: 400}}},
		{Type: "touchMove", TouchPoints: []*input.TouchPoint{{X: 500, Y: 410}}},
		{Type: "touchEnd", TouchPoints: []*input.TouchPoint{}},
	} {
		if _, err := chromedp.Call(r.ctx, input.DispatchTouchEvent, p); err != nil {
			r.Fatal(err)
		}
	}
}

// Natural order, the grid, the viewer and the search, which a member has, too.
func TestBrowsing(t *testing.T) {
	r := newRig(t)
	files := map[string][]byte{"Rome/img2.jpg": photo(2400, 1600, 2, 40), "Rome/notes.txt": []byte("See the Pantheon."), "Rome/Ba\u0308ren\xff/" + evil + ".jpg": photo(300, 400, 1, 1)}
	for i := 1; i <= 12; i++ {
		if name := fmt.Sprintf("Rome/img%d.jpg", i); files[name] == nil {
			files[name] = photo(400, 300, i, 1)
		}
	}
	for i := range 520 {
		files[fmt.Sprintf("many/p%d.jpg", i+1)] = files["Rome/img1.jpg"]
	}
	for name, data := range files {
		name = filepath.Join(r.dir, "photos", name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, data, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	r.run("put", filepath.Join(r.dir, "photos"), "/")
	r.do(chromedp.Navigate(r.url+"/"), chromedp.WaitVisible("#token"), chromedp.SendKeys("#token", r.token+"\n"), chromedp.WaitVisible("nav a"))
	fetched := func(part string) string {
		return fmt.Sprintf("performance.getEntriesByType('resource').filter(e => e.name.includes(%q)).length", part)
	}

	r.until(`document.querySelector("main").ariaBusy === "false"`)
	r.open("#files/main/photos/many", "520 items")
	r.shot("files-list")
	r.until(`[...document.querySelectorAll('tbody a')].every((a, i) => a.textContent === 'p' + (i + 1) + '.jpg')`)
	r.do(chromedp.KeyEvent(kb.End + strings.Repeat(kb.ArrowUp, 20) + kb.Enter))
	r.see("500 of 520")
	r.do(chromedp.KeyEvent(kb.ArrowRight))
	r.see("501 of 520")
	r.press("Close")
	r.until(`!history.state`)
	r.do(chromedp.KeyEvent(kb.Home))
	r.press("Grid")
	r.until(`document.querySelectorAll('.tiles img').length > 3 && %s === 0`, fetched("/thumbnail/photos/many/p400.jpg"))

	r.open("#files/main/photos/Rome", "14 items")
	r.until(`document.querySelectorAll('.tiles img').length === 12`)
	r.shot("files-grid")
	r.press("img1.jpg")
	r.see("1 of 13")
	r.do(chromedp.KeyEvent(kb.ArrowRight))
	r.until(`document.querySelector('.viewer img[alt="img2.jpg"]')?.naturalWidth === 2048 && %s === 0`, fetched("/files/photos/Rome/img2.jpg"))
	r.shot("files-viewer")
	r.swipeLeft()
	r.see("3 of 13")
	r.press("‹")
	r.see("2 of 13")
	r.press("Details")
	r.see("Where it is stored")
	r.do(chromedp.KeyEvent(kb.Escape))
	r.until(`document.querySelectorAll('dialog').length === 1 && !history.back()`)
	r.until(`!document.querySelector('dialog') && location.hash === '#files/main/photos/Rome'`)
	r.press("List")
	r.press("notes.txt")
	r.see("See the Pantheon.")
	r.shot("files-text")
	r.do(chromedp.KeyEvent(kb.Escape))
	r.until(`!document.querySelector('dialog') && !history.state`)

	r.do(chromedp.SendKeys("[type=search]", "*["))
	r.see("is not a valid pattern")
	r.do(chromedp.SendKeys("[type=search]", "\b\bBÄR"))
	r.see("1 match among 15 names")
	r.do(chromedp.SendKeys("[type=search]", "\b\b\bIMG"))
	r.see("13 matches")
	r.shot("files-search")
	r.press(evil + ".jpg")
	r.until(`document.querySelector('.viewer img')?.naturalWidth === 300`)
	r.press("Close")
	r.until(`!history.state`)
	r.press("Search all folders")
	r.see("13 matches among 538 names")

	r.open("#files/main/photos?find=jpg+img1", "4 matches")

	password := filepath.Join(r.dir, "password")
	if err := os.WriteFile(password, []byte("anna's password"), 0o600); err != nil {
		t.Fatal(err)
	}
	r.run("user", "add", "anna", "--password-file", password)
	r.run("folder", "share", "/photos/Rome", "anna")
	r.press("Sign out")
	r.do(chromedp.WaitVisible("#user"), chromedp.SendKeys("#user", "anna"), chromedp.SendKeys("#password", "anna's password\n"))
	r.see("Shared with me")
	r.open("#files/main?find=jpg", "13 matches") // not those in /photos/many
	r.press("Grid")
	r.until(`document.querySelectorAll('.tiles img').length > 3`)
	r.shot("files-member")
	r.press("img2.jpg")
	r.until(`document.querySelector('.viewer img')?.naturalWidth === 2048`)
	r.press("Details")
	r.until(`document.querySelector('dialog.wide dd') && !/Delete|Move|Policy/.test(document.querySelector('dialog.wide').innerText)`)
	r.quiet()
}
