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
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/emulation"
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

// holds waits until an expression is true on the page.
func (r *rig) holds(js string) {
	r.Helper()
	if _, err := chromedp.Run(r.ctx, chromedp.Poll[bool]("!!("+js+")")); err != nil {
		now, _ := chromedp.Run(r.ctx, chromedp.Evaluate[string]("document.body.innerText"))
		r.Fatalf("%s does not hold: %v. The page says:\n%.2000s", js, err, now)
	}
}

// bothWidths saves screenshots at the widths of a phone and a desktop, if SCREENSHOTS names a directory.
func (r *rig) bothWidths(name string) {
	r.Helper()
	for _, size := range [][2]int64{{390, 800}, {1280, 800}} {
		if _, err := chromedp.Call(r.ctx, emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{Width: size[0], Height: size[1], DeviceScaleFactor: 1}); err != nil {
			r.Fatal(err)
		}
		r.holds(fmt.Sprintf("innerWidth === %d && document.documentElement.scrollWidth <= innerWidth", size[0]))
		if dir := os.Getenv("SCREENSHOTS"); dir != "" {
			b, err := chromedp.Run(r.ctx, chromedp.CaptureScreenshot())
			if err = errors.Join(err, os.WriteFile(filepath.Join(dir, fmt.Sprintf("%s-%d.png", name, size[0])), b, 0o600)); err != nil {
				r.Fatal(err)
			}
		}
	}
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

// Natural order over several pages, the grid, the viewer and the search.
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

	r.holds(`document.querySelector("main").ariaBusy === "false"`)
	r.open("#files/main/photos/many", "500 of 520 names")
	r.bothWidths("list")
	r.press("p500.jpg")
	r.see("500 of 500+")
	r.do(chromedp.KeyEvent(kb.ArrowRight))
	r.see("501 of 520")
	r.press("Close")
	r.holds(`!history.state && [...document.querySelectorAll('tbody a')].every((a, i) => a.textContent === 'p' + (i + 1) + '.jpg')`)
	r.press("Grid")
	r.holds(`document.querySelectorAll('.tiles img').length > 3 && ` + fetched("/thumbnail/photos/many/p400.jpg") + ` === 0`)

	r.open("#files/main/photos/Rome", "14 names")
	r.holds(`document.querySelectorAll('.tiles img').length === 12`)
	r.bothWidths("grid")
	r.press("img1.jpg")
	r.see("1 of 13")
	r.do(chromedp.KeyEvent(kb.ArrowRight))
	r.holds(`document.querySelector('.viewer img[alt="img2.jpg"]')?.naturalWidth === 2048 && ` + fetched("/files/photos/Rome/img2.jpg") + ` === 0`)
	r.bothWidths("viewer")
	r.swipeLeft()
	r.see("3 of 13")
	r.press("‹")
	r.see("2 of 13")
	r.press("Details")
	r.see("Where it is stored")
	r.do(chromedp.KeyEvent(kb.Escape))
	r.holds(`document.querySelectorAll('dialog').length === 1 && !history.back()`)
	r.holds(`!document.querySelector('dialog') && location.hash === '#files/main/photos/Rome'`)
	r.press("List")
	r.press("notes.txt")
	r.see("See the Pantheon.")
	r.bothWidths("text")
	r.do(chromedp.KeyEvent(kb.Escape))
	r.holds(`!document.querySelector('dialog') && !history.state`)

	r.do(chromedp.SendKeys("[type=search]", "*["))
	r.see("is not a valid pattern")
	r.do(chromedp.SendKeys("[type=search]", "\b\bBÄR"))
	r.see("1 match among 15 names")
	r.do(chromedp.SendKeys("[type=search]", "\b\b\bIMG"))
	r.see("13 matches")
	r.bothWidths("search")
	r.press(evil + ".jpg")
	r.holds(`document.querySelector('.viewer img')?.naturalWidth === 300`)
	r.press("Close")
	r.holds(`!history.state`)
	r.press("Search all folders")
	r.see("13 matches among 538 names")

	r.mu.Lock()
	defer r.mu.Unlock()
	if strange := slices.DeleteFunc(r.strange, func(s string) bool { return strings.Contains(s, "400 (Bad Request)") }); len(strange) > 0 { // the pattern
		t.Errorf("%s", strings.Join(strange, "\n"))
	}
}
