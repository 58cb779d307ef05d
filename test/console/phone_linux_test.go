package console

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/strakefs/strake/test/harness"
)

// What a phone records has thumbnails in the console and on a link's page.
func TestPhonePictures(t *testing.T) {
	harness.Landlock(t)
	harness.Tool(t, "ffmpeg")
	harness.Tool(t, "heif-enc")
	r := newRig(t)
	album := filepath.Join(r.dir, "album")
	if err := os.MkdirAll(filepath.Join(album, "more"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, data := range map[string][]byte{"IMG_10.jpg": photo(400, 300, 2, 1), "IMG_11.jpg": []byte("no picture"), "notes.txt": []byte("sesame")} {
		if err := os.WriteFile(filepath.Join(album, name), data, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("sh", "-c", "heif-enc IMG_10.jpg -o IMG_1.HEIC && ffmpeg -i IMG_10.jpg -vf hflip -c:v prores IMG_2.MOV")
	cmd.Dir = album
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	r.run("put", album, "/")

	r.do(chromedp.Navigate(r.url+"/"), chromedp.WaitVisible("#token"), chromedp.SendKeys("#token", r.token+"\n"), chromedp.WaitVisible("nav a"))
	r.until(`document.querySelector("main").ariaBusy === "false"`)
	r.open("#files/main/album", "6 items")
	r.press("Grid")
	r.until(`document.querySelectorAll('.tiles img').length === 3`)
	r.shot("phone-grid")
	r.press("IMG_1.HEIC")
	r.until(`document.querySelector('.viewer img')?.naturalWidth === 400`)
	r.press("›")
	r.see("cannot play the video")
	r.until(`document.querySelector('.viewer img')?.naturalWidth === 400`)
	r.shot("phone-video")

	made, err := exec.Command(r.strake, "--data", filepath.Join(r.dir, "data"), "share", "create", "/album", "--for", "1d", "--password-file", filepath.Join(album, "notes.txt")).Output()
	if err != nil {
		t.Fatal(err)
	}
	r.do(chromedp.Navigate(r.url + regexp.MustCompile(`/share/\S+`).FindString(string(made))))
	r.until(`(password.value = 'sesame', document.querySelector('form').requestSubmit(), true)`)
	r.until(`document.images.length === 3 && [...document.images].every(i => i.naturalWidth)`)
	r.until(`[...document.querySelectorAll('table a')].map(a => a.textContent).join() === 'more/,IMG_1.HEIC,IMG_2.MOV,IMG_10.jpg,IMG_11.jpg,notes.txt'`)
	r.shot("phone-link")
	r.until(`(document.querySelector('table').className = '', true)`)
	r.shot("phone-link-list")
}
